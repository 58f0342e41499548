// Command kitdefaults prints what the kit does by default: whether it accepts a middleware without a Scope, and the
// outcome of the event "next", which follows a dead letter of its key.
//
//	kitdefaults DSN BROKER TOPIC
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"

	_ "github.com/go-sql-driver/mysql"

	"outbox-relay/kit/idempotency"
	"outbox-relay/kit/inbox"
)

func main() {
	if err := describe(os.Args[1], os.Args[2], os.Args[3]); err != nil {
		panic(err)
	}
}

func describe(dsn, broker, topic string) error {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	db, err := sql.Open("mysql", dsn)
	if err != nil {
		return err
	}
	if err := inbox.CreateTables(ctx, db); err != nil {
		return err
	}

	_, err = idempotency.New(idempotency.Config{DB: db})
	fmt.Println("needs a scope:", err != nil)

	c, err := inbox.New(inbox.Config{
		Name: topic, DB: db, Brokers: []string{broker}, Topics: []string{topic},
		Handler: func(_ context.Context, _ *sql.Tx, m *inbox.Message) error {
			if m.ID == "bad" {
				return inbox.Permanent(errors.New("unknown currency"))
			}
			return nil
		},
		Observe: func(m *inbox.Message, outcome inbox.Outcome, _ error) {
			if m.ID == "next" {
				fmt.Println("next:", outcome)
				stop()
			}
		},
	})
	if err != nil {
		return err
	}
	return c.Run(ctx)
}
