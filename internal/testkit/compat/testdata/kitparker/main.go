// Command kitparker consumes with the version guard until it has parked an event. The key "bad" makes a dead letter.
//
//	kitparker DSN BROKER TOPIC
package main

import (
	"context"
	"database/sql"
	"errors"
	"os"
	"strconv"

	_ "github.com/go-sql-driver/mysql"

	"outbox-relay/kit/inbox"
)

func main() {
	if err := consume(os.Args[1], os.Args[2], os.Args[3]); err != nil {
		panic(err)
	}
}

func consume(dsn, broker, topic string) error {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	db, err := sql.Open("mysql", dsn)
	if err != nil {
		return err
	}
	if err := inbox.CreateTables(ctx, db); err != nil {
		return err
	}
	c, err := inbox.New(inbox.Config{
		Name: "search", DB: db, Brokers: []string{broker}, Topics: []string{topic}, ParkKeys: true,
		Version: func(m *inbox.Message) (string, int64, error) {
			version, err := strconv.ParseInt(string(m.Value), 10, 64)
			return string(m.Key), version, err
		},
		Handler: func(_ context.Context, _ *sql.Tx, m *inbox.Message) error {
			if string(m.Key) == "bad" {
				return inbox.Permanent(errors.New("unknown currency"))
			}
			return nil
		},
		Observe: func(_ *inbox.Message, outcome inbox.Outcome, _ error) {
			if outcome == inbox.Parked {
				stop()
			}
		},
	})
	if err != nil {
		return err
	}
	return c.Run(ctx)
}
