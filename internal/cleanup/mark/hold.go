package mark

import (
	"cmp"
	"context"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/outbox"
)

// This file makes the follower wait before it deletes rows: for the audit, and for the delay. The binlog is followed in
// order, so the rows of all tables wait, and failed rows too.

// delayStep is how often a delayed delete looks for due rows. The rows of one step share their statements.
const delayStep = time.Second

// hold is the transaction at which the follower waits.
type hold struct {
	id        gtid.GTID
	committed time.Time
}

// due returns when the delay of the transaction ends.
func (h hold) due(delay time.Duration) time.Time {
	if h.committed.Nanosecond() == 0 { // some servers log whole seconds
		delay += time.Second
	}
	return h.committed.Add(delay)
}

// isHeld reports whether the follower waits for something that a stop must not wait for. mu must be held.
func (m *Marker) isHeld() bool {
	return m.held != nil && (m.delay > 0 || !m.o.Audit.Releases(m.held.id))
}

// releases reports whether the rows of a transaction may be written now.
func (f *follower) releases(h hold) bool {
	m := f.m
	if m.delay > 0 {
		now := time.Now()
		if now.Before(h.due(m.delay)) {
			return false
		}
		if now.Sub(f.cleared) > watchInterval { // too costly for each transaction
			if !m.o.mayDelete() {
				return false
			}
			f.cleared = now
		}
	}
	deletes := func(r outbox.Rule) bool { return r.Policy.Action == outbox.Delete }
	return m.o.Audit == nil || !slices.ContainsFunc(m.o.Rules, deletes) || m.o.Audit.Releases(h.id)
}

// awaitRelease blocks until the rows of a transaction may be written.
func (f *follower) awaitRelease(ctx context.Context, tx *binlog.Transaction) error {
	m, h := f.m, hold{tx.GTID, time.UnixMicro(tx.CommitMicros)}
	if f.releases(h) {
		return nil
	}
	if err := f.flush(ctx); err != nil {
		return err
	}
	m.following.succeeded()
	m.mu.Lock()
	m.held, m.oldest, m.passed = new(h), h.committed, h.committed
	m.mu.Unlock()
	defer func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.held = nil
	}()
	step := watchInterval
	if m.delay > 0 {
		step = delayStep
	}
	for !f.releases(h) {
		if err := backoff.Sleep(ctx, step); err != nil {
			return err
		}
	}
	return nil
}

// Settled returns the time through which the relay has deleted all rows of a table that it is going to find in the
// binlog. It returns zero while no row may be deleted. With the audit, that lasts until a pass has followed the start
// and its snapshot.
func (m *Marker) Settled(table binlog.TableName) time.Time {
	if !m.o.Undisturbed() {
		return time.Time{}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	m.caughtUp = cmp.Or(m.caughtUp, now)
	if m.held == nil && m.login != nil && !m.behind() {
		m.passed = now
	}
	limits := []time.Time{m.passed, now.Add(-m.delay)}
	if m.o.Audit != nil {
		audited := m.o.Audit.ReleasedThrough(table)
		if !audited.After(m.caughtUp) {
			return time.Time{}
		}
		limits = append(limits, audited)
	}
	if m.waiting[table] != nil {
		return time.Time{}
	}
	return slices.MinFunc(limits, time.Time.Compare)
}
