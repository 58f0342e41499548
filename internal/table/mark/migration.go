package mark

import (
	"errors"

	"github.com/go-mysql-org/go-mysql/mysql"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
)

// MetMigration reports whether err means only that a table was altered at the same moment. It is retryable.
func MetMigration(err error) bool {
	code := mysqlconn.Code(err)
	return code == mysql.ER_WARN_I_S_SKIPPED_TABLE || code == mysql.ER_TABLE_DEF_CHANGED ||
		errors.Is(err, catalog.ErrAltered)
}
