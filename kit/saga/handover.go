package saga

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"

	"outbox-relay/kit/internal/sqlutil"
	"outbox-relay/kit/internal/txn"
)

// During a rollout, a reply can reach an instance that has no orchestrator for its saga. That instance stores it for
// one that has. A stored reply is a row of saga_barriers with an empty correlation id, which no command can have:
// action holds a digest, result the reply, reason its correlation id, and updated_at the time from which it is due.
const storedReplies = "saga_barriers WHERE saga = ? AND correlation_id = ''"

// storeReply keeps a reply to another kind of saga, if that saga is in tx's database and the reply would change it.
// A reply to a resolved step can change a saga that has ended.
func (o *Orchestrator) storeReply(ctx context.Context, tx *sql.Tx, r reply) error {
	var exists bool // a locking read of a missing saga would lock a gap
	err := tx.QueryRowContext(ctx, `SELECT COUNT(*) FROM saga_instances WHERE saga = ? AND correlation_id = ?`,
		r.Saga, r.CorrelationID).Scan(&exists)
	if err != nil || !exists {
		return err
	}
	owner := Orchestrator{config: Config{Name: r.Saga}}
	s, err := owner.load(ctx, tx, r.CorrelationID, locked)
	if err != nil || s.onReply(r) == ignore {
		return err
	}
	if err := r.checkSize(); err != nil {
		return err
	}
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	_, err = tx.ExecContext(ctx, `INSERT INTO saga_barriers
		(saga, correlation_id, action, outcome, compensated, result, reason, updated_at)
		VALUES (?, '', ?, 'NONE', FALSE, ?, `+sqlutil.Literal(r.CorrelationID)+`, UTC_TIMESTAMP(6))
		ON DUPLICATE KEY UPDATE updated_at = UTC_TIMESTAMP(6)`,
		r.Saga, replyDigest(text), jsonColumn(text))
	if sqlutil.IsUnavailable(err) {
		o.config.Logger.Warn("cannot store the reply for another orchestrator; create the table saga_barriers",
			"saga", r.Saga, "correlation_id", r.CorrelationID, "error", err)
		return nil
	}
	return err
}

// replyDigest returns the key of a stored reply. It depends only on the reply's JSON, so a resend is stored only once.
func replyDigest(text []byte) string { return fmt.Sprintf("%x", sha256.Sum256(text)) }

type storedReply struct {
	reply
	digest string
}

// applyStoredReplies applies up to 1,000 replies that other instances have stored. One that fails is postponed.
func (o *Orchestrator) applyStoredReplies(
	ctx context.Context, failed func(id string, err error),
) (handled int, err error) {
	var due []storedReply
	err = txn.Query(ctx, o.config.DB, func(row *sql.Rows) error {
		var r storedReply
		var text []byte
		if err := row.Scan(&r.digest, &text); err != nil {
			return err
		}
		err := json.Unmarshal(text, &r.reply)
		due = append(due, r)
		return err
	}, "SELECT action, CAST(CAST(result AS CHAR CHARACTER SET utf8mb4) AS BINARY) FROM "+storedReplies+
		" AND updated_at <= UTC_TIMESTAMP(6) ORDER BY updated_at LIMIT 1000", o.config.Name)
	if sqlutil.IsUnavailable(err) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	for _, r := range due {
		switch err := o.applyStoredReply(ctx, r); {
		case err == nil:
			handled++
		case ctx.Err() != nil:
			return handled, ctx.Err()
		default:
			failed(r.CorrelationID, errors.Join(err, o.postponeStoredReply(ctx, r, err)))
		}
	}
	return handled, nil
}

// applyStoredReply may run in several instances at once. For all but the first, the reply is a repeated one.
func (o *Orchestrator) applyStoredReply(ctx context.Context, r storedReply) error {
	return o.recoverWith(ctx, func(ctx context.Context, tx *sql.Tx) error {
		if err := o.applyReply(ctx, tx, r.reply); err != nil && !errors.Is(err, ErrNotFound) {
			return err
		}
		_, err := tx.ExecContext(ctx, "DELETE FROM "+storedReplies+" AND action = ?", o.config.Name, r.digest)
		return err
	})
}

func (o *Orchestrator) postponeStoredReply(ctx context.Context, r storedReply, cause error) error {
	ctx, cancel := context.WithTimeout(ctx, postponeTimeout)
	defer cancel()
	_, err := txn.Exec(ctx, o.config.DB, `UPDATE saga_barriers SET updated_at = UTC_TIMESTAMP(6) + INTERVAL ? MICROSECOND
		WHERE saga = ? AND correlation_id = '' AND action = ?`,
		o.config.RetryInterval.Microseconds(), o.config.Name, r.digest)
	if err != nil {
		return err
	}
	return txn.Runner{}.Run(ctx, o.config.DB, txn.Work{Do: func(tx *sql.Tx) error {
		return o.noteUnapplied(ctx, tx, r.reply, cause)
	}})
}
