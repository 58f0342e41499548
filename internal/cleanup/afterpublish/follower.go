package afterpublish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

// This file has the follower, which is the marker's own binlog reader. It reads the binlog a second time, behind the
// relay, and marks or deletes the rows that the stored checkpoint covers. That way the relay needs no queue of
// published rows, which a crash would lose. Marker.Run calls runFollower in a loop.
//
// The marker's progress is a list of segments (binlogSegment). A segment is a stretch of the binlog that the relay
// published under the same rules, without a jump of its position. A follower reads one segment, of either kind:
//   - The open segment is the last one, and grows with each checkpoint. The follower waits at an unpublished
//     transaction.
//   - A closed segment (f.segmentIsClosed) cannot grow. The follower ignores unpublished transactions, and returns at
//     the segment's end.
//
// The follower decides by these fields of its segment:
//   - Published is the position of the segment's last stored checkpoint. isDoneAt(set) reports whether set includes all
//     of Published, and has nothing to do with f.done.
//   - Marked is the part of Published that needs no more work. Each follower starts there.
//   - LatestCommit is the latest commit time that the relay has read.
//   - BegunAtEnd lists the transactions of which only the first rows were published when the segment ended.
//
// The follower waits until each transaction is published and the gate allows it, and adds the rows to one batch per
// table. To "write" a batch is to mark or delete its rows. For example, with Marked 1-100 and Published 1-120, the
// follower writes the rows of transactions 101 to 120, and then waits at 121. A transaction enters three sets in turn:
//   - f.read, when its rows are in batches.
//   - f.done, when those batches are written or postponed.
//   - Marked, when recordFollowerProgress finds that none of its rows is postponed.
//
// A table is "failing" after an error that concerns only that table, such as a missing privilege. The follower then
// postpones the table's batches and continues with the other tables. retryFailingTables retries those batches. If too
// many rows are postponed, they are dropped from memory, and a later follower reads them again. Marked therefore stays
// before the first postponed row. The segment's PartlyDone records how far the other tables have come, and its
// WaitingTables names the failing ones. A "failed row" is something else: a row that the relay did not publish.

const (
	// reconnectGracePeriod is how long the binlog reader may try to reconnect before the follower reports a failure.
	reconnectGracePeriod = 3 * time.Second
	// maxBatchAge is how long the follower collects rows before it writes batches that are not full.
	maxBatchAge = time.Second
	// maxBatchedRows limits the total number of rows in the batches of all tables. It is large because each table's batch
	// costs two round trips and a commit: a follower that is behind on 100 tables still gets 250 rows into each statement.
	maxBatchedRows = 50 * maxBatchRows
)

// followerCursor is the part of the running follower that the Marker uses from other goroutines. Marker.mu guards it.
type followerCursor struct {
	segment *binlogSegment
	reader  *binlog.Reader
	// done contains the transactions that were read and have no rows left in the follower's batches. The set is replaced
	// and never modified, so a reference to it stays valid.
	done   *gtid.Set
	cancel func() // stops the follower
}

// follower reads one segment of the binlog, and marks or deletes its rows. It is not safe for concurrent use.
type follower struct {
	*followerCursor

	m               *Marker
	segmentIsClosed bool           // the segment is not the last one, so it does not grow
	writer          *writer        // the connection on which rows are marked or deleted
	router          *router.Router // only decides whether the segment's rules match or ignore a row
	// tables caches the results of lookUpTable. An ALTER TABLE gives the table a new *event.Table, and so a new entry.
	tables map[*event.Table]*followedTable
	// classifyUnlisted finds the failed rows that the segment does not list individually. It is created on first use.
	classifyUnlisted FailureClassifier

	// allowedFacts are the row facts with which the gate last let a transaction proceed, and allowedAt is when it did.
	allowedFacts cleanup.RowFacts
	allowedAt    time.Time

	// partlyDone and unfinishedTables are the segment's PartlyDone and WaitingTables from when this follower started. An
	// earlier follower has already written the transactions in partlyDone, except for the rows of unfinishedTables.
	partlyDone       *gtid.Set
	unfinishedTables []binlog.TableName

	read             *gtid.Set // done, plus the transactions whose rows are in batches
	lastCommitMicros int64     // commit time of the last transaction with rows
	batches          []*batch
	batchedRows      int       // the total number of rows in batches
	batchingSince    time.Time // when the first of those rows was added
	// pendingWrite receives the result of the batches that another goroutine is writing while the follower reads on. It is
	// nil if there is no such write. Until the result arrives, only that goroutine may use the writer.
	pendingWrite chan error

	// These buffers are reused for each row. row is the row that is being processed.
	id  rowIdentifier
	row binlog.Row
	rec router.Record
}

