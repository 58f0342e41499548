package saga

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"outbox-relay/kit/internal/sqlutil"
	"outbox-relay/kit/internal/txn"
)

// Orphans counts the unfinished sagas in db that no orchestrator drives, by name. Names without any are left out. A
// saga counts once its deadline has passed, or its reply has waited for its orchestrator, for longer than grace. That
// happens after a saga is renamed or removed too early, and if nothing calls Run. Export the sum, and alert on it.
//
// Grace must exceed every Config.PollInterval; a minute suits the default. Orphans takes no locks, and reads no sagas
// that have ended.
func Orphans(ctx context.Context, db *sql.DB, grace time.Duration) (map[string]int64, error) {
	if grace < time.Second {
		return nil, fmt.Errorf("saga: the grace of Orphans must be at least 1s, not %s", grace)
	}
	orphans := map[string]int64{}
	err := txn.Read(ctx, db, func(tx *sql.Tx) error {
		for name := ""; ; {
			err := tx.QueryRowContext(ctx, "SELECT saga FROM saga_instances WHERE saga > ? ORDER BY saga LIMIT 1", name).
				Scan(&name)
			if errors.Is(err, sql.ErrNoRows) {
				return nil
			}
			if err != nil {
				return err
			}
			n, err := countOrphans(ctx, tx, name, grace)
			if err != nil {
				return err
			}
			if n > 0 {
				orphans[name] = n
			}
		}
	})
	if err != nil {
		return nil, err
	}
	return orphans, nil
}

func countOrphans(ctx context.Context, tx *sql.Tx, name string, grace time.Duration) (int64, error) {
	limit := fmt.Sprintf("UTC_TIMESTAMP(6) - INTERVAL %d MICROSECOND", grace.Microseconds())
	var overdue, replied int64
	err := tx.QueryRowContext(ctx, "SELECT COUNT(*) FROM saga_instances WHERE saga = ? AND deadline < "+limit, name).
		Scan(&overdue)
	if err != nil {
		return 0, err
	}
	// An earlier release drives its sagas without taking their stored replies, so the saga must not have moved since.
	err = tx.QueryRowContext(ctx, `SELECT COUNT(DISTINCT i.correlation_id) FROM saga_barriers b
		STRAIGHT_JOIN saga_instances i FORCE INDEX (PRIMARY)
			ON i.saga = b.saga AND i.correlation_id = CAST(b.reason AS BINARY)
		WHERE b.saga = ? AND b.correlation_id = '' AND b.updated_at < `+limit+`
			AND i.updated_at <= b.updated_at AND i.deadline >= `+limit, name).Scan(&replied)
	if sqlutil.IsUnavailable(err) {
		return overdue, nil
	}
	return overdue + replied, err
}

// warnOfOrphans logs the other kinds of saga that nobody drives.
func (o *Orchestrator) warnOfOrphans(ctx context.Context) {
	orphans, err := Orphans(ctx, o.config.DB, max(time.Minute, 3*o.config.PollInterval))
	if err != nil && ctx.Err() == nil {
		o.config.Logger.Warn("cannot count the sagas that no orchestrator drives", "error", err)
	}
	for name, count := range orphans {
		if name != o.config.Name {
			o.config.Logger.Warn("no orchestrator drives these sagas; run one with their name until they have ended",
				"saga", name, "count", count)
		}
	}
}
