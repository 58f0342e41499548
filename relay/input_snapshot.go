package relay

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/value"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/snapshot"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
)

// snapshotInput reads the existing rows of the tables from a RowSource. Each batch is one tracker entry, which carries
// the cursor after the batch. The checkpoint's position does not move meanwhile, so the binlog is afterwards read from
// where the snapshot started.
type snapshotInput struct {
	RowSource

	pump         *pump
	saver        *saver
	marking      *marking     // nil without a marker
	successor    *binlogInput // takes over after the last batch
	positionTime time.Time    // when the last transaction of the position committed; zero if that is unknown
	started      time.Time    // of the snapshot, which may be older than the session
	wasReady     atomic.Bool  // the relay has reported that it is ready
}

func (s *session) openSnapshot(start checkpoint.Position, successor *binlogInput) (err error) {
	in := &snapshotInput{
		pump: s.pump, saver: s.saver, marking: s.marking, successor: successor, started: start.Snapshot.Started,
	}
	if micros := s.saved.place().Micros; micros != 0 {
		in.positionTime = time.UnixMicro(micros)
	}

	in.RowSource, err = s.opts.binlog().OpenSnapshot(start.Snapshot, start.Set, s.sink.Flush)
	if err == nil {
		s.snapshot = in
		s.progress.inSnapshot.Store(true)
	}
	return err
}

func (in *snapshotInput) run(ctxs inputContexts) (err error) {
	for err == nil && in.pump.progress.inSnapshot.Load() {
		err = in.nextBatch(ctxs.unpaused, ctxs.enqueue)
	}
	return ctxs.orPaused(err)
}

// nextBatch reads one batch and enqueues its rows.
func (in *snapshotInput) nextBatch(read, enqueue context.Context) error {
	p := in.pump
	if in.marking != nil {
		// If read ends during this wait, Next is called nevertheless, because that call disconnects.
		in.marking.beforeBatch(read)
	}
	batch, err := in.Next(read)
	if err != nil {
		in.addLossToDivergence(err)
		return p.retry.await(read, err)
	}
	p.retry.recovered()
	if err := p.waitRoom(read); err != nil {
		return err
	}

	// A batch can be resumed after any row, so after a halt its entry is closed with the rows before the halted row.
	halt := in.publishRows(enqueue, batch)
	haltedAfterRows := halt != nil && isHalt(halt) && p.from.rowsDone > 0
	if halt != nil && !haltedAfterRows {
		return halt
	}
	end := batch.Cursor(p.from.rowsDone)
	p.closeOrigin(end)
	if p.from.rowsDone == 0 { // an empty batch may have found where the tables end, and no record prompts a commit
		async.Notify(in.saver.requested)
	}
	if halt != nil || !batch.CaughtUp() {
		return halt
	}

	// That was the last batch, so hand over to the binlog input.
	p.held.SetSnapshotEnd(p.from.seq)
	in.awaitCommit(read)
	p.log.Info("snapshot ends; reading the binlog from where the snapshot started",
		"rows", end.Rows(), "tables", len(end.Done), "took", time.Since(end.Started).Round(time.Second))
	p.progress.inSnapshot.Store(false)
	in.successor.overlap = newOverlap(end, p.tracker.Position().Set, p.log, p.metrics.overlap)
	return in.Close()
}

// awaitCommit blocks, under exactly-once, until the end of the snapshot is stored or ctx ends. Until then a restart may
// take the snapshot again, and publish the rows since its start from both the table and the binlog.
func (in *snapshotInput) awaitCommit(ctx context.Context) {
	const pause = 10 * time.Millisecond
	for in.pump.committer != nil && ctx.Err() == nil && in.saver.history.last.Load().Snapshot.Reading() {
		async.Notify(in.saver.requested)
		_ = backoff.Sleep(ctx, pause)
	}
}

// addLossToDivergence changes an error which says that the server is missing transactions of the checkpoint, so that
// skipping the halt records a possible loss. The cause may be a failover, or a reset of the binlog that has destroyed
// unread rows. A snapshot compares only GTID sets, so it cannot tell which. The binlog reader cannot tell later either,
// because the skip removes Checkpoint.Last, by which the reader would recognize a reset.
func (in *snapshotInput) addLossToDivergence(err error) {
	if e, ok := errors.AsType[*binlog.SourceError](err); ok && e.Lost != nil && e.Unread == nil {
		e.Unread = &loss.Loss{
			Reason: loss.BinlogReset, From: in.positionTime,
			Detail: fmt.Sprintf("a snapshot continued on a server that lacks %s and may have been reset", e.Lost),
		}
	}
}

// publishRows opens a tracker entry for a batch, and enqueues its rows. The caller closes the entry.
func (in *snapshotInput) publishRows(ctx context.Context, batch RowBatch) error {
	p := in.pump
	now := time.Now().UnixMicro()
	p.from = origin{seq: p.tracker.BeginRows(now), batch: batch}
	if in.marking != nil {
		// The marker must learn of a row under the committer's lock. After publishRow, a commit may already include
		// the row.
		p.from.onEnqueued = in.marking.SnapshotRowEnqueued
	}

	for {
		ok, err := batch.NextRow(&p.row)
		if err != nil {
			return p.opts.classify(err)
		}
		if !ok {
			p.opts.Points.hit(PointStep)
			return nil
		}

		p.from.name = batch.Position()
		if in.marking != nil {
			in.marking.StageSnapshotRow(p.from.seq, p.from.name, &p.row)
		}
		if _, err := p.publishRow(ctx, now); err != nil {
			return err
		}
		p.from.rowsDone++
	}
}

// SnapshotRows adapts a snapshot.Reader to RowSource.
func SnapshotRows(reader *snapshot.Reader) RowSource { return &snapshotSource{reader: reader} }

