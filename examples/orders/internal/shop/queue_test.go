package shop

import (
	"context"
	"database/sql"
	"testing"

	"outbox-relay/internal/testkit/kittest"
)

func TestACommandThatOutlivesItsLeasesStaysFailed(t *testing.T) {
	ctx := t.Context()
	s := &service{db: kittest.DB(t, func(ctx context.Context, db *sql.DB) error { return CreateTables(ctx, db, Orders) })}
	s.outbox.Source = string(Orders)
	commit := func(work func(*sql.Tx) error) { kittest.Must(t, s.runner.Run(ctx, s.db, work)) }
	commit(func(tx *sql.Tx) error { return enqueue(ctx, tx, Order{ID: "1"}) })

	// Each worker freezes with its lease, and reports no error.
	var last attempt
	for range maxLeases {
		commit(func(tx *sql.Tx) (err error) {
			last, err = claimNext(ctx, tx)
			return err
		})
		_, err := s.db.ExecContext(ctx, "UPDATE order_queue SET lease_until = '2000-01-01'")
		kittest.Must(t, err)
	}
	kittest.Refused(t, s.executeNext(ctx), "failed after 5 attempts")
	kittest.Refused(t, s.executeNext(ctx), sql.ErrNoRows.Error())

	// The last one wakes up.
	commit(func(tx *sql.Tx) error { return s.execute(ctx, tx, last) })
	kittest.Equal(t, kittest.Query(t, s.db, "SELECT status FROM order_queue"), "FAILED")
	kittest.Equal(t, kittest.Query(t, s.db, "SELECT COUNT(*) FROM orders"), "0")
}
