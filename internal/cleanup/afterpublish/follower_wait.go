package afterpublish

import (
	"cmp"
	"context"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/support/backoff"
)

// This file makes the follower wait before a transaction until the gate allows deleting its rows. The usual reasons are
// that the audit has not checked the rows yet, or that the delay of a delayed delete is not over. For example, with a
// delay of one hour, a transaction committed at 10:00 waits until 11:00. The follower reads the binlog in order, so all
// later rows wait too, including failed rows and the rows of other tables.
//
// The follower calls awaitGate for each transaction, once a stored checkpoint covers the transaction. It can wait in
// three ways:
//  1. Before the transaction, in awaitGate.
//  2. Disconnected, if more than maxConnectedWait of the delay remains. Afterwards, a new follower reads the same
//     transaction again.
//  3. In its writer, which asks the gate again before each DELETE.
//
// The methods at the end of the file say how far the follower has come.

// dueCheckInterval is how often the follower checks whether a delay is over. The rows that become due within one
// interval are deleted together.
const dueCheckInterval = time.Second

// maxConnectedWait is the longest delay that the follower waits out with its binlog connection open. An open connection
// keeps the server from purging the file that is being read. Reconnecting has a cost too, because the server then scans
// the first file from its start.
const maxConnectedWait = 15 * time.Minute

// waitingTransaction is the transaction at which the follower waits.
type waitingTransaction struct {
	id        gtid.GTID
	committed time.Time
}

// dueAt returns when the delay of the transaction ends.
func (waiting waitingTransaction) dueAt(delay time.Duration) time.Time {
	// Some servers log commit times in whole seconds, so the real commit may have been up to a second later.
	if waiting.committed.Nanosecond() == 0 {
		delay += time.Second
	}
	return waiting.committed.Add(delay)
}

// isBlockedByGate reports whether the follower is waiting for the gate, for example for the audit or the delay. Such a
// wait can be long, so neither a stopping relay nor the pump waits for the follower then. mu must be held, which is
// safe because askGate does not block.
func (m *Marker) isBlockedByGate() bool {
	// Waiting before a transaction, without a delay: ask the gate again, because the reason may have gone while the
	// follower was sleeping.
	if m.waitingAt != nil && m.delay == 0 {
		return isLeftToNextSession(
			m.o.askGate(cleanup.Stored, m.deletePolicy, m.transactionFacts(*m.waitingAt), topicsNeverChecked).Reason())
	}
	// With a delay, any wait before a transaction counts. A working follower is blocked only if its writer is waiting.
	return m.waitingAt != nil || isLeftToNextSession(m.followerTask.wait.get())
}

// isLeftToNextSession reports whether rows that wait for reason r are left to the next session when this session stops.
// That applies to every reason except Inactive (the relay is paused or has lost the lease), for which Marker.Drain has
// its own time limit.
func isLeftToNextSession(r cleanup.Reason) bool { return r != "" && r != cleanup.Inactive }

// transactionFacts returns the gate's facts about a transaction: whether its delay is over, and whether the audit has
// checked it.
func (m *Marker) transactionFacts(waiting waitingTransaction) cleanup.RowFacts {
	return cleanup.RowFacts{
		Due:     cleanup.MetIf(m.delay == 0 || !time.Now().Before(waiting.dueAt(m.delay))),
		Audited: m.o.auditFact(func(a AuditProgress) bool { return a.Releases(waiting.id) }),
	}
}

// reasonToWait returns why the rows of a transaction may not be added to a batch yet, or "" if they may. This is only a
// preliminary check. The writer asks the gate again just before each DELETE.
func (f *follower) reasonToWait(waiting waitingTransaction) cleanup.Reason {
	m := f.m
	if m.deletePolicy == nil { // no table has action: delete, and marking needs no decision
		return ""
	}

	rows := m.transactionFacts(waiting)
	// Collecting the gate's other facts for every transaction would be slow, so a recent answer for the same row facts is
	// reused.
	if rows == f.allowedFacts && time.Since(f.allowedAt) < watchInterval {
		return ""
	}
	// The gate answers Delete, Wait or Keep. Keep leaves the rows in their table, and so does not stop the follower. The
	// rows' topics only decide between Delete and Keep, so they need no check here.
	if d := m.o.askGate(cleanup.Stored, m.deletePolicy, rows, topicsNeverChecked); d.Result() == cleanup.Wait {
		return d.Reason()
	}

	f.allowedFacts, f.allowedAt = rows, time.Now()
	return ""
}

