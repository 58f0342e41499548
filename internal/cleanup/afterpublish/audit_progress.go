package afterpublish

import (
	"context"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
)

// AuditProgress says which rows the audit has found in Kafka. Only those are deleted. Its methods do not block, and are safe
// for concurrent use.
type AuditProgress interface {
	// Releases reports whether the audit has passed a transaction. It records a possible loss for a missing row first.
	Releases(gtid.GTID) bool
	// ReleasedThrough returns the time up to which it has passed the published rows of a table; zero for none.
	ReleasedThrough(binlog.TableName) time.Time
	// Unread returns the SQL condition for rows of a table that must stay whatever their times say, or "".
	Unread(binlog.TableName) string
}

// exceptUnaudited returns a condition, with AND before it, that leaves out the rows that the audit has not read. Another
// program may have given them any published_at. It is empty if there are none.
func (s *retentionTurn) exceptUnaudited() string {
	if s.c.o.Audit != nil && s.filter != nil {
		if unread := s.c.o.Audit.Unread(s.t.Name); unread != "" {
			return " AND (" + unread + ") IS NOT TRUE"
		}
	}
	return ""
}

// minSecondsExpired returns how many seconds ago a row must have expired for the audit to have released it. It goes by age,
// so the server's clock need not agree with the relay's.
func (s *retentionTurn) minSecondsExpired(ctx context.Context) (int64, error) {
	if s.c.o.Audit == nil || s.filter == nil { // the rows of an archive were released before
		return 0, nil
	}
	const rounding = 2 // of published_at and of the age
	auditLag := int64(time.Since(s.c.o.Audit.ReleasedThrough(s.t.Name))/time.Second) + rounding
	forward, err := s.t.ClockChange(ctx, s.w.session.Conn, auditLag) // daylight saving time makes a DATETIME look older
	return max(auditLag+max(forward, 0)-int64(s.t.Policy.Retention/time.Second), 0), err
}
