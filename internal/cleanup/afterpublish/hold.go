package afterpublish

import (
	"cmp"
	"context"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/support/backoff"
)

// This file makes the follower wait before it deletes rows: for the audit, and for the delay. The binlog is followed in
// order, so the rows of all tables wait, and failed rows too.

// delayStep is how often a delayed delete looks for due rows. The rows of one step share their statements.
const delayStep = time.Second

// longestOpenWait is how long the follower waits for a due row with its dump open. The server purges no file that a
// dump reads, but each new dump scans its first file from the start.
const longestOpenWait = 15 * time.Minute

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
	if m.held != nil && m.delay == 0 { // the follower may have yet to notice that it can go on
		return outlastsStop(m.o.decide(cleanup.Stored, m.policy, m.factsOf(*m.held), time.Time{}).Reason())
	}
	return m.held != nil || outlastsStop(m.following.wait.get())
}

// outlastsStop reports whether a wait is left to the next session. Drain handles a pause itself.
func outlastsStop(r cleanup.Reason) bool { return r != "" && r != cleanup.Inactive }

func (m *Marker) factsOf(h hold) cleanup.Rows {
	return cleanup.Rows{
		Due:     cleanup.MetIf(m.delay == 0 || !time.Now().Before(h.due(m.delay))),
		Audited: m.o.audited(func(a ReadBack) bool { return a.Releases(h.id) }),
	}
}

// waitsFor returns why the rows of a transaction may not be put into a batch yet, or "". The batch asks again.
func (f *follower) waitsFor(h hold) cleanup.Reason {
	m := f.m
	if m.policy == nil {
		return ""
	}

	rows := m.factsOf(h)
	if rows == f.released && time.Since(f.releasedAt) < watchInterval { // the other facts cost more
		return ""
	}
	if d := m.o.decide(cleanup.Stored, m.policy, rows, time.Time{}); d.Verdict() == cleanup.Wait {
		return d.Reason()
	}

	f.released, f.releasedAt = rows, time.Now()
	return ""
}

// awaitRelease blocks until the rows of a transaction may be written.
func (f *follower) awaitRelease(ctx context.Context, tx *binlog.Transaction) error {
	m, h := f.m, hold{tx.GTID, time.UnixMicro(tx.CommitMicros)}
	reason := f.waitsFor(h)
	if reason == "" {
		return nil
	}
	if err := f.flush(ctx); err != nil {
		return err
	}

	m.following.succeeded()
	m.mu.Lock()
	m.held, m.oldest, m.passed, m.file = new(h), h.committed, h.committed, tx.File
	m.mu.Unlock()
	defer func() {
		m.following.wait.set("")
		m.mu.Lock()
		defer m.mu.Unlock()
		m.held = nil
	}()

	if m.delay > 0 && time.Until(h.due(m.delay)) > longestOpenWait {
		return f.awaitClosed(ctx, h.due(m.delay))
	}

	// It sleeps even if the transaction fell due during the flush. Otherwise the next DELETE would have only the rows of
	// those few milliseconds, and so would each one after it.
	for attempt := 1; reason != ""; attempt++ {
		if reason != m.following.wait.get() {
			attempt = 1
		}

		m.following.wait.set(reason)
		if err := backoff.Sleep(ctx, lookAgainAfter(reason, attempt)); err != nil {
			return err
		}
		reason = f.waitsFor(h)
	}
	return nil
}

// lookAgainAfter returns how long rows wait for the next decision, after so many with one reason. Only young rows gain
// by a long step. The others are due, and the table grows while they wait.
func lookAgainAfter(reason cleanup.Reason, attempt int) time.Duration {
	if reason == cleanup.Young {
		return delayStep
	}
	return backoff.Delay(attempt, surveyPoll, watchInterval)
}

// awaitClosed waits without a connection, and then has another follower start from the same position.
func (f *follower) awaitClosed(ctx context.Context, until time.Time) error {
	m := f.m
	f.reader.Close()
	f.writer.close()
	m.mu.Lock()
	m.file = ""
	m.mu.Unlock()

	if err := backoff.Sleep(ctx, time.Until(until)); err != nil {
		return err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.restartFollower()
	return context.Canceled
}

// Describe adds to a status what the follower waits for, and which file it keeps the server from purging.
func (m *Marker) Describe(st *cleanup.Status) {
	m.retrying.wait.describe(st)
	m.following.wait.describe(st)

	m.mu.Lock()
	defer m.mu.Unlock()
	if m.delay > 0 && (m.held != nil || m.behind()) {
		st.BinlogFile = m.file
	}
}

// OldestWaiting returns a time before the commit of every row that the follower has yet to mark or delete.
func (m *Marker) OldestWaiting() time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	oldest := m.passedThrough(time.Now())
	for _, t := range m.waiting {
		if t.oldest.Before(oldest) {
			oldest = t.oldest
		}
	}
	return oldest
}

// passedThrough returns the time before which the follower is done with all commits. mu must be held.
func (m *Marker) passedThrough(now time.Time) time.Time {
	if m.held == nil && m.login != nil && !m.behind() && m.o.Process().CaughtUp != cleanup.Unmet {
		m.passed = now
	}
	return m.passed
}

// Settled returns the time through which the relay has deleted all rows of a table that it is going to find in the
// binlog. It returns zero while no row may be deleted. With the audit, that lasts until a pass has followed the start
// and its snapshot.
func (m *Marker) Settled(table binlog.TableName) time.Time {
	if m.o.Process().CaughtUp == cleanup.Unmet || m.o.LossHolds() {
		return time.Time{}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	m.caughtUp = cmp.Or(m.caughtUp, now)
	limits := []time.Time{m.passedThrough(now), now.Add(-m.delay)}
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
