package shop

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"time"
)

const (
	leaseSeconds = 2
	// maxLeases bounds a command's attempts. Counting leases instead of errors also ends a command that kills its worker.
	maxLeases = 5
)

// attempt is one worker's lease on a queued command.
type attempt struct {
	orderID, command []byte
	lease            int // counts from 1
}

func (c attempt) exhausted() bool { return c.lease > maxLeases }

// enqueue stores the command behind a 202 Accepted.
func enqueue(ctx context.Context, tx *sql.Tx, o Order) error {
	command, err := json.Marshal(o)
	if err != nil {
		return err
	}
	_, err = tx.ExecContext(ctx,
		"INSERT INTO order_queue (order_id, command, lease_until) VALUES (?, ?, UTC_TIMESTAMP(6))", o.ID, string(command))
	return err
}

// runQueue executes commands until ctx ends. Any number of workers may share the queue.
func (s *service) runQueue(ctx context.Context) error {
	for {
		err := s.executeNext(ctx)
		if err == nil {
			continue
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(200 * time.Millisecond):
		}
		if !errors.Is(err, sql.ErrNoRows) {
			slog.Warn("cannot execute a queued command", "error", err)
		}
	}
}

// executeNext returns sql.ErrNoRows if no command is due. One that fails is due again when its lease ends.
func (s *service) executeNext(ctx context.Context) error {
	var c attempt
	err := s.runner.Run(ctx, s.db, func(tx *sql.Tx) (err error) {
		c, err = claimNext(ctx, tx)
		return err
	})
	if err != nil {
		return err
	}
	if c.exhausted() {
		return fmt.Errorf("order %s has failed after %d attempts", c.orderID, maxLeases)
	}
	s.crashAt(AfterLease)

	failure := s.runner.Run(ctx, s.db, func(tx *sql.Tx) error { return s.execute(ctx, tx, c) })
	if failure == nil {
		return nil
	}
	_, err = s.db.ExecContext(ctx, "UPDATE order_queue SET last_error = LEFT(?, 1000) WHERE order_id = ? AND leases = ?",
		failure.Error(), c.orderID, c.lease)
	return errors.Join(failure, err)
}

// claimNext leases the command that has been due longest, or makes it FAILED if it has had its last lease.
func claimNext(ctx context.Context, tx *sql.Tx) (attempt, error) {
	var c attempt
	err := tx.QueryRowContext(ctx, `SELECT order_id, command, leases + 1 FROM order_queue
		WHERE lease_until <= UTC_TIMESTAMP(6) ORDER BY lease_until LIMIT 1 FOR UPDATE SKIP LOCKED`).
		Scan(&c.orderID, &c.command, &c.lease)
	if err != nil {
		return c, err
	}

	if c.exhausted() {
		_, err = tx.ExecContext(ctx,
			"UPDATE order_queue SET status = 'FAILED', lease_until = NULL WHERE order_id = ?", c.orderID)
		return c, err
	}
	_, err = tx.ExecContext(ctx, `UPDATE order_queue SET leases = ?, lease_until = UTC_TIMESTAMP(6) + INTERVAL ? SECOND
		WHERE order_id = ?`, c.lease, leaseSeconds, c.orderID)
	return c, err
}

// execute replaces a command by its order. It does nothing if this worker was too slow: another has then leased the
// command, or its client may already have seen FAILED.
func (s *service) execute(ctx context.Context, tx *sql.Tx, c attempt) error {
	ours, err := changed(tx.ExecContext(ctx,
		"DELETE FROM order_queue WHERE order_id = ? AND leases = ? AND status = 'QUEUED'", c.orderID, c.lease))
	if err != nil || !ours {
		return err
	}

	if err := action(s.createOrder).apply(ctx, tx, c.command); err != nil {
		return err
	}
	if s.Fault == BrokenQueue {
		return errors.New("the worker has a bug")
	}
	return nil
}
