// Package sqlutil holds the MySQL helpers that the kit's packages share.
package sqlutil

import (
	"context"
	"database/sql"
	"errors"
	"strings"

	"github.com/go-sql-driver/mysql"
)

// MySQL error numbers.
const (
	RecordChanged         = 1020 // under MariaDB's snapshot isolation
	DuplicateKey          = 1062
	SyntaxError           = 1064
	TableAccessDenied     = 1142
	NoSuchTable           = 1146
	LockWaitTimeout       = 1205
	Deadlock              = 1213
	NoSuchSavepoint       = 1305
	TransactionInProgress = 1568
)

// Code returns the MySQL error number in err, or 0.
func Code(err error) uint16 {
	if e, ok := errors.AsType[*mysql.MySQLError](err); ok {
		return e.Number
	}
	return 0
}

// IsConflict reports whether err is a deadlock, a lock wait timeout or a snapshot conflict.
func IsConflict(err error) bool {
	code := Code(err)
	return code == Deadlock || code == LockWaitTimeout || code == RecordChanged
}

// IsUnavailable reports whether a statement failed because its table is missing or the user lacks the privilege.
func IsUnavailable(err error) bool {
	code := Code(err)
	return code == NoSuchTable || code == TableAccessDenied
}

// ExecScript runs statements that each end with a semicolon at the end of a line.
func ExecScript(ctx context.Context, db *sql.DB, script string) error {
	for statement := range strings.SplitSeq(strings.TrimSpace(script), ";\n") {
		if _, err := db.ExecContext(ctx, statement); err != nil {
			return err
		}
	}
	return nil
}

// Each calls scan for each row of a query.
func Each(ctx context.Context, tx *sql.Tx, scan func(*sql.Rows) error, query string, args ...any) error {
	rows, err := tx.QueryContext(ctx, query, args...)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := scan(rows); err != nil {
			return err
		}
	}
	return rows.Err()
}