// followedTable is what the follower needs to add the rows of one table to a batch.
type followedTable struct {
	binding *router.Binding  // nil if the columns do not fit the rules
	key     []string         // the names of the primary key's columns
	columns []checksumColumn // says which columns are compared by checksum
	printed *event.Table     // the binlog's columns, adjusted to the way that the current primary prints values
}

// recordFollowerProgress advances the Marked position of the follower's segment, so that the next checkpoint stores it.
// Marked never moves beyond position, which is the relay's own position. mu must be held.
func (m *Marker) recordFollowerProgress(position *gtid.Set) {
	c := m.cursor
	if c == nil {
		return
	}

	// For a closed segment, the limit is the segment's own end.
	if c.segment != m.progress.openSegment() {
		position = c.segment.Published
	}

	// doneForAllTables returns the part of c.done that precedes every postponed row, and the tables that have such rows
	// (waiting). partCoveredBy intersects two sets, except that a GTID position also covers all file offsets from before
	// the switch to GTIDs.
	done, waiting := m.doneForAllTables()
	marked := partCoveredBy(position, done)
	if !c.segment.Marked.ContainsSet(marked) {
		marked.AddSet(c.segment.Marked)
		// A follower that starts at Marked needs the tables' columns at that position. Without them, Marked stays.
		columns, err := c.reader.Columns(marked)
		if err != nil {
			return
		}

		c.segment.advanceMarked(marked, columns)
		// Emptied remembers each TRUNCATE or DROP until all transactions before it are marked.
		m.progress.Emptied.dropFinished(m.progress.Segments[0].Marked)
		m.dirty = true
	}

	// While tables are failing, also record how far the follower has come for the other tables. If waiting is empty,
	// recordPartlyDone clears PartlyDone. It changes nothing until this follower has caught up with the old PartlyDone.
	if (c.segment.PartlyDone != nil || waiting != nil) &&
		c.segment.recordPartlyDone(partCoveredBy(position, c.done), waiting) {
		m.dirty = true
	}
}

// restartFollower records the follower's progress and stops it, so that a new follower starts at Marked. This discards
// whatever was read ahead of the checkpoint, which the server may have lost in a failover. The new follower also reads
// the postponed rows of failing tables again, so those rows are dropped from memory. mu must be held.
func (m *Marker) restartFollower() {
	if m.cursor != nil {
		m.recordFollowerProgress(m.progress.openSegment().Published)
		m.cursor.cancel()
		m.cursor, m.binlogFile = nil, ""
	}

	for _, t := range m.failingTables {
		t.dropRows()
	}
	async.Notify(m.wakeFollower)
}

// runFollower runs one follower on the oldest segment that has work. A segment that only waits for tables which are
// still failing has none. runFollower returns nil if it should be called again at once. If the server has purged binlog
// files that the follower needs, their rows are abandoned (they stay unmarked), and the follower continues after them.
func (m *Marker) runFollower(ctx context.Context) error {
	err := m.followNextSegment(ctx, false)
	if halt, ok := errors.AsType[*binlog.SourceError](err); ok && halt.Reason == binlog.ReasonPurged {
		m.mu.Lock()
		// Do not log the reader's error. Its text says that rows were never published, which is not true here.
		m.reportAbandoned(reasonPurged,
			"detail", "the binlog of published rows was purged before they were marked or deleted")
		m.mu.Unlock()
		return m.followNextSegment(ctx, true)
	}
	return err
}

