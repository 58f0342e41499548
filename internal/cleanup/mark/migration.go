package mark

import (
	"errors"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
)

// MetMigration reports whether err means only that a table was altered at the same moment. It is retryable.
func MetMigration(err error) bool {
	return mysqlconn.ConcurrentDDL(err) ||
		errors.Is(err, catalog.ErrAltered)
}
