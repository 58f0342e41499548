package outboxread

import (
	"context"

	"outbox-relay/internal/mysql/mysqlconn"
)

// ConnCache lets consecutive scans of one server share a connection. The zero value is ready. The caller closes it.
type ConnCache struct{ idle *mysqlconn.Conn }

// Close logs out.
func (cache *ConnCache) Close() {
	if cache.idle != nil {
		cache.idle.Close()
		cache.idle = nil
	}
}

// take returns the connection of the previous scan if it still works, or nil. s may be nil.
func (cache *ConnCache) take(ctx context.Context) *mysqlconn.Conn {
	if cache == nil || cache.idle == nil {
		return nil
	}
	if _, err := cache.idle.Rows(ctx, mysqlconn.DefaultTimeout, "SELECT 1"); err != nil {
		cache.Close()
	}
	c := cache.idle
	cache.idle = nil
	return c
}

// keep reports whether s now owns the connection of a finished scan. s may be nil.
func (cache *ConnCache) keep(c *mysqlconn.Conn) bool {
	if cache != nil {
		cache.idle = c
	}
	return cache != nil
}