type snapshotSource struct {
	reader *snapshot.Reader
	batch  snapshotBatch
}

func (s *snapshotSource) Next(ctx context.Context) (RowBatch, error) {
	step, err := s.reader.Next(ctx)
	if err != nil {
		return nil, err
	}
	b := &s.batch
	b.step = step
	b.keys = b.keys[:0]
	b.offsets = append(b.offsets[:0], 0)
	b.end = nil
	return b, nil
}

func (s *snapshotSource) Status() binlog.Status { return s.reader.Status().Connection }
func (s *snapshotSource) Close() error          { return s.reader.Close() }

// snapshotBatch adapts a snapshot.Step to RowBatch. It keeps the key of each row, since a Step has only the latest.
type snapshotBatch struct {
	step *snapshot.Step

	// mu guards the fields below, because a commit calls Cursor while the pump calls NextRow.
	mu      sync.Mutex
	keys    []byte
	offsets []int                // the key of row n, counted from 1, is keys[offsets[n-1]:offsets[n]]
	end     *checkpoint.Snapshot // progress after the whole step; nil before that
}

func (b *snapshotBatch) NextRow(row *binlog.Row) (bool, error) {
	ok, err := b.step.NextRow(row)
	b.mu.Lock()
	defer b.mu.Unlock()
	if ok {
		b.keys = append(b.keys, b.step.Key()...)
		b.offsets = append(b.offsets, len(b.keys))
	} else if err == nil {
		b.end = b.step.Progress()
	}
	return ok, err
}

func (b *snapshotBatch) Position() []byte { return b.step.Position() }
func (b *snapshotBatch) CaughtUp() bool   { return !b.end.Reading() }

func (b *snapshotBatch) Cursor(n int) *checkpoint.Snapshot {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.end != nil && n == len(b.offsets)-1:
		return b.end
	case n == 0:
		return b.step.Base()
	}
	return b.step.Base().At(b.keys[b.offsets[n-1]:b.offsets[n]], int64(n))
}

// describe returns how far reading has come. stored is the acknowledged progress. Safe for concurrent use.
func (in *snapshotInput) describe(stored *checkpoint.Snapshot) *status.Snapshot {
	s, ok := in.RowSource.(*snapshotSource)
	if !ok {
		return &status.Snapshot{TablesLeft: len(stored.Tables), Rows: stored.Rows(), Remaining: -1, StartedAt: stored.Started}
	}
	x := s.reader.Status()
	return &status.Snapshot{
		Table: x.Table, TablesLeft: x.Tables, Rows: x.Rows, Remaining: x.Remaining, Rate: x.Rate, StartedAt: x.Started,
		Examined: x.Examined, ToExamine: x.ToExamine, SearchSeconds: x.SearchLeft.Seconds(),
	}
}

// overlap counts the binlog rows that were committed during a snapshot, which may have published them too.
type overlap struct {
	log     *slog.Logger
	counter prometheus.Counter
	unread  *gtid.Set // transactions of the overlap that are still to be read
	tables  map[string]*checkpoint.SnapshotTable
	rows    int64
}

// newOverlap returns nil unless x has ended and position is not yet past its end.
func newOverlap(x *checkpoint.Snapshot, position *gtid.Set, log *slog.Logger, counter prometheus.Counter) *overlap {
	if x == nil || x.Ended == nil || position.ContainsSet(x.Ended) {
		return nil
	}
	tables := map[string]*checkpoint.SnapshotTable{}
	for i := range x.Done {
		tables[x.Done[i].Table] = &x.Done[i]
	}
	return &overlap{log: log, counter: counter, unread: gtid.Minus(x.Ended, position), tables: tables}
}

// countRow counts a binlog row if the snapshot may have published it. o may be nil.
func (o *overlap) countRow(id gtid.GTID, row *binlog.Row) {
	if o == nil || !o.unread.Contains(id) {
		return
	}
	t := o.tables[tableName(row.Table)]
	if t == nil || afterSnapshot(t, row) {
		return
	}
	o.rows++
	o.counter.Inc()
}

// advance removes the ranges that were read. It returns o, or nil once the overlap is over. o may be nil.
func (o *overlap) advance(ranges []gtid.Range) *overlap {
	if o == nil {
		return nil
	}

	gained := new(gtid.Set)
	for _, r := range ranges {
		gained.AddRange(r)
	}
	o.unread.Subtract(gained)
	if !o.unread.IsEmpty() {
		return o
	}

	if o.rows == 0 {
		o.log.Info("binlog caught up with the end of the snapshot")
		return nil
	}
	o.log.Info("binlog caught up with the end of the snapshot; some rows may have been published twice", "rows", o.rows)
	return nil
}

// afterSnapshot reports whether a row's key is above the last key that the snapshot read, so that the snapshot cannot
// have published the row. It compares only keys of one integer column, and returns false for any other key.
func afterSnapshot(t *checkpoint.SnapshotTable, row *binlog.Row) bool {
	var until []string
	if len(t.Key) != 1 || json.Unmarshal(t.Until, &until) != nil || len(until) != 1 {
		return false
	}

	for i := range row.Table.Columns {
		c := &row.Table.Columns[i]
		if c.Name != t.Key[0] || row.Cells[i].State != event.CellValue {
			continue
		}
		switch c.Type {
		case event.ColumnTiny, event.ColumnShort, event.ColumnInt24, event.ColumnLong, event.ColumnLongLong:
		default:
			return false
		}
		text, err := value.Append(nil, c, row.Cells[i].Raw)
		last, ok := new(big.Int).SetString(until[0], 10)
		key, ok2 := new(big.Int).SetString(string(text), 10)
		return err == nil && ok && ok2 && key.Cmp(last) > 0
	}
	return false
}
