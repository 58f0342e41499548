package txn

import (
	"context"
	"database/sql"
)

// RunAllowingDDL is Run for work that may commit implicitly, by DDL or in a stored procedure. Such a commit removes the
// savepoint as a deadlock does, but leaves the session's count of rollbacks as it was.
func (r Runner) RunAllowingDDL(ctx context.Context, db Beginner, do func(*sql.Tx) error) error {
	var before int64 // if it is unknown, 0 can refuse DDL but never accepts a deadlock
	return r.Run(ctx, db, Work{
		Do: func(tx *sql.Tx) error {
			before, _ = rollbacks(ctx, tx)
			return do(tx)
		},
		CommittedEarly: func(tx *sql.Tx) (bool, error) {
			after, ok := rollbacks(ctx, tx)
			return ok && after == before, nil
		},
	})
}

// rollbacks returns how many statements and transactions the session has rolled back.
func rollbacks(ctx context.Context, tx *sql.Tx) (count int64, ok bool) {
	// This costs a third of SHOW STATUS on MySQL. MariaDB skips the first comment, and MySQL the second.
	err := tx.QueryRowContext(ctx, "SELECT variable_value FROM /*!50700 performance_schema.session_status */ "+
		"/*M! information_schema.session_status */ WHERE variable_name = 'Handler_rollback'").Scan(&count)
	if err != nil { // a proxy or show_compatibility_56 can hide the table
		err = tx.QueryRowContext(ctx, "SHOW SESSION STATUS LIKE 'Handler_rollback'").Scan(new(string), &count)
	}
	return count, err == nil
}