// followNextSegment runs a follower until it finishes a closed segment, fails or is restarted. It then updates the list
// of segments. skipGap lets the reader skip transactions that the server has purged.
func (m *Marker) followNextSegment(ctx context.Context, skipGap bool) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	f, err := m.newFollower(skipGap, cancel)
	if err != nil {
		return err
	}
	if f == nil {
		return async.Wait(ctx, m.wakeFollower)
	}
	defer f.reader.Close()
	defer f.writer.close()

	// The reader reconnects without limit and returns no error meanwhile. Stop it after a grace period, so that the status
	// shows the failure. contextWhile polls the function, and cancels the context once it returns false.
	var unreachable error
	connected, stop := contextWhile(ctx, func() bool {
		if s := f.reader.Status(); !s.Connected && s.LastError != nil && time.Since(s.FailingSince) > reconnectGracePeriod {
			unreachable = fmt.Errorf("reading the binlog: %w", s.LastError)
		}
		return unreachable == nil
	})

	err = f.run(connected)
	stop()

	m.mu.Lock()
	defer m.mu.Unlock()
	// restartFollower has stopped this follower, and has already recorded its progress.
	if m.cursor == nil {
		return nil
	}

	// The follower has ended by itself. restartFollower records its progress and clears m.cursor, which doneForAllTables
	// needs. So first get the tables for which this follower has postponed rows (waiting).
	_, waiting := m.doneForAllTables()
	m.restartFollower()

	// If err says that the server refused a binlog file from before its switch to GTIDs, skipAnonymousFile advances Marked
	// past that file.
	if f.segment.skipAnonymousFile(err, m.progress.openSegment().Published) {
		m.reportAbandoned(reasonPurged, "detail", "the server no longer sends the binlog from before gtid_mode=ON")
		m.dirty = true
		return nil
	}

	// Without an error, the follower has reached the end of a closed segment. Remove the segment, unless failing tables
	// still have rows in it.
	if err == nil && waiting != nil {
		f.segment.PartlyDone, f.segment.WaitingTables = f.segment.Published, waiting
		m.dirty = true
	} else if err == nil {
		m.progress.Segments = slices.DeleteFunc(m.progress.Segments, func(s *binlogSegment) bool { return s == f.segment })
		m.dirty = true
	}
	return cmp.Or(unreachable, err)
}

// newFollower creates a follower for the next segment with work, and sets m.cursor. It returns nil until the relay's
// own reader has connected, because that reader first checks that the server has the transactions of the checkpoint.
func (m *Marker) newFollower(skipGap bool, cancel func()) (*follower, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.login == nil {
		return nil, nil
	}

	// The new follower starts at Marked, so it reads the postponed rows of failing tables again. doneBefore is the value
	// of f.done when a follower first postponed rows of the table. While it is nil, the table does not keep Marked back.
	for _, t := range m.failingTables {
		t.doneBefore = nil
		t.dropRows()
	}

	s := m.nextSegment()
	// Selectors are the tables and conditions of the segment's rules, which may differ from today's rules.
	rules, err := outbox.SelectingRouter(s.Selectors)
	if err != nil {
		return nil, err
	}

	o := binlog.Options{
		Login: *m.login, Addresses: []string{m.login.Address}, Start: s.Marked, Columns: s.Columns, Servers: m.servers,
		CatchUps: m.o.CatchUps, RenamedTo: m.o.currentName,
		// The relay's own reader has already applied the configured policy to each of these cases, so the follower must not
		// halt at them again.
		IgnoreStatementWrites: true, SkipUnknownXA: true, ContinueDiverged: true, SkipGap: skipGap,
	}
	for _, t := range rules.Tables() {
		o.Tables = append(o.Tables, binlog.TableName(t))
	}
	reader, err := m.o.OpenReader(o)
	if err != nil {
		return nil, err
	}

	m.cursor = &followerCursor{segment: s, reader: reader, done: s.Marked, cancel: cancel}
	w := m.followerTask.newWriter(cleanup.Stored)
	w.primary = w.primary.ForRowsOf(*m.login)
	return &follower{
		followerCursor: m.cursor, m: m, segmentIsClosed: s != m.progress.openSegment(), writer: w, router: rules,
		tables: map[*event.Table]*followedTable{}, read: s.Marked.Clone(),
		partlyDone: s.PartlyDone, unfinishedTables: s.WaitingTables,
	}, nil
}

