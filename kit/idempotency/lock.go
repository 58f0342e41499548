package idempotency

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"fmt"
	"time"

	"outbox-relay/internal/support/stable"
	"outbox-relay/kit/internal/txn"
)

// keyLock marks a key as in progress. It is a named lock and not a row, so it ends with its connection and a crash
// leaves nothing behind. It only provides the prompt 409: the table's primary key is what prevents a second effect.
type keyLock struct {
	conn *sql.Conn
	name string // an SQL expression
	held bool
}

// lockName returns an SQL expression for the name of a key's lock. Lock names are server-wide and have at most 64
// characters.
func lockName(scope, key string) string {
	digest := sha256.Sum256([]byte(stable.Quote(scope) + stable.Quote(key)))
	return fmt.Sprintf("CONCAT('idempotency:', CRC32(DATABASE()), ':%x')", digest[:20])
}

// tryLock takes a connection and, without waiting, the key's lock. Call release whether or not the lock is held.
func (m *Middleware) tryLock(ctx context.Context, req *request) (*keyLock, error) {
	conn, err := m.config.DB.Conn(ctx)
	if err != nil {
		return nil, err
	}
	lock := &keyLock{conn: conn, name: lockName(req.scope, req.key)}
	// A host that loses power closes no connection, and by default MySQL would keep its lock for hours.
	// Nor does MySQL notice a closed connection while a statement waits for a row lock.
	// With autocommit off, the stored response would be read from an old snapshot.
	_, err = conn.ExecContext(ctx, fmt.Sprintf(`SET
		@idempotency_wait_timeout = @@session.wait_timeout, @idempotency_lock_wait = @@session.innodb_lock_wait_timeout,
		@idempotency_autocommit = @@session.autocommit, SESSION autocommit = 1, SESSION wait_timeout = %[1]d,
		SESSION innodb_lock_wait_timeout = CAST(LEAST(@@session.innodb_lock_wait_timeout, %[1]d) AS UNSIGNED)`,
		m.config.Timeout/time.Second+1))
	if err == nil {
		err = conn.QueryRowContext(ctx, "SELECT GET_LOCK("+lock.name+", 0)").Scan(&lock.held)
	}
	if err != nil {
		txn.Discard(conn)
		return nil, err
	}
	return lock, nil
}

// release returns the connection to the pool as it was, or else closes it.
func (l *keyLock) release(ctx context.Context) {
	// After the timeout the transaction may still be open. It then blocks the connection, and SET would commit it.
	_ = txn.Await(ctx, func() error {
		if ctx.Err() != nil {
			txn.Discard(l.conn)
			return nil
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		_, err := l.conn.ExecContext(ctx, `SET SESSION wait_timeout = @idempotency_wait_timeout,
			SESSION innodb_lock_wait_timeout = @idempotency_lock_wait, SESSION autocommit = @idempotency_autocommit,
			@idempotency_released = RELEASE_LOCK(`+l.name+")")
		if err != nil {
			txn.Discard(l.conn)
		}
		return l.conn.Close()
	})
}
