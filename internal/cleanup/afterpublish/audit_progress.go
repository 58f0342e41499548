package afterpublish

import (
	"context"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
)

// This file keeps the cleanup behind the audit. If the audit finds that a row is missing from Kafka, the row must still
// be in its table so that it can be published again. So with the audit enabled, a row is deleted only after the audit
// has checked ("released") it. The marker asks by transaction. Retention finds its rows by scanning a table, so it asks
// by time, with the two methods below.

// AuditProgress reports how far the audit has checked the published rows. Its methods do not block, and are safe for
// concurrent use.
type AuditProgress interface {
	// Releases reports whether the audit has checked a transaction. If one of its rows was missing from Kafka, the audit
	// has recorded a possible loss before Releases returns true.
	Releases(gtid.GTID) bool
	// ReleasedThrough returns the time up to which the audit has checked the published rows of a table, or the zero time
	// if it has checked none.
	ReleasedThrough(catalog.TableName) time.Time
	// Unread returns an SQL condition for the rows of a table that the audit has not read yet, or "". Those rows must not
	// be deleted, whatever their timestamps say.
	Unread(catalog.TableName) string
}

// exceptUnaudited returns an SQL condition, starting with " AND", that excludes the rows that the audit has not read.
// It returns "" if nothing has to be excluded. A limit on the time is not enough for those rows, because another
// program may have given them any published_at.
func (s *retentionTurn) exceptUnaudited() string {
	// An archive, which has no filter, needs no condition: its rows were released before they were archived.
	if s.c.o.Audit != nil && s.filter != nil {
		if unread := s.c.o.Audit.Unread(s.t.Name); unread != "" {
			return " AND (" + unread + ") IS NOT TRUE"
		}
	}
	return ""
}

// minSecondsExpired returns how many seconds ago a row must have expired for the audit to have checked it. For example,
// with a retention of 60 seconds and an audit that is 100 seconds behind, a row must be at least 102 seconds old (with
// 2 for rounding), so the result is 42. Comparing ages instead of times means that the clocks of the server and the
// relay need not agree.
func (s *retentionTurn) minSecondsExpired(ctx context.Context) (int64, error) {
	// Without the audit, and in an archive, a row may be deleted as soon as it has expired.
	if s.c.o.Audit == nil || s.filter == nil {
		return 0, nil
	}

	const rounding = 2 // seconds: published_at and the computed age are each rounded
	auditLag := int64(time.Since(s.c.o.Audit.ReleasedThrough(s.t.Name))/time.Second) + rounding

	// If daylight saving time began during the lag, a DATETIME looks older than it is, by the size of the clock change.
	forward, err := s.t.ClockChange(ctx, s.w.session.Conn, auditLag)
	return max(auditLag+max(forward, 0)-int64(s.t.Policy.Retention/time.Second), 0), err
}
