package saga_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/kit/inbox"
	"outbox-relay/kit/outbox"
	"outbox-relay/kit/saga"
)

// deliverAll stands for the relay and Kafka. It passes each outbox row to the handler of its aggregate type, if there
// is one, until the outbox is empty.
func deliverAll(ctx context.Context, db *sql.DB, handlers map[string]inbox.Handler) error {
	for {
		var to string
		var headers []byte
		m := &inbox.Message{ConsumerMessage: new(sarama.ConsumerMessage)}
		err := db.QueryRowContext(ctx, `SELECT aggregate_type, aggregate_id, event_type, idempotency_key, payload,
			COALESCE(headers, '{}') FROM outbox_events ORDER BY id LIMIT 1`).
			Scan(&to, &m.Key, &m.Type, &m.ID, &m.Value, &headers)
		if errors.Is(err, sql.ErrNoRows) {
			return nil
		}
		if err != nil {
			return err
		}

		// Without the headers, a participant can mistake a pruned barrier for an action that never ran.
		var values map[string]string
		if err := json.Unmarshal(headers, &values); err != nil {
			return err
		}
		for name, value := range values {
			m.Headers = append(m.Headers, &sarama.RecordHeader{Key: []byte(name), Value: []byte(value)})
		}

		err = outbox.Runner{}.Run(ctx, db, func(tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, "DELETE FROM outbox_events WHERE idempotency_key = ?", m.ID)
			if err != nil || handlers[to] == nil {
				return err
			}
			return handlers[to](ctx, tx, m)
		})
		if err != nil {
			return err
		}
	}
}

// A test of a whole saga needs only MySQL.
func Example_testWithoutKafka() {
	ctx := context.Background()
	db, drop := kittest.ExampleDB(outbox.CreateTables, saga.CreateTables) // your test's *sql.DB
	defer drop()

	reserve := saga.Operation{
		Do:   func(context.Context, *sql.Tx, saga.Command) (any, error) { return "12A", nil },
		Undo: func(context.Context, *sql.Tx, saga.Command) error { return nil },
	}
	charge := saga.Operation{
		Do: func(context.Context, *sql.Tx, saga.Command) (any, error) { return nil, saga.Reject("over the limit") },
	}
	_, err := charge.Do(ctx, nil, saga.Command{})
	fmt.Println("rejected:", errors.Is(err, saga.ErrRejected))

	booking, err := saga.New(saga.Config{Name: "booking", DB: db, ReplyTo: "bookings", Steps: []saga.Step{
		{Participant: "flights", Action: "ReserveSeat", Compensation: "ReleaseSeat"},
		{Participant: "payments", Action: "Charge", PointOfNoReturn: true},
	}})
	if err != nil {
		panic(err)
	}
	handlers := map[string]inbox.Handler{
		"bookings": booking.HandleReply,
		"flights":  saga.Participant{Operations: map[string]saga.Operation{"ReserveSeat": reserve}}.Handle,
		"payments": saga.Participant{Operations: map[string]saga.Operation{"Charge": charge}}.Handle,
	}
	err = outbox.Runner{}.Run(ctx, db, func(tx *sql.Tx) error {
		_, err := booking.Start(ctx, tx, "trip-1", nil)
		return err
	})
	if err := errors.Join(err, deliverAll(ctx, db, handlers)); err != nil {
		panic(err)
	}

	s, err := booking.Get(ctx, "trip-1")
	if err != nil {
		panic(err)
	}
	fmt.Println(s.State, s.Steps[0].State, s.Steps[1].State)
	// Output:
	// rejected: true
	// COMPENSATED COMPENSATED FAILED
}
