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

// dueCheckInterval is how often a delayed delete looks for due rows. The rows of one step share their statements.
const dueCheckInterval = time.Second

// maxConnectedWait is how long the follower waits for a due row with its dump open. The server purges no file that a
// dump reads, but each new dump scans its first file from the start.
const maxConnectedWait = 15 * time.Minute

// waitingTransaction is the transaction at which the follower waits.
type waitingTransaction struct {
	id        gtid.GTID
	committed time.Time
}

// dueAt returns when the delay of the transaction ends.
func (waiting waitingTransaction) dueAt(delay time.Duration) time.Time {
	if waiting.committed.Nanosecond() == 0 { // some servers log whole seconds
		delay += time.Second
	}
	return waiting.committed.Add(delay)
}

// isBlockedByGate reports whether the follower waits for something that a stop must not wait for. mu must be held.
func (m *Marker) isBlockedByGate() bool {
	if m.waitingAt != nil && m.delay == 0 { // the follower may have yet to notice that it can go on
		return isLeftToNextSession(m.o.askGate(cleanup.Stored, m.deletePolicy, m.transactionFacts(*m.waitingAt), time.Time{}).Reason())
	}
	return m.waitingAt != nil || isLeftToNextSession(m.followerTask.wait.get())
}

// isLeftToNextSession reports whether a wait is left to the next session. Drain handles a pause itself.
func isLeftToNextSession(r cleanup.Reason) bool { return r != "" && r != cleanup.Inactive }

func (m *Marker) transactionFacts(waiting waitingTransaction) cleanup.RowFacts {
	return cleanup.RowFacts{
		Due:     cleanup.MetIf(m.delay == 0 || !time.Now().Before(waiting.dueAt(m.delay))),
		Audited: m.o.auditFact(func(a AuditProgress) bool { return a.Releases(waiting.id) }),
	}
}

// reasonToWait returns why the rows of a transaction may not be put into a batch yet, or "". The batch asks again.
func (f *follower) reasonToWait(waiting waitingTransaction) cleanup.Reason {
	m := f.m
	if m.deletePolicy == nil {
		return ""
	}

	rows := m.transactionFacts(waiting)
	if rows == f.allowedFacts && time.Since(f.allowedAt) < watchInterval { // the other facts cost more
		return ""
	}
	if d := m.o.askGate(cleanup.Stored, m.deletePolicy, rows, time.Time{}); d.Result() == cleanup.Wait {
		return d.Reason()
	}

	f.allowedFacts, f.allowedAt = rows, time.Now()
	return ""
}

// awaitGate blocks until the rows of a transaction may be written.
func (f *follower) awaitGate(ctx context.Context, tx *binlog.Transaction) error {
	m, waiting := f.m, waitingTransaction{tx.GTID, time.UnixMicro(tx.CommitMicros)}
	reason := f.reasonToWait(waiting)
	if reason == "" {
		return nil
	}
	if err := f.flush(ctx); err != nil {
		return err
	}

	m.followerTask.recordSuccess()
	m.mu.Lock()
	m.waitingAt, m.oldestUnmarked, m.doneThrough, m.binlogFile = new(waiting), waiting.committed, waiting.committed, tx.File
	m.mu.Unlock()
	defer func() {
		m.followerTask.wait.set("")
		m.mu.Lock()
		defer m.mu.Unlock()
		m.waitingAt = nil
	}()

	if m.delay > 0 && time.Until(waiting.dueAt(m.delay)) > maxConnectedWait {
		return f.waitDisconnected(ctx, waiting.dueAt(m.delay))
	}

	// It sleeps even if the transaction fell due during the flush. Otherwise the next DELETE would have only the rows of
	// those few milliseconds, and so would each one after it.
	for attempt := 1; reason != ""; attempt++ {
		if reason != m.followerTask.wait.get() {
			attempt = 1
		}

		m.followerTask.wait.set(reason)
		if err := backoff.Sleep(ctx, gateRetryDelay(reason, attempt)); err != nil {
			return err
		}
		reason = f.reasonToWait(waiting)
	}
	return nil
}

// gateRetryDelay returns how long rows wait for the next decision, after so many with one reason. Only young rows gain
// by a long step. The others are due, and the table grows while they wait.
func gateRetryDelay(reason cleanup.Reason, attempt int) time.Duration {
	if reason == cleanup.NotDue {
		return dueCheckInterval
	}
	return backoff.Delay(attempt, minGateRetryDelay, watchInterval)
}

// waitDisconnected waits without a connection, and then has another follower start from the same position.
func (f *follower) waitDisconnected(ctx context.Context, until time.Time) error {
	m := f.m
	f.reader.Close()
	f.writer.close()
	m.mu.Lock()
	m.binlogFile = ""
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
	m.retryTask.wait.addToStatus(st)
	m.followerTask.wait.addToStatus(st)

	m.mu.Lock()
	defer m.mu.Unlock()
	if m.delay > 0 && (m.waitingAt != nil || m.isBehind()) {
		st.BinlogFile = m.binlogFile
	}
}

// OldestWaiting returns a time before the commit of every row that the follower has yet to mark or delete.
func (m *Marker) OldestWaiting() time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	oldest := m.followedThrough(time.Now())
	for _, t := range m.failingTables {
		if t.oldestCommit.Before(oldest) {
			oldest = t.oldestCommit
		}
	}
	return oldest
}

// followedThrough returns the time before which the follower is done with all commits. mu must be held.
func (m *Marker) followedThrough(now time.Time) time.Time {
	if m.waitingAt == nil && m.login != nil && !m.isBehind() && m.o.Process().CaughtUp != cleanup.Unmet {
		m.doneThrough = now
	}
	return m.doneThrough
}

// CleanedThrough returns the time through which the relay has deleted all rows of a table that it is going to find in the
// binlog. It returns zero while no row may be deleted. With the audit, that lasts until a pass has followed the start
// and its snapshot.
func (m *Marker) CleanedThrough(table binlog.TableName) time.Time {
	if m.o.Process().CaughtUp == cleanup.Unmet || m.o.LossHolds() {
		return time.Time{}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	m.caughtUpAt = cmp.Or(m.caughtUpAt, now)
	limits := []time.Time{m.followedThrough(now), now.Add(-m.delay)}
	if m.o.Audit != nil {
		audited := m.o.Audit.ReleasedThrough(table)
		if !audited.After(m.caughtUpAt) {
			return time.Time{}
		}
		limits = append(limits, audited)
	}
	if m.failingTables[table] != nil {
		return time.Time{}
	}
	return slices.MinFunc(limits, time.Time.Compare)
}