// awaitGate blocks until the rows of tx may be added to a batch. Before it waits, it marks or deletes the batched rows
// of earlier transactions. After an error, the follower must stop without processing tx.
func (f *follower) awaitGate(ctx context.Context, tx *binlog.Transaction) error {
	m, waiting := f.m, waitingTransaction{tx.GTID, time.UnixMicro(tx.CommitMicros)}
	reason := f.reasonToWait(waiting)
	if reason == "" {
		return nil
	}
	if err := f.flush(ctx); err != nil {
		return err
	}

	// Waiting is not a failure, so clear any earlier error. flush has finished all earlier transactions. The commit time
	// of tx is therefore both the oldest that may have unmarked rows (oldestUnmarked), and the time before which all
	// commits are processed (doneThrough).
	m.followerTask.recordSuccess()
	m.mu.Lock()
	m.waitingAt, m.oldestUnmarked, m.doneThrough, m.binlogFile =
		new(waiting), waiting.committed, waiting.committed, tx.File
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

	// Sleep at least once, even if the transaction became due during the flush. Otherwise the next DELETE would contain
	// only the rows that became due in those few milliseconds, and so would every DELETE after it.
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

// gateRetryDelay returns how long to wait before asking the gate again. attempt counts the consecutive answers with
// this reason. Rows whose delay is not over use a long interval, which gives larger batches. Rows that wait for
// anything else are already due and the table grows meanwhile, so they use a short backoff.
func gateRetryDelay(reason cleanup.Reason, attempt int) time.Duration {
	if reason == cleanup.NotDue {
		return dueCheckInterval
	}
	return backoff.Delay(attempt, minGateRetryDelay, watchInterval)
}

// waitDisconnected closes the follower's connections and sleeps until the given time. The follower cannot continue
// without its reader, so the function always returns an error, and a new follower starts at the same position.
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
	// restartFollower cancels this follower's context, which the error below reports.
	m.restartFollower()
	return context.Canceled
}

// Describe adds to st what the marker has been waiting for, if the wait is long. With a delayed delete, it also adds
// the binlog file that the follower's connection keeps the server from purging.
func (m *Marker) Describe(st *cleanup.Status) {
	// Retrying the postponed rows of a failing table can wait for the gate too.
	m.retryTask.wait.addToStatus(st)
	m.followerTask.wait.addToStatus(st)

	m.mu.Lock()
	defer m.mu.Unlock()
	// The file is reported only while the follower has work left: it waits at a transaction, or is behind the checkpoint.
	if m.delay > 0 && (m.waitingAt != nil || m.isBehind()) {
		st.BinlogFile = m.binlogFile
	}
}

// OldestWaiting returns a time such that the marker has finished all rows that were committed earlier, in all tables.
// The follower postpones the rows of a failing table and continues, so the time can be earlier than followedThrough.
// The relay uses the time to decide when the topic survey can forget a topic that the rules no longer name.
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

// followedThrough returns a time such that the follower has processed all earlier commits, although it may have
// postponed the rows of failing tables. mu must be held.
//
// The time is kept in m.doneThrough. awaitGate advances it to the commit time of the transaction at which it waits.
// This function advances it to now if the follower has caught up with the relay, and the relay with the binlog.
func (m *Marker) followedThrough(now time.Time) time.Time {
	// The follower has caught up if it is not waiting before a transaction, the relay has connected (login), and the
	// stored checkpoint covers nothing unprocessed. CaughtUp is Unmet unless the relay has recently been at the end of the
	// binlog.
	if m.waitingAt == nil && m.login != nil && !m.isBehind() && m.o.Process().CaughtUp != cleanup.Unmet {
		m.doneThrough = now
	}
	return m.doneThrough
}

// CleanedThrough returns a time such that the follower has finished with all rows of the table that were committed
// earlier. The sweeper treats older rows that are still in the table as leftover rows. The time is the earliest of
// three limits: the follower's progress, now minus the delay, and the audit's progress in the table.
//
// It returns the zero time while no such time is known:
//   - The relay is behind the binlog.
//   - A possible loss blocks deleting (LossHolds).
//   - The audit has not advanced past m.caughtUpAt, the moment at which this function first found the session caught
//     up. That moment is after any snapshot.
//   - The table is failing, so the follower has postponed its rows.
func (m *Marker) CleanedThrough(table catalog.TableName) time.Time {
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
