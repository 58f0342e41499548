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
	// readerPatience is how long the reader may reconnect by itself before that counts as a failure.
	readerPatience = 3 * time.Second
	// maxBatchAge is how long rows wait for the other rows of the stored checkpoint.
	maxBatchAge = time.Second
	// maxBatchedRows bounds the rows in the batches of all tables. Each table costs two round trips and a commit, so a
	// follower that is behind on 100 tables catches up with 250 rows in a statement.
	maxBatchedRows = 50 * batchRows
)

// cursor is the part of a follower that the Marker sees, under its lock.
type cursor struct {
	span   *span
	reader *binlog.Reader
	done   *gtid.Set // read, with nothing left to write; replaced, never changed
	cancel func()
}

// follower reads one span of the binlog and writes the outcomes of its rows. One goroutine uses it.
type follower struct {
	*cursor

	m       *Marker
	closed  bool // the span does not grow
	writer  *writer
	router  *router.Router // only tells ignored rows from the others
	tables  map[*event.Table]*followedTable
	evident Classifier // nil before the first unlisted failure

	released   cleanup.Rows // the facts of the last transaction that did not have to wait
	releasedAt time.Time    // when that was last decided

	// What span.Passed and span.Waiting were at the start.
	passed   *gtid.Set
	unpassed []binlog.TableName

	read    *gtid.Set // done, plus the transactions whose rows are in batches
	micros  int64     // commit time of the last transaction with rows
	batches []*batch
	rows    int       // in batches
	began   time.Time // when the first of them was added
	// writing receives the result of the batches that are being written while the next ones are read. Until then they
	// own the writer.
	writing chan error

	id  identifier
	row binlog.Row
	rec router.Record
}

type followedTable struct {
	binding *router.Binding // nil if the columns do not fit the rules
	key     []string
	columns []summedColumn
	printed *event.Table // the columns as the server that is written to prints them
}

// advance moves the follower's progress into the ledger, as far as the relay's position. mu must be held.
func (m *Marker) advance(position *gtid.Set) {
	c := m.cursor
	if c == nil {
		return
	}
	if c.span != m.ledger.open() {
		position = c.span.Published
	}
	done, waiting := m.finished()
	marked := passedBy(position, done)
	if !c.span.Marked.ContainsSet(marked) {
		marked.AddSet(c.span.Marked)
		columns, err := c.reader.Columns(marked)
		if err != nil {
			return
		}
		c.span.advance(marked, columns)
		m.ledger.Emptied.dropPassed(m.ledger.Spans[0].Marked)
		m.dirty = true
	}
	if (c.span.Passed != nil || waiting != nil) && c.span.pass(passedBy(position, c.done), waiting) {
		m.dirty = true
	}
}

// restartFollower discards what was read ahead of the checkpoint, since the server may have lost it. mu must be held.
func (m *Marker) restartFollower() {
	if m.cursor != nil {
		m.advance(m.ledger.open().Published)
		m.cursor.cancel()
		m.cursor, m.file = nil, ""
	}
	for _, t := range m.waiting {
		t.dropRows()
	}
	async.Notify(m.wakeFollower)
}

// follow works on the oldest span. It returns nil if it should be called again at once.
func (m *Marker) follow(ctx context.Context) error {
	err := m.followOldest(ctx, false)
	if halt, ok := errors.AsType[*binlog.SourceError](err); ok && halt.Reason == binlog.ReasonPurged {
		m.mu.Lock()
		// The halt's own text is about rows that were never published.
		m.abandon(reasonPurged, "detail", "the binlog of published rows was purged before they were marked or deleted")
		m.mu.Unlock()
		return m.followOldest(ctx, true)
	}
	return err
}