// run reads transactions and writes their rows. It returns nil at the end of a closed segment. On the open segment it
// returns only with an error.
func (f *follower) run(ctx context.Context) error {
	// A write can still be pending only if run is returning another error, so the write's own error is dropped.
	defer func() { _ = f.awaitPendingWrite() }()
	for {
		tx, err := f.reader.Next(ctx)
		if err != nil {
			return f.handleReadError(ctx, err)
		}

		if tx.HasRows {
			if err := f.processTransaction(ctx, tx); err != nil {
				return err
			}
		}
		for _, r := range tx.Ranges {
			f.read.AddRange(r)
		}

		f.m.mu.Lock()
		reachedCheckpoint := f.segment.isDoneAt(f.read)
		f.m.mu.Unlock()
		nothingToWrite := f.batchedRows == 0 && f.pendingWrite == nil
		// Flush if the follower has read everything that is published, if there is nothing to write, or if the batches are
		// old. With nothing to write, flush only records the transactions as done. tx.CaughtUp is not a reason to flush,
		// because with TLS it can be set while more transactions are waiting in the socket.
		if reachedCheckpoint || nothingToWrite || time.Since(f.batchingSince) > maxBatchAge {
			if err := f.flush(ctx); err != nil {
				return err
			}
		}

		if reachedCheckpoint {
			f.m.followerTask.recordSuccess()
			// A closed segment can end with partially published transactions, which are not in Published. BegunAtEnd lists them.
			// Read on until those are done too, or until the binlog ends (tx.CaughtUp).
			if f.segmentIsClosed && (tx.CaughtUp || !slices.ContainsFunc(f.segment.BegunAtEnd, f.isUnread)) {
				return nil
			}
		}
	}
}

// isUnread reports whether the follower has yet to read a partially published transaction.
func (f *follower) isUnread(b checkpoint.Begun) bool {
	id, err := gtid.Parse(b.GTID)
	return err == nil && !f.read.Contains(id)
}

// handleReadError returns the result of run for an error of the reader.
//
// If the reader halted at a transaction that the relay has not published, the halt is not a failure of the follower. A
// closed segment may end just before a transaction that the operator skipped, and the result is then nil. In the open
// segment, the relay halts at the same transaction and reports it, so the follower only waits.
func (f *follower) handleReadError(ctx context.Context, err error) error {
	halt, ok := errors.AsType[*binlog.SourceError](err)
	if !ok {
		return err
	}

	if err := f.flush(ctx); err != nil {
		return err
	}

	// A halt without a GTID is not about one transaction, and is always a failure. So is a halt at a transaction that is,
	// or later becomes, published.
	if id, err := gtid.Parse(halt.GTID); err == nil {
		if published, err := f.awaitPublished(ctx, &binlog.Transaction{GTID: id}); !published {
			return err
		}
	}
	return fmt.Errorf("reading the binlog: %w", err)
}

// isPublished reports whether the follower may process a transaction: either the segment's Published position contains
// it, or it is a partially published transaction at the end of a closed segment.
func (f *follower) isPublished(id gtid.GTID, commitMicros int64) bool {
	f.m.mu.Lock()
	defer f.m.mu.Unlock()

	s := f.segment
	// A server that was restored from a backup can give a published GTID to a new transaction. Such a transaction was
	// committed later than any that the relay has read.
	reusesGTID := commitMicros > s.LatestCommit
	if s.Published.Contains(id) {
		// Excluded has the transactions in which it is unknown which rows were published. Such a transaction may have been
		// skipped unread, so its commit time says nothing. It is safe to process, because rowOutcome never treats its rows as
		// published.
		return s.Excluded.Contains(id) || !reusesGTID
	}
	return begunRows(s.BegunAtEnd, id) > 0 && !reusesGTID
}

// awaitPublished blocks until tx is published, and then returns true. In a closed segment it returns false instead of
// blocking, because the segment cannot grow. It writes the batches before it waits.
func (f *follower) awaitPublished(ctx context.Context, tx *binlog.Transaction) (bool, error) {
	for !f.isPublished(tx.GTID, tx.CommitMicros) {
		f.advancePastRowless(tx)
		if err := f.flush(ctx); err != nil || f.segmentIsClosed {
			return false, err
		}

		f.m.followerTask.recordSuccess()
		if err := async.Wait(ctx, f.m.wakeFollower); err != nil {
			return false, err
		}
	}
	return ctx.Err() == nil, ctx.Err()
}

// advancePastRowless handles a checkpoint that ends just before tx. The reader delivers tx together with the preceding
// transactions that have no outbox rows. If tx is not published yet, the published ones among those are added to f.read
// here. Otherwise Marked could not reach Published while the follower waits at tx.
func (f *follower) advancePastRowless(tx *binlog.Transaction) {
	step := &gtid.Set{}
	for _, r := range tx.Ranges {
		step.AddRange(r)
	}

	f.m.mu.Lock()
	defer f.m.mu.Unlock()
	if !f.segment.Published.Contains(tx.GTID) {
		f.read.AddSet(gtid.Intersect(step, f.segment.Published))
	}
}

