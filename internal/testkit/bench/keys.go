package main

import (
	"context"
	"database/sql"
	"database/sql/driver"

	"outbox-relay/kit/outbox"
)

// kitKey returns the idempotency key that the kit gives an event now. The kit shows it only to its transaction.
func kitKey() string {
	var tx keyRecorder
	event := outbox.Event{AggregateType: aggregateType, AggregateID: "1", Type: "OrderCreated", Payload: 1}
	if err := (outbox.Writer{}).InsertWith(context.Background(), &tx, event); err != nil {
		panic(err) // the event is valid, and tx returns no error
	}
	return tx.key
}

// keyRecorder is a transaction that only notes the key of the kit's INSERT.
type keyRecorder struct {
	driver.Tx

	key string
}

func (r *keyRecorder) ExecContext(_ context.Context, _ string, values ...any) (sql.Result, error) {
	const keyColumn = 4
	r.key, _ = values[keyColumn].(string)
	return driver.RowsAffected(1), nil
}
