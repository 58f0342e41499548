package outboxread

import (
	"context"

	"outbox-relay/internal/mysql/mysqlconn"
)

// Session lets consecutive scans of one server share a connection. The zero value is ready. The caller closes it.
type Session struct{ idle *mysqlconn.Conn }

// Close logs out.
func (s *Session) Close() {
	if s.idle != nil {
		s.idle.Close()
		s.idle = nil
	}
}

// take returns the connection of the previous scan if it still works, or nil. s may be nil.
func (s *Session) take(ctx context.Context) *mysqlconn.Conn {
	if s == nil || s.idle == nil {
		return nil
	}
	if _, err := s.idle.Rows(ctx, mysqlconn.DefaultTimeout, "SELECT 1"); err != nil {
		s.Close()
	}
	c := s.idle
	s.idle = nil
	return c
}

// keep reports whether s now owns the connection of a finished scan. s may be nil.
func (s *Session) keep(c *mysqlconn.Conn) bool {
	if s != nil {
		s.idle = c
	}
	return s != nil
}