// processTransaction waits until the rows of tx may be written, and adds them to the batches. It ignores a transaction
// that lies beyond the end of a closed segment.
func (f *follower) processTransaction(ctx context.Context, tx *binlog.Transaction) error {
	if published, err := f.awaitPublished(ctx, tx); !published {
		return err
	}
	if err := f.awaitGate(ctx, tx); err != nil {
		return err
	}
	if err := f.paceDeletes(ctx, time.UnixMicro(tx.CommitMicros)); err != nil {
		return err
	}

	f.lastCommitMicros = tx.CommitMicros
	if f.batchedRows == 0 {
		f.m.mu.Lock()
		f.m.oldestUnmarked = time.UnixMicro(f.lastCommitMicros)
		f.m.mu.Unlock()
	}

	// In a transaction that an earlier follower has partly done, only the rows of the unfinished tables remain.
	isReread := f.partlyDone != nil && f.partlyDone.Contains(tx.GTID)
	for {
		if ok, err := tx.NextRow(&f.row); !ok {
			return err
		}
		if isReread && !slices.Contains(f.unfinishedTables, tableNameOf(f.row.Table)) {
			continue
		}

		failure, due, err := f.rowOutcome(tx)
		if err == nil && due {
			err = f.addRow(ctx, failure)
		}
		if err != nil {
			return err
		}
	}
}

// rowOutcome reports whether the current row has to be marked or deleted (due). For a failed row, it also returns the
// failure message. A row is not due if it is unknown whether the relay published it, or if a later TRUNCATE or DROP has
// already removed it.
func (f *follower) rowOutcome(tx *binlog.Transaction) (failure string, due bool, err error) {
	f.m.mu.Lock()
	failure, due = f.segment.rowOutcome(tx.GTID, f.row.Number)
	due = due && !f.m.progress.Emptied.hasRemoved(tx.GTID, &f.row)
	// When very many rows fail, the segment records only their transactions. The rows of those transactions have to be
	// classified again.
	unlisted := due && failure == "" && f.segment.Unlisted.has(tx.GTID)
	if unlisted && f.classifyUnlisted == nil {
		f.classifyUnlisted = f.m.o.Evident(f.segment.Unlisted.Skips)
	}
	f.m.mu.Unlock()

	if unlisted {
		failure, err = f.classifyUnlisted(tx, &f.row)
	}
	return failure, due, err
}

// addRow adds the current row to its table's batch, and starts a write if a size limit is reached. It skips the row if
// the table has no after_publish action, or if the relay ignored the row because no rule matches it.
func (f *follower) addRow(ctx context.Context, failure string) error {
	t, err := f.lookUpTable(ctx, f.row.Table)
	// t is also nil after an error, and while the table is failing. A failed row is added even if it matches no rule, so
	// that it can be marked as failed.
	if t == nil || failure == "" && !f.matchesRule(t) {
		return err
	}

	i := slices.IndexFunc(f.batches, func(b *batch) bool { return b.source == f.row.Table })
	if i < 0 {
		i, f.batches = len(f.batches), append(f.batches, f.newBatch(f.row.Table, t.key))
		f.batches[i].Columns = t.columns
	}
	if f.batchedRows == 0 {
		f.batchingSince = time.Now()
	}

	b := f.batches[i]
	b.gateFacts = f.allowedFacts
	printed := f.row
	printed.Table = t.printed
	r := f.id.identify(&printed, b.Key)
	r.Failure = failure
	b.Rows, b.bytes = append(b.Rows, r), b.bytes+f.row.Size
	f.batchedRows++

	if b.isFull() || f.batchedRows >= maxBatchedRows {
		return f.startWriting(ctx)
	}
	return nil
}

func (f *follower) newBatch(source *event.Table, key []string) *batch {
	return &batch{Table: tableNameOf(source), Key: key, source: source, firstCommit: time.UnixMicro(f.lastCommitMicros)}
}

// matchesRule reports whether one of the segment's rules matches the current row.
func (f *follower) matchesRule(t *followedTable) bool {
	if t.binding == nil {
		return false
	}
	outcome, _ := f.router.Route(t.binding, f.row.Cells, router.Meta{}, 0, &f.rec)
	return outcome == router.Routed
}

