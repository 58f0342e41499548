// Command kitoperator prunes saga barriers, and discards or delivers versions of one event. It runs its arguments in
// order, and prints each value that the inbox applies. It needs the kit of release 0.9.0 or newer.
//
//	kitoperator DSN [prune | discard=VALUE | deliver=VALUE]...
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/IBM/sarama"
	_ "github.com/go-sql-driver/mysql"

	"outbox-relay/kit/inbox"
	"outbox-relay/kit/outbox"
	"outbox-relay/kit/saga"
)

func main() {
	ctx := context.Background()
	db := must(sql.Open("mysql", os.Args[1]))
	check(inbox.CreateTables(ctx, db))
	consumer := must(inbox.New(inbox.Config{
		Name: "billing", DB: db, Brokers: []string{"unused:1"}, Topics: []string{"orders"},
		Handler: func(_ context.Context, _ *sql.Tx, m *inbox.Message) error {
			fmt.Println(string(m.Value))
			return nil
		},
	}))
	headers := []*sarama.RecordHeader{{Key: []byte(outbox.HeaderID), Value: []byte("placed-1")}}

	for _, argument := range os.Args[2:] {
		switch command, value, _ := strings.Cut(argument, "="); command {
		case "prune":
			must(saga.PruneBarriers(ctx, db, time.Hour))
		case "discard":
			id := strings.Repeat("ab", 32)
			must(db.Exec(`INSERT INTO inbox_dead_letters
				VALUES (NULL, 'billing', UNHEX(?), 'orders', 'placed-1', 'orders', 0, 0, 0, NULL, ?, ?, 'EOF', NOW())`,
				id, value, string(must(json.Marshal(headers)))))
			must(consumer.Discard(ctx, id))
		case "deliver":
			must(consumer.Process(ctx, &sarama.ConsumerMessage{Topic: "orders", Value: []byte(value), Headers: headers}))
		default:
			panic(argument)
		}
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
