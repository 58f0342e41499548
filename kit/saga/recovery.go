package saga

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"outbox-relay/kit/internal/callback"
	"outbox-relay/kit/internal/delay"
	"outbox-relay/kit/internal/sqlutil"
	"outbox-relay/kit/internal/txn"
)

const (
	recoveryTimeout = 10 * time.Second
	postponeTimeout = 2 * time.Second
)

var errNoSkipLocked = errors.New(
	"saga: deadlines need SKIP LOCKED, which MySQL 5.7 lacks; use MySQL 8.0, MariaDB 10.6 or newer")

// Run calls Recover every Config.PollInterval and logs its errors. Every Config.RetryInterval it warns of the Orphans
// of other names. It returns nil when ctx ends.
func (o *Orchestrator) Run(ctx context.Context) error {
	log := o.config.Logger.With("saga", o.config.Name)
	counted := time.Now() // not at once: after an outage, the other orchestrators need time to catch up
	for {
		if time.Since(counted) >= o.config.RetryInterval {
			o.warnOfOrphans(ctx)
			counted = time.Now()
		}
		wait := o.config.PollInterval
		_, err := o.recoverAll(ctx, func(id string, err error) {
			log.Warn("cannot recover the saga; postponing it", "correlation_id", id, "error", err)
		})
		if err != nil && ctx.Err() == nil {
			log.Warn("cannot recover overdue sagas; retrying", "error", err)
		}
		if errors.Is(err, errNoSkipLocked) {
			wait = max(wait, o.config.RetryInterval)
		}
		if delay.Sleep(ctx, wait) != nil {
			return nil
		}
	}
}

// Recover handles up to 1,000 sagas whose deadline has passed by MySQL's clock: it repeats the command, starts to
// compensate, or retries a failed compensation. It returns how many it handled. A saga that fails, panics or takes over
// 10 s is postponed by Config.RetryInterval, so that it does not hold up the others; the error is that of the last one.
// Before that, it applies in the same way the replies that instances without this orchestrator have stored.
//
// Like Cancel, Recover commits its own transactions and must not be called from inside another one.
func (o *Orchestrator) Recover(ctx context.Context) (int, error) {
	var last error
	handled, err := o.recoverAll(ctx, func(id string, err error) { last = fmt.Errorf("saga: recovering %q: %w", id, err) })
	if err != nil {
		return handled, err
	}
	return handled, last
}

func (o *Orchestrator) recoverAll(ctx context.Context, failed func(id string, err error)) (handled int, err error) {
	if handled, err = o.applyStoredReplies(ctx, failed); err != nil {
		return handled, err
	}
	ids, err := o.overdue(ctx)
	if err != nil {
		return handled, err
	}
	for _, id := range ids {
		switch err := o.recoverOne(ctx, id); {
		case err == nil:
			handled++
		case ctx.Err() != nil:
			return handled, ctx.Err()
		case !errors.Is(err, ErrNotFound): // otherwise a reply or another worker came first
			failed(id, errors.Join(err, o.postpone(ctx, id, err)))
		}
	}
	return handled, nil
}

func (o *Orchestrator) recoverOne(ctx context.Context, id string) error {
	return o.recoverWith(ctx, func(ctx context.Context, tx *sql.Tx) error {
		return o.advance(ctx, tx, id, lockedIfOverdue, func(s *Instance) effect {
			before := s.State
			next := s.onDeadline()
			o.logDeadline(s, before)
			return next
		})
	})
}

// recoverWith commits the work for one saga, which can neither hold up the others for long nor end the process.
func (o *Orchestrator) recoverWith(ctx context.Context, work func(context.Context, *sql.Tx) error) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	return callback.Call("saga: a callback", func() error {
		return o.config.Runner.Run(ctx, o.config.DB, func(tx *sql.Tx) error { return work(ctx, tx) })
	})
}

// postpone moves a saga's deadline, unless a reply or another worker has done so, and notes the cause for List. It
// needs a timeout too: an abandoned recovery keeps the saga's row until its lock wait ends on the server. Recover skips
// the row meanwhile.
func (o *Orchestrator) postpone(ctx context.Context, id string, cause error) error {
	ctx, cancel := context.WithTimeout(ctx, postponeTimeout)
	defer cancel()
	moved, err := txn.Exec(ctx, o.config.DB, `
		UPDATE saga_instances SET deadline = UTC_TIMESTAMP(6) + INTERVAL ? MICROSECOND
		WHERE saga = ? AND correlation_id = ? AND deadline <= UTC_TIMESTAMP(6)`,
		o.config.RetryInterval.Microseconds(), o.config.Name, id)
	if moved > 0 { // in a transaction of its own, since the step's lock may be the cause
		_, err = txn.Exec(ctx, o.config.DB, `UPDATE saga_instances i STRAIGHT_JOIN saga_steps s USING (saga, correlation_id)
			SET s.last_error = `+sqlutil.Literal(sqlutil.Excerpt(cause.Error()))+`
			WHERE i.saga = ? AND i.correlation_id = ? AND s.step = i.current_step AND i.deadline IS NOT NULL`,
			o.config.Name, id)
	}
	return err
}

func (o *Orchestrator) overdue(ctx context.Context) (ids []string, err error) {
	if !o.canSkipLocked.Load() {
		_, err := txn.Exec(ctx, o.config.DB, "SELECT 1 FROM saga_instances WHERE FALSE FOR UPDATE SKIP LOCKED")
		if sqlutil.Code(err) == sqlutil.SyntaxError {
			return nil, errNoSkipLocked
		}
		o.canSkipLocked.Store(err == nil)
	}
	err = txn.Query(ctx, o.config.DB, func(row *sql.Rows) error {
		var id string
		err := row.Scan(&id)
		ids = append(ids, id)
		return err
	}, `SELECT correlation_id FROM saga_instances
		WHERE saga = ? AND deadline <= UTC_TIMESTAMP(6) ORDER BY deadline LIMIT 1000`, o.config.Name)
	return ids, err
}
