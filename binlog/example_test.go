package binlog_test

import (
	"context"
	"fmt"
	"os"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/testkit/kittest"
)

// This prints the rows that were inserted into one table, from the oldest binlog until it has caught up.
func Example() {
	address, stop := kittest.ExampleMySQL( // your server
		"CREATE DATABASE shop",
		"CREATE TABLE shop.outbox (id INT PRIMARY KEY, payload JSON, created_at DATETIME)",
		`INSERT INTO shop.outbox VALUES (42, '{"total": 99}', '2026-03-01 10:00')`,
	)
	defer stop()
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()

	login := binlog.Login{User: "root", Timeout: time.Minute}
	start, err := binlog.FirstPosition(ctx, binlog.StartOptions{
		Name: "example", Login: login, Addresses: []string{address}, Start: "earliest",
	})
	if err != nil {
		panic(err)
	}
	reader, err := binlog.New(binlog.Options{
		Name: "example", Login: login, Addresses: []string{address}, Start: start,
		Tables: []binlog.TableName{{Schema: "shop", Name: "outbox"}},
		Memory: 4 << 20, RowLimit: 1 << 20, SpoolDir: os.TempDir(), SpoolLimit: 1 << 30,
	})
	if err != nil {
		panic(err)
	}
	defer reader.Close()

	for caughtUp := false; !caughtUp; {
		tx, err := reader.Next(ctx)
		if err != nil {
			panic(err)
		}
		if err := printInserts(tx); err != nil {
			panic(err)
		}
		caughtUp = tx.CaughtUp
	}
	// Output:
	// id: 42
	// payload: {"total": 99}
	// created_at: 2026-03-01 10:00:00
}

// printInserts prints each value of a transaction's rows as SELECT would.
func printInserts(tx *binlog.Transaction) error {
	var row binlog.Row
	for {
		found, err := tx.NextRow(&row)
		if err != nil || !found {
			return err
		}

		for i, cell := range row.Cells {
			if cell.State != event.CellValue { // such as NULL
				continue
			}
			column := &row.Table.Columns[i]
			text, err := value.Append(nil, column, cell.Raw)
			if err != nil {
				return err
			}
			fmt.Printf("%s: %s\n", column.Name, text)
		}
	}
}
