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

// failingTable has published rows that the follower has passed. Marker.mu guards it.
type failingTable struct {
	// doneBefore is what the present follower had done before it passed the first of them; nil if it has passed none.
	doneBefore   *gtid.Set
	oldestCommit time.Time // their earliest commit time
	// batches are never empty. With reread they are only the one that has failed, which shows when the table works.
	batches     []*batch
	needsReread bool
}

func (t *failingTable) dropRows() {
	t.batches, t.needsReread = slices.Clone(t.batches[:1]), true
}

// writeOrPostpone writes a batch of the binlog, or leaves it waiting if its table fails. It returns other errors.
func (f *follower) writeOrPostpone(ctx context.Context, b *batch) error {
	if f.postponeBatch(b, nil) {
		return nil
	}
	err := f.m.writeBinlogBatch(ctx, f.writer, b)
	if errors.Is(err, errTableMissing) || f.writer.isTableError(ctx, err) {
		f.postponeBatch(b, err)
		return nil
	}
	return err
}

// postponeBatch adds a batch to its table if that is waiting, or begins to because of err. A batch without rows stands
// for rows that must be read again.
func (f *follower) postponeBatch(b *batch, err error) bool {
	m := f.m
	m.mu.Lock()
	defer m.mu.Unlock()
	t := m.failingTables[b.Table]
	if t == nil && err == nil {
		return false
	}
	if t == nil {
		t = &failingTable{oldestCommit: b.firstCommit}
		m.failingTables[b.Table] = t
		m.recordTableError(b.Table, err)
		async.Notify(m.wakeRetry)
	}
	if t.doneBefore == nil {
		t.doneBefore = f.done
	}
	if !t.needsReread {
		t.batches = append(t.batches, b)
		if len(b.Rows) == 0 || m.countWaitingRows() > maxWaitingRows {
			t.dropRows()
		}
	}
	return true
}

func (m *Marker) recordTableError(name binlog.TableName, err error) {
	if errors.Is(err, errTableMissing) { // dropping a tenant is routine
		return
	}
	m.o.Metrics.Failures.Inc()
	if m.tableErrors.Failed(name, err) {
		m.o.Logger.Warn("cannot mark or delete the published rows of a table; retrying, and marking the others",
			trouble.LogAttrs(name, err)...)
	}
}

// countWaitingRows counts the rows in memory. mu must be held.
func (m *Marker) countWaitingRows() (n int) {
	for _, t := range m.failingTables {
		for _, b := range t.batches {
			n += len(b.Rows)
		}
	}
	return n
}

// doneForAllTables returns the transactions that the present follower has done for every table, and the tables for which it
// has passed more. mu must be held.
func (m *Marker) doneForAllTables() (done *gtid.Set, postponed []binlog.TableName) {
	done = m.cursor.done
	for name, t := range m.failingTables {
		if t.doneBefore != nil {
			done, postponed = gtid.Intersect(done, t.doneBefore), append(postponed, name)
		}
	}
	return done, postponed
}

// nextSegment returns the oldest span in which a follower has work. mu must be held.
func (m *Marker) nextSegment() *binlogSegment {
	works := func(name binlog.TableName) bool { return m.failingTables[name] == nil }
	for _, s := range m.progress.Segments {
		if s.PartlyDone == nil || !s.isDoneAt(s.PartlyDone) || slices.ContainsFunc(s.WaitingTables, works) {
			return s
		}
	}
	return m.progress.openSegment()
}

// retryFailingTables writes the batches of the waiting tables, each when it is due, until an error of the server occurs.
func (m *Marker) retryFailingTables(ctx context.Context) error {
	w := m.retryTask.newWriter(cleanup.Stored)
	defer w.close()
	for {
		m.mu.Lock()
		names := slices.SortedFunc(maps.Keys(m.failingTables), binlog.TableName.Compare)
		if m.login != nil {
			w.primary = m.o.Primary.ForRowsOf(*m.login)
		}
		m.mu.Unlock()
		if len(names) == 0 {
			w.close()
			m.retryTask.recordSuccess()
			return async.Wait(ctx, m.wakeRetry)
		}
		for _, name := range names {
			if m.tableErrors.RetryAt(name).After(time.Now()) {
				continue
			}
			if err := m.writePostponedBatches(ctx, w, name); w.isTableError(ctx, err) {
				m.recordTableError(name, err)
			} else if err != nil {
				return err
			}
			m.retryTask.recordSuccess()
		}
		if err := backoff.Sleep(ctx, minRetryDelay); err != nil {
			return err
		}
	}
}

// writePostponedBatches writes the batches of a waiting table, and then returns it to the follower. A table that has vanished keeps
// waiting until the relay has read why.
func (m *Marker) writePostponedBatches(ctx context.Context, w *writer, name binlog.TableName) error {
	for {
		m.mu.Lock()
		t := m.failingTables[name]
		b, reread, unexplained := t.batches[0], t.needsReread, m.isMissingUnexplained(name)
		m.mu.Unlock()
		if unexplained {
			return nil
		}
		var err error
		if reread { // the follower will count the rows that have changed
			_, _, err = w.markOrDelete(ctx, b)
		} else {
			err = m.writeBinlogBatch(ctx, w, b)
		}
		if err != nil {
			return err
		}
		if m.dropWrittenBatch(name, t) {
			return nil
		}
	}
}

// dropWrittenBatch drops the first batch of a table, and reports whether that was the last.
func (m *Marker) dropWrittenBatch(name binlog.TableName, t *failingTable) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(t.batches) > 1 {
		t.batches = slices.Delete(t.batches, 0, 1)
		return false
	}
	if t.needsReread {
		m.restartFollower() // while the table still holds the marked position back
	}
	delete(m.failingTables, name)
	if m.tableErrors.Recovered(name) {
		m.o.Logger.Info("marking the rows of a table again", "table", name.String())
	}
	return true
}

// Problems returns the tables whose rows cannot be marked or deleted at present.
func (m *Marker) Problems() []problem.Problem {
	if m.retryTask.wait.get() == cleanup.LossOpen { // the tables are not tried, so their errors may be over
		return nil
	}
	return m.tableErrors.Problems("cannot mark or delete the published rows of",
		"its published rows stay pending in the table")
}
