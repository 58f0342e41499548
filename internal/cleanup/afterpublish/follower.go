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

const (
	// reconnectGracePeriod is how long the reader may reconnect by itself before that counts as a failure.
	reconnectGracePeriod = 3 * time.Second
	// maxBatchAge is how long rows wait for the other rows of the stored checkpoint.
	maxBatchAge = time.Second
	// maxBatchedRows bounds the rows in the batches of all tables. Each table costs two round trips and a commit, so a
	// follower that is behind on 100 tables catches up with 250 rows in a statement.
	maxBatchedRows = 50 * maxBatchRows
)

// followerCursor is the part of a follower that the Marker sees, under its lock.
type followerCursor struct {
	segment *binlogSegment
	reader  *binlog.Reader
	done    *gtid.Set // read, with nothing left to write; replaced, never changed
	cancel  func()
}

// follower reads one span of the binlog and writes the outcomes of its rows. One goroutine uses it.
type follower struct {
	*followerCursor

	m                *Marker
	segmentIsClosed  bool // the span does not grow
	writer           *writer
	router           *router.Router // only tells ignored rows from the others
	tables           map[*event.Table]*followedTable
	classifyUnlisted FailureClassifier // nil before the first unlisted failure

	allowedFacts cleanup.RowFacts // the facts of the last transaction that did not have to wait
	allowedAt    time.Time        // when that was last decided

	// What span.Passed and span.Waiting were at the start.
	partlyDone       *gtid.Set
	unfinishedTables []binlog.TableName

	read             *gtid.Set // done, plus the transactions whose rows are in batches
	lastCommitMicros int64     // commit time of the last transaction with rows
	batches          []*batch
	batchedRows      int       // in batches
	batchingSince    time.Time // when the first of them was added
	// pendingWrite receives the result of the batches that are being written while the next ones are read. Until then they
	// own the writer.
	pendingWrite chan error

	id  rowIdentifier
	row binlog.Row
	rec router.Record
}

type followedTable struct {
	binding *router.Binding // nil if the columns do not fit the rules
	key     []string
	columns []checksumColumn
	printed *event.Table // the columns as the server that is written to prints them
}

// recordFollowerProgress moves the follower's progress into the ledger, as far as the relay's position. mu must be held.
func (m *Marker) recordFollowerProgress(position *gtid.Set) {
	c := m.cursor
	if c == nil {
		return
	}
	if c.segment != m.progress.openSegment() {
		position = c.segment.Published
	}
	done, waiting := m.doneForAllTables()
	marked := partCoveredBy(position, done)
	if !c.segment.Marked.ContainsSet(marked) {
		marked.AddSet(c.segment.Marked)
		columns, err := c.reader.Columns(marked)
		if err != nil {
			return
		}
		c.segment.advanceMarked(marked, columns)
		m.progress.Emptied.dropFinished(m.progress.Segments[0].Marked)
		m.dirty = true
	}
	if (c.segment.PartlyDone != nil || waiting != nil) && c.segment.recordPartlyDone(partCoveredBy(position, c.done), waiting) {
		m.dirty = true
	}
}

// restartFollower discards what was read ahead of the checkpoint, since the server may have lost it. mu must be held.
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

// runFollower works on the oldest span. It returns nil if it should be called again at once.
func (m *Marker) runFollower(ctx context.Context) error {
	err := m.followNextSegment(ctx, false)
	if halt, ok := errors.AsType[*binlog.SourceError](err); ok && halt.Reason == binlog.ReasonPurged {
		m.mu.Lock()
		// The halt's own text is about rows that were never published.
		m.reportAbandoned(reasonPurged, "detail", "the binlog of published rows was purged before they were marked or deleted")
		m.mu.Unlock()
		return m.followNextSegment(ctx, true)
	}
	return err
}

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
	if m.cursor == nil { // restarted
		return nil
	}
	_, waiting := m.doneForAllTables()
	m.restartFollower()
	if f.segment.skipAnonymousFile(err, m.progress.openSegment().Published) {
		m.reportAbandoned(reasonPurged, "detail", "the server no longer sends the binlog from before gtid_mode=ON")
		m.dirty = true
		return nil
	}
	if err == nil && waiting != nil {
		f.segment.PartlyDone, f.segment.WaitingTables = f.segment.Published, waiting
		m.dirty = true
	} else if err == nil {
		m.progress.Segments = slices.DeleteFunc(m.progress.Segments, func(s *binlogSegment) bool { return s == f.segment })
		m.dirty = true
	}
	return cmp.Or(unreachable, err)
}

// newFollower returns nil until the relay has connected, and with that has checked the server's history.
func (m *Marker) newFollower(skipGap bool, cancel func()) (*follower, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.login == nil {
		return nil, nil
	}
	for _, t := range m.failingTables {
		t.doneBefore = nil
		t.dropRows()
	}
	s := m.nextSegment()
	rules, err := outbox.SelectingRouter(s.Selectors)
	if err != nil {
		return nil, err
	}
	o := binlog.Options{
		Login: *m.login, Addresses: []string{m.login.Address}, Start: s.Marked, Columns: s.Columns, Servers: m.servers,
		CatchUps: m.o.CatchUps, RenamedTo: m.o.currentName,
		// The relay has already applied the configured policies.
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
		tables: map[*event.Table]*followedTable{}, read: s.Marked.Clone(), partlyDone: s.PartlyDone, unfinishedTables: s.WaitingTables,
	}, nil
}

