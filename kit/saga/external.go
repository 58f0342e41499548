package saga

import (
	"context"
	"database/sql"
	"errors"

	"outbox-relay/kit/internal/delivery"
)

// A participant remembers which operations were External, because it may have to undo one after its code is gone.
// Each has a row in saga_barriers with an empty saga and correlation id, which no command can have. The row's time
// keeps it out of a DELETE by age.
const (
	insertExternal = `INSERT IGNORE INTO saga_barriers
		(saga, correlation_id, action, outcome, compensated, reason, updated_at)
		VALUES ('', '', ?, 'NONE', FALSE, 'This operation is External. Keep this row.', '9999-01-01')`
	// A plain read would start the transaction's snapshot before the operation has taken its locks.
	selectExternal = `SELECT COUNT(*) FROM saga_barriers
		WHERE saga = '' AND correlation_id = '' AND action = ? LOCK IN SHARE MODE`
)

// notExternal is the reason in the barrier of an action that is done and was not External.
const notExternal = "(not external)"

var errNotRecorded = errors.New("saga: the inbox records a new External operation first, and then calls Handle again")

// recordExternal returns nil if an External action may run. Its record must be committed before the first call of Do,
// whose transaction may roll back.
func recordExternal(ctx context.Context, tx *sql.Tx, action string) error {
	var recorded bool
	if err := tx.QueryRowContext(ctx, selectExternal, action).Scan(&recorded); err != nil || recorded {
		return err
	}
	insert := func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, insertExternal, action)
		return err
	}
	if !delivery.InInbox(ctx) {
		return insert(ctx, tx)
	}
	delivery.Ask(ctx, func(r *delivery.Requests) { r.Prerequisite = insert })
	return errNotRecorded
}

// mayHaveBeenExternal reports whether an action that this participant does not know can have had an effect without
// leaving a barrier.
func mayHaveBeenExternal(ctx context.Context, tx *sql.Tx, c Command) (external bool, err error) {
	if !delivery.InInbox(ctx) {
		return true, nil // only an inbox can commit the record ahead of the action
	}
	if err := tx.QueryRowContext(ctx, selectExternal, c.Action).Scan(&external); err != nil || external {
		return external, err
	}
	// Earlier releases kept no record. If only they have run the action, for the sagas with neighboring ids, then it
	// existed and its kind is unknown.
	const neighbors = "SELECT action, outcome, reason FROM saga_barriers WHERE saga = ? AND correlation_id "
	err = tx.QueryRowContext(ctx, `SELECT COALESCE(MIN(CAST(reason AS BINARY) <> ?), FALSE) FROM (
			(`+neighbors+`< ? ORDER BY correlation_id DESC LIMIT 2000) UNION ALL
			(`+neighbors+`> ? ORDER BY correlation_id LIMIT 2000)
		) neighbors WHERE action = ? AND outcome = 'DONE'`,
		notExternal, c.Saga, c.CorrelationID, c.Saga, c.CorrelationID, c.Action).Scan(&external)
	return external, err
}