// lookUpTable returns the key, the columns and the rule binding for a table of the binlog. On first use it asks the
// server for the table's primary key. It returns nil if the table has no after_publish action. It also returns nil if
// the table is not cached and is failing. The table's rows are then read again after the table has recovered.
func (f *follower) lookUpTable(ctx context.Context, source *event.Table) (*followedTable, error) {
	t, known := f.tables[source]
	if known {
		return t, nil
	}

	name := tableNameOf(source)
	if policy := f.m.o.policyOf(name, source.FoldCase); policy.Action != outbox.None {
		// The query below needs the writer.
		if err := f.awaitPendingWrite(); err != nil {
			return nil, err
		}
		// With a nil error, postponeBatch takes the batch only if the table is already failing. With an error, as below, it
		// makes the table a failing one. In both cases the empty batch records that the table's rows must be read again.
		if f.postponeBatch(f.newBatch(source, nil), nil) {
			return nil, nil
		}

		// This batch is never written. It only supplies the columns to compare, and a key that the server's key replaces.
		all := newBatch(source, nil)
		// Compare only the columns that the current rules read. In a closed segment all columns are compared, because the
		// rules of that segment may have read other columns.
		if !f.segmentIsClosed {
			f.m.o.limitToRecordColumns(all)
		}
		t = &followedTable{key: all.Key, columns: all.Columns, printed: source}

		// If the columns do not fit the rules, the binding stays nil. The relay halted at such rows and the operator skipped
		// them, so they were not published.
		t.binding, _ = f.m.o.bind(f.router, source)

		// The source is new to the follower, so the table may have been altered since the writer cached its description.
		delete(f.writer.tables, name)
		_, err := f.writer.withTable(ctx, name, func(now *Table) error {
			t.key, t.printed = now.KeyNames(), columnsAsPrintedBy(now, source)
			return nil
		})
		if f.writer.isTableError(ctx, err) {
			f.postponeBatch(f.newBatch(source, nil), err)
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
	}

	if len(f.tables) == maxCachedTables {
		clear(f.tables)
	}
	f.tables[source] = t
	return t, nil
}

// flush writes all batches and waits for the result. Afterwards, every transaction that was read is done.
func (f *follower) flush(ctx context.Context) error {
	if err := f.awaitPendingWrite(); err != nil {
		return err
	}
	return f.detachBatches()(ctx)
}

// startWriting writes the batches in another goroutine, so that the follower can read the next rows meanwhile. It
// returns once that goroutine is about to send its first statement, or has finished. If it returned earlier and the
// relay had only one processor, reading would delay the statement instead of overlapping with it.
func (f *follower) startWriting(ctx context.Context) error {
	if err := f.awaitPendingWrite(); err != nil {
		return err
	}

	write, result := f.detachBatches(), make(chan error, 1)
	select {
	case <-f.writer.sending: // discard the notification of an earlier statement
	default:
	}

	go func() {
		err := write(ctx)
		async.Notify(f.writer.sending) // in case no statement was sent
		result <- err
	}()
	f.pendingWrite = result
	<-f.writer.sending
	return nil
}

// awaitPendingWrite waits for the write that startWriting began, if there is one, and returns its error.
func (f *follower) awaitPendingWrite() error {
	if f.pendingWrite == nil {
		return nil
	}
	defer func() { f.pendingWrite = nil }()
	return <-f.pendingWrite
}

// detachBatches takes the batches away from the follower. It returns a function that writes or postpones them, and then
// records the transactions that had been read before the detaching as done. If addRow starts a write in the middle of a
// transaction, that transaction is not in f.read yet, and so does not become done.
func (f *follower) detachBatches() func(context.Context) error {
	batches, read, micros := f.batches, f.read.Clone(), f.lastCommitMicros
	f.batches, f.batchedRows = nil, 0

	return func(ctx context.Context) error {
		for _, b := range batches {
			if err := f.writeOrPostpone(ctx, b); err != nil {
				return err
			}
		}

		// Only a completed transaction counts as progress. If writing part of a large transaction counted, each retry would
		// write that part again and reset the count of failures, although the follower never got further.
		if len(batches) > 0 && !f.done.ContainsSet(read) {
			f.m.followerTask.recordSuccess()
		}

		f.m.mu.Lock()
		defer f.m.mu.Unlock()
		f.done = read
		// oldestUnmarked is the commit time of the oldest row that still has to be written. Clear it if no such row is left:
		// the follower is in the open segment, and has finished all published transactions. The comparison with LatestCommit
		// rules out rows that the relay has read but that no checkpoint includes yet.
		if !f.segmentIsClosed && micros >= f.segment.LatestCommit && f.segment.isDoneAt(read) {
			f.m.oldestUnmarked = time.Time{}
		}
		return nil
	}
}