func (m *Marker) followOldest(ctx context.Context, skipGap bool) error {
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
	connected, stop := while(ctx, func() bool {
		if s := f.reader.Status(); !s.Connected && s.LastError != nil && time.Since(s.FailingSince) > readerPatience {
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
	_, waiting := m.finished()
	m.restartFollower()
	if f.span.skipAnonymous(err, m.ledger.open().Published) {
		m.abandon(reasonPurged, "detail", "the server no longer sends the binlog from before gtid_mode=ON")
		m.dirty = true
		return nil
	}
	if err == nil && waiting != nil {
		f.span.Passed, f.span.Waiting = f.span.Published, waiting
		m.dirty = true
	} else if err == nil {
		m.ledger.Spans = slices.DeleteFunc(m.ledger.Spans, func(s *span) bool { return s == f.span })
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
	for _, t := range m.waiting {
		t.from = nil
		t.dropRows()
	}
	s := m.nextSpan()
	rules, err := outbox.SelectingRouter(s.Selectors)
	if err != nil {
		return nil, err
	}
	o := binlog.Options{
		Login: *m.login, Addresses: []string{m.login.Address}, Start: s.Marked, Columns: s.Columns, Servers: m.servers,
		CatchUps: m.o.CatchUps, RenamedTo: m.o.nameNow,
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
	m.cursor = &cursor{span: s, reader: reader, done: s.Marked, cancel: cancel}
	w := m.following.writer(cleanup.Stored)
	w.primary = w.primary.ForRowsOf(*m.login)
	return &follower{
		cursor: m.cursor, m: m, closed: s != m.ledger.open(), writer: w, router: rules,
		tables: map[*event.Table]*followedTable{}, read: s.Marked.Clone(), passed: s.Passed, unpassed: s.Waiting,
	}, nil
}

// run returns nil at the end of a closed span.
func (f *follower) run(ctx context.Context) error {
	defer func() { _ = f.written() }() // only after another error
	for {
		tx, err := f.reader.Next(ctx)
		if err != nil {
			return f.stopped(ctx, err)
		}
		if tx.HasRows {
			if err := f.transaction(ctx, tx); err != nil {
				return err
			}
		}
		for _, r := range tx.Ranges {
			f.read.AddRange(r)
		}
		f.m.mu.Lock()
		reached := f.span.doneAt(f.read)
		f.m.mu.Unlock()
		nothingToWrite := f.rows == 0 && f.writing == nil
		// tx.CaughtUp is no reason to write: under TLS it is set while more transactions wait in the socket.
		if reached || nothingToWrite || time.Since(f.began) > maxBatchAge {
			if err := f.flush(ctx); err != nil {
				return err
			}
		}
		if reached {
			f.m.following.succeeded()
			if f.closed && (tx.CaughtUp || !slices.ContainsFunc(f.span.Begun, f.unread)) {
				return nil
			}
		}
	}
}

func (f *follower) unread(b checkpoint.Begun) bool {
	id, err := gtid.Parse(b.GTID)
	return err == nil && !f.read.Contains(id)
}

// stopped handles an error of the reader. A closed span may end at a transaction that the operator has skipped.
func (f *follower) stopped(ctx context.Context, err error) error {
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

// published reports whether the stored checkpoint has passed the transaction, or some of its rows in a closed span.
func (f *follower) published(id gtid.GTID, commitMicros int64) bool {
	f.m.mu.Lock()
	defer f.m.mu.Unlock()
	s := f.span
	reusesGTID := commitMicros > s.Latest
	if s.Published.Contains(id) {
		return s.Excluded.Contains(id) || !reusesGTID
	}
	return begunRows(s.Begun, id) > 0 && !reusesGTID
}

// awaitPublished is like published, but waits if the span can still grow.
func (f *follower) awaitPublished(ctx context.Context, tx *binlog.Transaction) (bool, error) {
	for !f.published(tx.GTID, tx.CommitMicros) {
		f.passRowless(tx)
		if err := f.flush(ctx); err != nil || f.closed {
			return false, err
		}
		f.m.following.succeeded()
		if err := async.Wait(ctx, f.m.wakeFollower); err != nil {
			return false, err
		}
	}
	return ctx.Err() == nil, ctx.Err()
}

// passRowless counts as read the transactions without rows that came with tx, if the checkpoint ends among them.
func (f *follower) passRowless(tx *binlog.Transaction) {
	step := &gtid.Set{}
	for _, r := range tx.Ranges {
		step.AddRange(r)
	}
	f.m.mu.Lock()
	defer f.m.mu.Unlock()
	if !f.span.Published.Contains(tx.GTID) {
		f.read.AddSet(gtid.Intersect(step, f.span.Published))
	}
}

func (f *follower) transaction(ctx context.Context, tx *binlog.Transaction) error {
	if published, err := f.awaitPublished(ctx, tx); !published {
		return err
	}
	if err := f.awaitRelease(ctx, tx); err != nil {
		return err
	}
	if err := f.spread(ctx, time.UnixMicro(tx.CommitMicros)); err != nil {
		return err
	}

	f.micros = tx.CommitMicros
	if f.rows == 0 {
		f.m.mu.Lock()
		f.m.oldest = time.UnixMicro(f.micros)
		f.m.mu.Unlock()
	}
	again := f.passed != nil && f.passed.Contains(tx.GTID)
	for {
		if ok, err := tx.NextRow(&f.row); !ok {
			return err
		}
		if again && !slices.Contains(f.unpassed, nameOf(f.row.Table)) {
			continue
		}
		failure, due, err := f.outcome(tx)
		if err == nil && due {
			err = f.add(ctx, failure)
		}
		if err != nil {
			return err
		}
	}
}

// outcome is span.outcome for the current row, including the failures that are not listed.
func (f *follower) outcome(tx *binlog.Transaction) (failure string, due bool, err error) {
	f.m.mu.Lock()
	failure, due = f.span.outcome(tx.GTID, f.row.Number)
	due = due && !f.m.ledger.Emptied.removed(tx.GTID, &f.row)
	unlisted := due && failure == "" && f.span.Unlisted.has(tx.GTID)
	if unlisted && f.evident == nil {
		f.evident = f.m.o.Evident(f.span.Unlisted.Skips)
	}
	f.m.mu.Unlock()
	if unlisted {
		failure, err = f.evident(tx, &f.row)
	}
	return failure, due, err
}

// add puts the current row into a batch, unless its table has no action, or no rule matches it.
func (f *follower) add(ctx context.Context, failure string) error {
	t, err := f.table(ctx, f.row.Table)
	if t == nil || failure == "" && !f.matches(t) {
		return err
	}
	i := slices.IndexFunc(f.batches, func(b *batch) bool { return b.source == f.row.Table })
	if i < 0 {
		i, f.batches = len(f.batches), append(f.batches, f.newBatch(f.row.Table, t.key))
		f.batches[i].Columns = t.columns
	}
	if f.rows == 0 {
		f.began = time.Now()
	}
	b := f.batches[i]
	b.released = f.released
	printed := f.row
	printed.Table = t.printed
	r := f.id.identify(&printed, b.Key)
	r.Failure = failure
	b.Rows, b.bytes = append(b.Rows, r), b.bytes+f.row.Size
	f.rows++
	if b.full() || f.rows >= maxBatchedRows {
		return f.startWriting(ctx)
	}
	return nil
}

func (f *follower) newBatch(source *event.Table, key []string) *batch {
	return &batch{Table: nameOf(source), Key: key, source: source, committed: time.UnixMicro(f.micros)}
}

func (f *follower) matches(t *followedTable) bool {
	if t.binding == nil {
		return false
	}
	outcome, _ := f.router.Route(t.binding, f.row.Cells, router.Meta{}, 0, &f.rec)
	return outcome == router.Routed
}

// table returns nil for a table without an action, and for one that waits and has yet to be described.
func (f *follower) table(ctx context.Context, source *event.Table) (*followedTable, error) {
	t, known := f.tables[source]
	if known {
		return t, nil
	}
	name := nameOf(source)
	if policy := f.m.o.policyOf(name, source.FoldCase); policy.Action != outbox.None {
		if err := f.written(); err != nil {
			return nil, err
		}
		if f.leaveWaiting(f.newBatch(source, nil), nil) {
			return nil, nil
		}
		all := newBatch(source, nil)
		if !f.closed { // the rules of an earlier span may have read other columns
			f.m.o.compareRecordOnly(all)
		}
		t = &followedTable{key: all.Key, columns: all.Columns, printed: source}
		t.binding, _ = f.m.o.bind(f.router, source) // the relay has halted at such rows, and they were skipped
		delete(f.writer.tables, name)               // its columns have changed
		_, err := f.writer.withTable(ctx, name, func(now *Table) error {
			t.key, t.printed = now.KeyNames(), printedBy(now, source)
			return nil
		})
		if f.writer.isTableError(ctx, err) {
			f.leaveWaiting(f.newBatch(source, nil), err)
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
	}
	if len(f.tables) == maxTables {
		clear(f.tables)
	}
	f.tables[source] = t
	return t, nil
}

// flush writes the batches. All that was read is then done.
func (f *follower) flush(ctx context.Context) error {
	if err := f.written(); err != nil {
		return err
	}
	return f.take()(ctx)
}

// startWriting is like flush, but waits only until the server has its first statement. The relay may have one
// processor, on which reading the next rows would otherwise delay that statement instead of overlapping with it.
func (f *follower) startWriting(ctx context.Context) error {
	if err := f.written(); err != nil {
		return err
	}
	write, result := f.take(), make(chan error, 1)
	select {
	case <-f.writer.sending: // of an earlier statement
	default:
	}
	go func() {
		err := write(ctx)
		async.Notify(f.writer.sending)
		result <- err
	}()
	f.writing = result
	<-f.writer.sending
	return nil
}

// written waits for the batches of startWriting.
func (f *follower) written() error {
	if f.writing == nil {
		return nil
	}
	defer func() { f.writing = nil }()
	return <-f.writing
}

// take empties the batches. It returns the function that writes them and then records what was read as done.
func (f *follower) take() func(context.Context) error {
	batches, read, micros := f.batches, f.read.Clone(), f.micros
	f.batches, f.rows = nil, 0
	return func(ctx context.Context) error {
		for _, b := range batches {
			if err := f.write(ctx, b); err != nil {
				return err
			}
		}
		if len(batches) > 0 && !f.done.ContainsSet(read) { // part of a transaction would be written again after an error
			f.m.following.succeeded()
		}
		f.m.mu.Lock()
		defer f.m.mu.Unlock()
		f.done = read
		if !f.closed && micros >= f.span.Latest && f.span.doneAt(read) {
			f.m.oldest = time.Time{}
		}
		return nil
	}
}