// run returns nil at the end of a closed span.
func (f *follower) run(ctx context.Context) error {
	defer func() { _ = f.awaitPendingWrite() }() // only after another error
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
		// tx.CaughtUp is no reason to write: under TLS it is set while more transactions wait in the socket.
		if reachedCheckpoint || nothingToWrite || time.Since(f.batchingSince) > maxBatchAge {
			if err := f.flush(ctx); err != nil {
				return err
			}
		}
		if reachedCheckpoint {
			f.m.followerTask.recordSuccess()
			if f.segmentIsClosed && (tx.CaughtUp || !slices.ContainsFunc(f.segment.BegunAtEnd, f.isUnread)) {
				return nil
			}
		}
	}
}

func (f *follower) isUnread(b checkpoint.Begun) bool {
	id, err := gtid.Parse(b.GTID)
	return err == nil && !f.read.Contains(id)
}

// handleReadError handles an error of the reader. A closed span may end at a transaction that the operator has skipped.
func (f *follower) handleReadError(ctx context.Context, err error) error {
	halt, ok := errors.AsType[*binlog.SourceError](err)
	if !ok {
		return err
	}
	if err := f.flush(ctx); err != nil {
		return err
	}
	if id, err := gtid.Parse(halt.GTID); err == nil {
		// In the open span the relay halts there too.
		if published, err := f.awaitPublished(ctx, &binlog.Transaction{GTID: id}); !published {
			return err
		}
	}
	return fmt.Errorf("reading the binlog: %w", err)
}

// isPublished reports whether the stored checkpoint has passed the transaction, or some of its rows in a closed span.
func (f *follower) isPublished(id gtid.GTID, commitMicros int64) bool {
	f.m.mu.Lock()
	defer f.m.mu.Unlock()
	s := f.segment
	reusesGTID := commitMicros > s.LatestCommit
	if s.Published.Contains(id) {
		return s.Excluded.Contains(id) || !reusesGTID
	}
	return begunRows(s.BegunAtEnd, id) > 0 && !reusesGTID
}

// awaitPublished is like published, but waits if the span can still grow.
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

// advancePastRowless counts as read the transactions without rows that came with tx, if the checkpoint ends among them.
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

// rowOutcome is span.outcome for the current row, including the failures that are not listed.
func (f *follower) rowOutcome(tx *binlog.Transaction) (failure string, due bool, err error) {
	f.m.mu.Lock()
	failure, due = f.segment.rowOutcome(tx.GTID, f.row.Number)
	due = due && !f.m.progress.Emptied.hasRemoved(tx.GTID, &f.row)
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

// addRow puts the current row into a batch, unless its table has no action, or no rule matches it.
func (f *follower) addRow(ctx context.Context, failure string) error {
	t, err := f.lookUpTable(ctx, f.row.Table)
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

func (f *follower) matchesRule(t *followedTable) bool {
	if t.binding == nil {
		return false
	}
	outcome, _ := f.router.Route(t.binding, f.row.Cells, router.Meta{}, 0, &f.rec)
	return outcome == router.Routed
}

// lookUpTable returns nil for a table without an action, and for one that waits and has yet to be described.
func (f *follower) lookUpTable(ctx context.Context, source *event.Table) (*followedTable, error) {
	t, known := f.tables[source]
	if known {
		return t, nil
	}
	name := tableNameOf(source)
	if policy := f.m.o.policyOf(name, source.FoldCase); policy.Action != outbox.None {
		if err := f.awaitPendingWrite(); err != nil {
			return nil, err
		}
		if f.postponeBatch(f.newBatch(source, nil), nil) {
			return nil, nil
		}
		all := newBatch(source, nil)
		if !f.segmentIsClosed { // the rules of an earlier span may have read other columns
			f.m.o.limitToRecordColumns(all)
		}
		t = &followedTable{key: all.Key, columns: all.Columns, printed: source}
		t.binding, _ = f.m.o.bind(f.router, source) // the relay has halted at such rows, and they were skipped
		delete(f.writer.tables, name)               // its columns have changed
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

// flush writes the batches. All that was read is then done.
func (f *follower) flush(ctx context.Context) error {
	if err := f.awaitPendingWrite(); err != nil {
		return err
	}
	return f.detachBatches()(ctx)
}

// startWriting is like flush, but waits only until the server has its first statement. The relay may have one
// processor, on which reading the next rows would otherwise delay that statement instead of overlapping with it.
func (f *follower) startWriting(ctx context.Context) error {
	if err := f.awaitPendingWrite(); err != nil {
		return err
	}
	write, result := f.detachBatches(), make(chan error, 1)
	select {
	case <-f.writer.sending: // of an earlier statement
	default:
	}
	go func() {
		err := write(ctx)
		async.Notify(f.writer.sending)
		result <- err
	}()
	f.pendingWrite = result
	<-f.writer.sending
	return nil
}

// awaitPendingWrite waits for the batches of startWriting.
func (f *follower) awaitPendingWrite() error {
	if f.pendingWrite == nil {
		return nil
	}
	defer func() { f.pendingWrite = nil }()
	return <-f.pendingWrite
}

// detachBatches empties the batches. It returns the function that writes them and then records what was read as done.
func (f *follower) detachBatches() func(context.Context) error {
	batches, read, micros := f.batches, f.read.Clone(), f.lastCommitMicros
	f.batches, f.batchedRows = nil, 0
	return func(ctx context.Context) error {
		for _, b := range batches {
			if err := f.writeOrPostpone(ctx, b); err != nil {
				return err
			}
		}
		if len(batches) > 0 && !f.done.ContainsSet(read) { // part of a transaction would be written again after an error
			f.m.followerTask.recordSuccess()
		}
		f.m.mu.Lock()
		defer f.m.mu.Unlock()
		f.done = read
		if !f.segmentIsClosed && micros >= f.segment.LatestCommit && f.segment.isDoneAt(read) {
			f.m.oldestUnmarked = time.Time{}
		}
		return nil
	}
}
