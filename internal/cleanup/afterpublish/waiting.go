package afterpublish

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/trouble"
)

// This file lets the follower pass the rows of a table that cannot be marked.

// maxWaitingRows bounds the rows of such tables that stay in memory. The others are read from the binlog again.
const maxWaitingRows = 20_000

// waitingTable has published rows that the follower has passed. Marker.mu guards it.
type waitingTable struct {
	// from is what the present follower had done before it passed the first of them; nil if it has passed none.
	from   *gtid.Set
	oldest time.Time // their earliest commit time
	// batches are never empty. With reread they are only the one that has failed, which shows when the table works.
	batches []*batch
	reread  bool
}

func (t *waitingTable) dropRows() {
	t.batches, t.reread = slices.Clone(t.batches[:1]), true
}

// write writes a batch of the binlog, or leaves it waiting if its table fails. It returns other errors.
func (f *follower) write(ctx context.Context, b *batch) error {
	if f.leaveWaiting(b, nil) {
		return nil
	}
	err := f.m.writeFollowed(ctx, f.writer, b)
	if errors.Is(err, errVanished) || f.writer.isTableError(ctx, err) {
		f.leaveWaiting(b, err)
		return nil
	}
	return err
}

// leaveWaiting adds a batch to its table if that is waiting, or begins to because of err. A batch without rows stands
// for rows that must be read again.
func (f *follower) leaveWaiting(b *batch, err error) bool {
	m := f.m
	m.mu.Lock()
	defer m.mu.Unlock()
	t := m.waiting[b.Table]
	if t == nil && err == nil {
		return false
	}
	if t == nil {
		t = &waitingTable{oldest: b.committed}
		m.waiting[b.Table] = t
		m.tableFailed(b.Table, err)
		async.Notify(m.wakeWaiting)
	}
	if t.from == nil {
		t.from = f.done
	}
	if !t.reread {
		t.batches = append(t.batches, b)
		if len(b.Rows) == 0 || m.waitingRows() > maxWaitingRows {
			t.dropRows()
		}
	}
	return true
}

func (m *Marker) tableFailed(name binlog.TableName, err error) {
	if errors.Is(err, errVanished) { // dropping a tenant is routine
		return
	}
	m.o.Metrics.Failures.Inc()
	if m.unmarked.Failed(name, err) {
		m.o.Logger.Warn("cannot mark or delete the published rows of a table; retrying, and marking the others",
			trouble.LogAttrs(name, err)...)
	}
}

// waitingRows counts the rows in memory. mu must be held.
func (m *Marker) waitingRows() (n int) {
	for _, t := range m.waiting {
		for _, b := range t.batches {
			n += len(b.Rows)
		}
	}
	return n
}

// finished returns the transactions that the present follower has done for every table, and the tables for which it
// has passed more. mu must be held.
func (m *Marker) finished() (done *gtid.Set, passed []binlog.TableName) {
	done = m.cursor.done
	for name, t := range m.waiting {
		if t.from != nil {
			done, passed = gtid.Intersect(done, t.from), append(passed, name)
		}
	}
	return done, passed
}

// nextSpan returns the oldest span in which a follower has work. mu must be held.
func (m *Marker) nextSpan() *span {
	works := func(name binlog.TableName) bool { return m.waiting[name] == nil }
	for _, s := range m.ledger.Spans {
		if s.Passed == nil || !s.doneAt(s.Passed) || slices.ContainsFunc(s.Waiting, works) {
			return s
		}
	}
	return m.ledger.open()
}

// retryWaiting writes the batches of the waiting tables, each when it is due, until an error of the server occurs.
func (m *Marker) retryWaiting(ctx context.Context) error {
	w := m.retrying.writer(cleanup.Stored)
	defer w.close()
	for {
		m.mu.Lock()
		names := slices.SortedFunc(maps.Keys(m.waiting), binlog.TableName.Compare)
		if m.login != nil {
			w.primary = m.o.Primary.ForRowsOf(*m.login)
		}
		m.mu.Unlock()
		if len(names) == 0 {
			w.close()
			m.retrying.succeeded()
			return async.Wait(ctx, m.wakeWaiting)
		}
		for _, name := range names {
			if m.unmarked.RetryAt(name).After(time.Now()) {
				continue
			}
			if err := m.catchUp(ctx, w, name); w.isTableError(ctx, err) {
				m.tableFailed(name, err)
			} else if err != nil {
				return err
			}
			m.retrying.succeeded()
		}
		if err := backoff.Sleep(ctx, minRetry); err != nil {
			return err
		}
	}
}

// catchUp writes the batches of a waiting table, and then returns it to the follower. A table that has vanished keeps
// waiting until the relay has read why.
func (m *Marker) catchUp(ctx context.Context, w *writer, name binlog.TableName) error {
	for {
		m.mu.Lock()
		t := m.waiting[name]
		b, reread, unexplained := t.batches[0], t.reread, m.isUnexplained(name)
		m.mu.Unlock()
		if unexplained {
			return nil
		}
		var err error
		if reread { // the follower will count the rows that have changed
			_, _, err = w.markOrDelete(ctx, b)
		} else {
			err = m.writeFollowed(ctx, w, b)
		}
		if err != nil {
			return err
		}
		if m.wroteWaiting(name, t) {
			return nil
		}
	}
}

// wroteWaiting drops the first batch of a table, and reports whether that was the last.
func (m *Marker) wroteWaiting(name binlog.TableName, t *waitingTable) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(t.batches) > 1 {
		t.batches = slices.Delete(t.batches, 0, 1)
		return false
	}
	if t.reread {
		m.restartFollower() // while the table still holds the marked position back
	}
	delete(m.waiting, name)
	if m.unmarked.Recovered(name) {
		m.o.Logger.Info("marking the rows of a table again", "table", name.String())
	}
	return true
}

// Problems returns the tables whose rows cannot be marked or deleted at present.
func (m *Marker) Problems() []problem.Problem {
	if m.retrying.wait.get() == cleanup.LossOpen { // the tables are not tried, so their errors may be over
		return nil
	}
	return m.unmarked.Problems("cannot mark or delete the published rows of",
		"its published rows stay pending in the table")
}
