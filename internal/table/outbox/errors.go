package outbox

import (
	"errors"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
)

// Misfit returns the error of a table whose columns do not fit its settings.
func Misfit(cause, remedy string) error { return problem.Wrap(errors.New(cause), problem.Do(remedy)) }

// MetMigration reports whether err means only that a table was altered at the same moment. It is retryable.
func MetMigration(err error) bool {
	return mysqlconn.ConcurrentDDL(err) ||
		errors.Is(err, catalog.ErrAltered)
}
