package outboxread

import (
	"context"

	"outbox-relay/internal/mysql/mysqlconn"
)

// ConnCache keeps one MySQL connection open between consecutive table scans, so that a caller that reads many tables,
// such as the audit, does not log in for each table. The caller passes the cache in Scan.ConnCache, uses it for only
// one server, and closes it after the last scan. The zero value is an empty cache.
type ConnCache struct{ idle *mysqlconn.Conn }

// Close closes the cached connection, if there is one.
func (cache *ConnCache) Close() {
	if cache.idle != nil {
		cache.idle.Close()
		cache.idle = nil
	}
}

// take removes the connection from the cache and returns it. It returns nil if the cache is nil or empty, or if the
// connection no longer works.
func (cache *ConnCache) take(ctx context.Context) *mysqlconn.Conn {
	if cache == nil || cache.idle == nil {
		return nil
	}

	if _, err := cache.idle.Rows(ctx, mysqlconn.DefaultTimeout, "SELECT 1"); err != nil {
		cache.Close() // sets idle to nil
	}

	c := cache.idle
	cache.idle = nil
	return c
}

// keep stores the connection of a finished scan, and returns true. If the cache is nil, keep returns false, and the
// caller must close the connection.
func (cache *ConnCache) keep(c *mysqlconn.Conn) bool {
	if cache != nil {
		cache.idle = c
	}
	return cache != nil
}
