package afterpublish

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/trouble"
)

// This file keeps one failing table, such as a table with a missing privilege, from stopping the cleanup of all others.
// The follower postpones that table's batches of rows and reads on. Another goroutine, retryFailingTables, retries the
// postponed batches, and returns the table to the follower once they are written.
//
// The segment's Marked position must stay before the first postponed row. For example, if a table fails at transaction
// 101 and the follower reads on to 200, Marked stays at 100. So postponed rows can be dropped from memory at any time:
// a new follower then reads them from the binlog again, and writing a batch is safe to repeat.

// maxWaitingRows limits the postponed rows in memory, over all failing tables. The table whose batch exceeds the limit
// drops its rows.
const maxWaitingRows = 20_000

// failingTable is the state of a table whose batches are being postponed, after an error that concerns only that table.
// Marker.mu guards it. (A failed row is something else: a row that the relay did not publish.) A table goes through
// these states:
//  1. Keeping rows. postponeBatch adds the table to Marker.failingTables, and appends each of its batches.
//  2. Rows dropped (needsReread). This state is reached only if the rows exceed maxWaitingRows, if the follower could
//     not collect some rows, or if a follower is stopped or started.
//  3. Working again. The retry has written every batch, and dropWrittenBatch removes the table from the map. After
//     state 2, it also restarts the follower, which reads the dropped rows again.
//
// Only the retry goroutine removes a table or its first batch. So that goroutine can write the first batch without
// holding mu, while other goroutines append further batches or call dropRows.
type failingTable struct {
	// doneBefore is the follower's set done from when it first postponed a batch of the table, and is the limit for
	// Marked. Starting a new follower resets doneBefore to nil, until that follower postpones a batch of the table too.
	doneBefore   *gtid.Set
	oldestCommit time.Time // the commit time of the first postponed row
	// batches are the postponed batches, oldest first. There is always at least one, but it may have no rows.
	batches []*batch
	// needsReread is set if rows were dropped and must be read from the binlog again. batches then contains only one
	// batch, which is retried to find out when the table works again.
	needsReread bool
}

// dropRows frees all postponed batches except the first.
func (t *failingTable) dropRows() {
	t.batches, t.needsReread = slices.Clone(t.batches[:1]), true
}

// writeOrPostpone writes a batch of rows from the binlog. If the batch's table is already failing, or fails now, it
// postpones the batch and returns nil. It returns errors that are not specific to the table, such as a lost connection.
func (f *follower) writeOrPostpone(ctx context.Context, b *batch) error {
	if f.postponeIfFailing(b) {
		return nil
	}

	err := f.m.writeBinlogBatch(ctx, f.writer, b)
	// writeBinlogBatch returns errTableMissing when it first finds the table missing. That batch is postponed too, until
	// the relay knows whether the table was renamed or dropped. isTableError is false for nil. It queries the server, to
	// rule out that the whole server is failing.
	if errors.Is(err, errTableMissing) || f.writer.isTableError(ctx, err) {
		f.postponeBatch(b, err)
		return nil
	}
	return err
}

// postponeIfFailing postpones b only if its table is already failing, and reports whether it did.
func (f *follower) postponeIfFailing(b *batch) bool { return f.postponeBatch(b, nil) }

// postponeBatch postpones b if its table is already failing, or if err is not nil, which makes the table a failing
// table. It reports whether b was postponed.
//
// The follower passes a batch without rows when it cannot collect a table's rows, because the table is already failing
// or cannot be described. Those rows must be read again.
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
	// Once rows have been dropped, later batches need not be kept either, because a new follower will read them again.
	if !t.needsReread {
		t.batches = append(t.batches, b)
		if len(b.Rows) == 0 || m.countWaitingRows() > maxWaitingRows {
			t.dropRows()
		}
	}
	return true
}

// recordTableError counts and logs the error of a table, and stores it for the status and for the retry backoff.
func (m *Marker) recordTableError(name catalog.TableName, err error) {
	// A missing table is not reported, because dropping a tenant's tables is routine.
	if errors.Is(err, errTableMissing) {
		return
	}

	m.o.Metrics.Failures.Inc()
	// Failed records the attempt, and returns true only once, when the table becomes a problem.
	if m.tableErrors.Failed(name, err) {
		m.o.Logger.Warn("cannot mark or delete the published rows of a table; retrying, and marking the others",
			trouble.LogAttrs(name, err)...)
	}
}

// countWaitingRows returns the number of postponed rows in memory. mu must be held.
func (m *Marker) countWaitingRows() (n int) {
	for _, t := range m.failingTables {
		for _, b := range t.batches {
			n += len(b.Rows)
		}
	}
	return n
}

