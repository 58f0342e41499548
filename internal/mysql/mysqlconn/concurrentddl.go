package mysqlconn

import (
	"context"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"outbox-relay/internal/support/backoff"
)

// ddlAttempts bounds how often a statement is sent while a migration is in its way.
const ddlAttempts = 10

// executeAroundDDL runs a statement, and repeats it if it met a migration. SHOW and information_schema fail then,
// where other statements wait. Nothing is repeated in a transaction, whose locks the migration may be waiting for.
func (c *Conn) executeAroundDDL(ctx context.Context, statement string) (*mysql.Result, error) {
	for attempt := 1; ; attempt++ {
		result, err := c.Execute(statement)
		if err == nil {
			return result, nil
		}
		if !ConcurrentDDL(err) || c.IsInTransaction() || attempt == ddlAttempts {
			return nil, err
		}
		if err := backoff.Sleep(ctx, backoff.Delay(attempt, 10*time.Millisecond, 500*time.Millisecond)); err != nil {
			return nil, err
		}
	}
}