// doneForAllTables returns the transactions of which the current follower has written every row, and the tables for
// which it has postponed rows of later transactions. mu must be held, and a follower must be running.
func (m *Marker) doneForAllTables() (done *gtid.Set, postponed []catalog.TableName) {
	done = m.cursor.done
	for name, t := range m.failingTables {
		if t.doneBefore != nil {
			done, postponed = gtid.Intersect(done, t.doneBefore), append(postponed, name)
		}
	}
	return done, postponed
}

// nextSegment returns the segment that a new follower should read. mu must be held.
//
// The result is the oldest segment with work to do, or else the newest segment. A segment has no work if it was read to
// its end and only waits for tables that are still failing.
func (m *Marker) nextSegment() *binlogSegment {
	works := func(name catalog.TableName) bool { return m.failingTables[name] == nil }
	for _, s := range m.progress.Segments {
		// There is work if no table was postponed, if the other tables are not finished, or if a waiting table works again.
		if s.PartlyDone == nil || !s.endsWithin(s.PartlyDone) || slices.ContainsFunc(s.WaitingTables, works) {
			return s
		}
	}
	return m.progress.openSegment()
}

// retryFailingTables retries each failing table whenever its backoff is over. It returns an error if the failure is not
// specific to a table. Once no table is failing, it blocks until one fails, and returns nil to be called again.
func (m *Marker) retryFailingTables(ctx context.Context) error {
	w := m.retryTask.newWriter(cleanup.Stored)
	defer w.close()

	for {
		m.mu.Lock()
		names := slices.SortedFunc(maps.Keys(m.failingTables), catalog.TableName.Compare)
		// Follow the relay to the server from which it reads. m.login is nil until the relay has connected.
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
			// RetryAt is zero for a table without a recorded error, so a table that is merely missing is tried in every round.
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

// writePostponedBatches writes the postponed batches of one table in order, and then returns the table to the follower.
// It stops at the first error, and keeps the batch that failed.
//
// If the table was found missing, it does nothing until the relay has read far enough to know whether the table was
// dropped or renamed. If the table is still missing then, writeBinlogBatch leaves the rows alone and returns nil.
func (m *Marker) writePostponedBatches(ctx context.Context, w *writer, name catalog.TableName) error {
	for {
		m.mu.Lock()
		t := m.failingTables[name]
		b, reread, unexplained := t.batches[0], t.needsReread, m.isMissingUnexplained(name)
		m.mu.Unlock()
		if unexplained {
			return nil
		}

		var err error
		// If the rows will be read again, this write only tests the table. writeBinlogBatch is markOrDelete plus the
		// reporting of rows that have changed since they were published, and the new follower would report the same rows a
		// second time. An empty batch tests only whether the table can be described.
		if reread {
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

// dropWrittenBatch removes a table's first postponed batch, which has just been written. If that was the last batch, it
// removes the table from the failing tables and returns true. It reads needsReread anew, because rows may have been
// dropped during the write.
func (m *Marker) dropWrittenBatch(name catalog.TableName, t *failingTable) bool {
	m.mu.Lock()
	defer m.mu.Unlock()

	if len(t.batches) > 1 {
		t.batches = slices.Delete(t.batches, 0, 1)
		return false
	}

	if t.needsReread {
		// Restart before the table is removed. restartFollower records the follower's progress, and only the table's entry
		// keeps Marked from advancing past the dropped rows.
		m.restartFollower()
	}
	delete(m.failingTables, name)
	// Recovered forgets the table's error, and returns true if that error had been reported.
	if m.tableErrors.Recovered(name) {
		m.o.Logger.Info("marking the rows of a table again", "table", name.String())
	}
	return true
}

// Measurement is Measured once the follower has finished some of its work, unless a table fails without being reported
// as a problem.
func (m *Marker) Measurement() problem.Measurement {
	isReported := len(m.Problems()) > 0
	m.mu.Lock()
	defer m.mu.Unlock()
	return problem.MeasuredIf(!m.followedThrough(time.Now()).IsZero() && (len(m.failingTables) == 0 || isReported))
}

// Problems returns the problems of the tables whose rows currently cannot be marked or deleted.
func (m *Marker) Problems() []problem.Problem {
	// While a possible loss blocks deleting, the tables are not retried, so their errors may be out of date.
	if m.retryTask.wait.get() == cleanup.LossOpen {
		return nil
	}
	return m.tableErrors.Problems("cannot mark or delete the published rows of",
		"its published rows stay pending in the table")
}
