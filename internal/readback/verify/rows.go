package verify

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"math"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

type table struct {
	name       string
	parsed     router.TableName
	read       bool // with SELECT
	inSnapshot bool // the relay has not finished reading it
	// commitOrder is set if rows take their place and time from the binlog, where deleted rows have theirs.
	commitOrder  bool
	ruleSetsTime bool  // the timestamps of its records are not the relay's
	undated      bool  // it has a row whose time is unknown or in doubt
	backdated    bool  // see outboxread.Dating
	due          int64 // in milliseconds, the time before which a leftover was written
	// lastBefore is the seq of the last row known to be older than a time in milliseconds; see setLandmarks.
	lastBefore map[int64]int64
	serials    *serials // nil unless Report.Gaps needs them
}

// tableOf returns the number of a table.
func (r *run) tableOf(name binlog.TableName) int32 {
	text := router.TableName(name).String()
	if i, known := r.tables.index[text]; known {
		return i
	}
	return r.tables.add(text, &table{name: text, parsed: router.TableName(name)})
}

// eachTableRow visits the selected rows of the tables.
func (r *run) eachTableRow(ctx context.Context, how outboxread.Scan, visit func(*outboxread.Row) error) (err error) {
	q := &r.request
	how.NoTimeColumn = q.From != FromTable || r.named || len(r.losses) > 0
	how.Backdated, how.AnyZone = len(r.losses) > 0, r.scopesLoss()
	how.Partition = q.Partition
	how.Unpublished = r.polled != nil && r.readsBinlog() // only its table shows that a row of the binlog still waits
	for i := range r.Rows.Tables {
		t := &r.Rows.Tables[i]
		if !q.Covers(t.Name) || q.From == FromBinlog {
			continue
		}
		if err := r.inspectPartition(ctx, t); err != nil {
			return err
		}
		r.Progress.Begin("reading table " + t.Name.String())
		how.Bounds = r.floors[t.Name].Bounds()
		dating, err := r.Rows.ReadTable(ctx, t, r.tableRange(), how, visit)
		if r.named && errors.Is(err, outboxread.ErrNoKey) && (r.readsBinlog() || q.Named == nil) {
			continue
		}
		if err != nil {
			return err
		}
		known := r.tables.list[r.tableOf(t.Name)]
		known.read = true
		known.ruleSetsTime = t.Timestamp != ""
		known.backdated = dating.Backdated
		known.commitOrder = t.Policy.Deletes() || q.From == FromBoth || q.ID != ""
		if !r.named || q.Named != nil { // otherwise it was only searched for equal rows
			r.addTable(known.name, dating, r.floors[t.Name])
		}
		r.checkDeletes(t)
	}
	return nil
}

// eachBinlogRow visits the selected INSERTs, as far as the binlog has them.
func (r *run) eachBinlogRow(ctx context.Context, visit func(*outboxread.Row) error) (err error) {
	r.Progress.Begin("reading rows from the binlog")
	r.Rows.Unread = func(l loss.Loss) {
		if until := r.request.Until; !r.unreadable && (until.IsZero() || l.From.Before(until)) {
			r.binlogUnreadable(l.Detail)
		}
	}
	defer func() { r.Rows.Unread = nil }()
	s, read := r.request.Selection, r.Rows.ReadBinlog
	if r.readsOnce {
		read = r.Rows.ReadBinlogOnce
	}

	if r.binlogBegin, err = r.Rows.BinlogBegin(ctx); err == nil {
		r.binlogFrom = r.binlogBegin
		if s.Since.After(r.binlogFrom) {
			r.binlogFrom = s.Since
		}
		err = read(ctx, s, visit)
	}
	if errors.Is(err, outboxread.ErrPurged) {
		r.binlogTooShort()
		s.Since = time.Time{}
		err = read(ctx, s, visit)
	}
	if halt, ok := errors.AsType[*binlog.SourceError](err); ok {
		r.binlogUnreadable(outboxread.Cause(halt))
		return nil
	}
	return err
}

// rowAdder returns the function that adds a row to the comparison.
func (r *run) rowAdder(ctx context.Context) func(*outboxread.Row) error {
	var d description
	var of *event.Table
	var number int32
	return func(row *outboxread.Row) error {
		r.Progress.Count()
		if err := r.describe(ctx, row, &d); err != nil {
			return err
		}
		if row.Table != of {
			of, number = row.Table, r.tableOf(r.Rows.TableOf(row))
		}
		e := &d.entry
		r.rows++
		e.seq = r.rows
		e.table = number
		e.rowKey = row.Serial
		if s := r.tables.list[number].serials; s != nil {
			e.rowKey = s.add(row)
		}
		if row.FromBinlog {
			e.inserted, e.committed = e.seq, row.Micros/1000
			r.noteRejected(row, e)
		}
		e.state |= when(markedEarlier, r.markedBeforeLoss(row))
		if e.timing.has(doubtful) || e.millis == 0 {
			r.tables.list[number].undated = true
		}
		if err := r.address(ctx, row, &d.form); err != nil {
			return err
		}
		if r.mayHaveLostTopic(row, &d.form) {
			r.addOtherTopics(row, &d)
		}
		if err := r.packForms(ctx, row, &d); err != nil {
			return err
		}
		if e.state.has(waiting) && !e.shape.has(ignored) {
			r.checkHalt(&d)
			if row.Micros > 0 && time.Since(time.UnixMicro(row.Micros)) > time.Minute {
				r.note(`rows have been pending for more than a minute; unless they are delayed, see "outbox-relay status"`)
			}
		}
		if r.request.Visit != nil && !row.FromBinlog {
			r.request.Visit(r.tables.list[number].name, string(row.ID), &d.rec)
		}
		r.noteNamed(&d)
		r.noteVersions(row, &d)
		if r.onRow != nil {
			if err := r.onRow(row, &d); err != nil {
				return err
			}
		}
		identity := e.content
		if len(row.ID) > 0 && !row.KeyAsID {
			identity = maphash.Bytes(seed, row.ID)
		}
		return r.addRow(ctx, e, combine(uint64(number), identity))
	}
}

// address completes a form with where its record should be, and has that part of Kafka read.
func (r *run) address(ctx context.Context, row *outboxread.Row, f *form) (err error) {
	e := &f.entry
	e.loose |= r.window.looseness(f)
	r.identifyRow(e, row.Position)
	if f.position != 0 {
		r.identifyByOwner(e, f.rec.Topic)
	}
	if e.topic, err = r.topicOf(ctx, f.rec.Topic, e.shape.has(earlierRules)); err != nil {
		return err
	}
	e.shape |= when(oversized, f.skipping&e.due != 0 && r.exceedsLimit(&f.rec, r.topics.list[e.topic]))
	r.noteCommit(e, row.Position)
	if !e.shape.has(ignored) {
		e.partition = r.Kafka.PartitionOf(&f.rec, r.topics.list[e.topic].Partitions)
	}
	if !e.shape.has(ignored) && !e.timing.has(outside) {
		r.oldest = min(r.oldest, e.millis)
	}
	if w := r.window; w != nil && e.shape.has(earlierRules) && !e.state.has(dropped) && e.millis > 0 {
		w.oldest = min(w.oldest, e.millis)
	}
	return nil
}

// eachRow visits the selected rows of the tables, and then those of the binlog.
func (r *run) eachRow(ctx context.Context, visit func(*outboxread.Row) error) error {
	if r.leftovers != nil {
		return r.eachLeftover(ctx, visit)
	}
	if r.mayNarrowTables() {
		r.Progress.Begin("finding the first id of the range in the binlog")
		r.floors = r.Rows.FindFloors(ctx, r.request.Selection)
	}

	err := r.eachTableRow(ctx, outboxread.Scan{}, visit)
	if err != nil || !r.readsBinlog() || r.request.ID != "" && !r.tracesDeleted() {
		return err
	}
	return r.eachBinlogRow(ctx, visit)
}

// checkHalt notes the first row in flight that the relay cannot pass.
func (r *run) checkHalt(d *description) {
	if !r.halts && d.shape.has(poison) && !d.shape.has(earlierRules) && r.HaltsOnPoison(int(d.rec.Rule)) {
		r.halts = true
		r.unproved(`the relay halts at %s id %s, a %s; it and the rows after it wait for you, see "outbox-relay status"`,
			d.rec.Table, d.id, d.detail)
	}
}

// description is a row's forms, with buffers for the next row.
type description struct {
	form

	others []form
	packed []byte
}

// form is a row's record and entry under one version of the rules.
type form struct {
	entry
	rec, stable router.Record
	position    uint64                // hash of the position header
	matched     bool                  // by a rule
	skipping    rulehistory.PeriodSet // in which its rule skips poison rows
	masked      outboxread.Row
	rules       *outboxread.Reader // that has built it
}

// setRow sets what no rule changes.
func (f *form) setRow(row *outboxread.Row) {
	f.kind = kindTableRow
	f.id = row.ID
	f.written = row.Micros / 1000
	f.columns = int32(len(row.Cells))
	if row.FromBinlog {
		f.kind = kindBinlogRow
		if len(f.id) == 0 {
			f.id = fmt.Appendf(nil, "%s#%d", row.Position, row.Number)
		}
	}
}

// build fills d with the form that some rules give a row.
func (r *run) build(
	ctx context.Context, rules *outboxread.Reader, skipsPoison func(rule int) bool, row *outboxread.Row, d *form,
) error {
	d.rules = rules
	outcome, err := rules.Route(row, row.Micros, &d.rec)
	var loose looseFacts
	leftOut := outcome == router.Ignored && row.State == outboxread.Foreign // marking did not give it that status
	if outcome != 0 && !leftOut && rules.ReadsMutable(row) {
		loose = r.looseParts(row, d)
		if loose.has(looseRoute) && outcome != router.Routed {
			// The rule may have matched before the row was marked: look for the record that it would have made.
			d.rec, d.stable, outcome, err = d.stable, d.rec, router.Routed, nil
		}
	}
	framed := outcome == router.Routed && d.rec.Subject != ""
	if framed {
		if err = rules.Encode(ctx, &d.rec); err != nil {
			loose |= looseValue // it may have fitted an earlier schema
		}
	}
	bad, isPoison := errors.AsType[*router.Poison](err)
	if err != nil && !isPoison {
		return err
	}
	d.entry = r.hasher.entryOf(&d.rec)
	if r.normalizes {
		d.normalized = hashOfNumbers(d.rec.Value)
	}
	d.position, d.origin = d.origin, combine(maphash.String(seed, d.rec.Table), maphash.Bytes(seed, d.rec.ID))
	d.setRow(row)
	d.millis = d.rec.TimestampMillis
	d.matched = outcome == router.Routed || outcome == router.Rejected
	d.skipping = 0
	if r.window == nil && d.matched && skipsPoison(int(d.rec.Rule)) { // the relay reports its skips to the audit
		d.skipping = math.MaxUint64
	}
	if !framed {
		d.schema = 0
	}
	if isPoison {
		d.detail = fmt.Sprintf("poison row (%s): %s", bad.Reason, bad.Detail)
	} else if r.request.Debezium {
		d.detail = outline(&d.rec)
	}

	d.loose = loose
	d.shape |= when(poison, isPoison) | when(ignored, outcome == router.Ignored) | when(emptyKey, len(d.rec.Key) == 0)
	d.timing = timingOf(row)
	d.state = r.stateOf(row) | when(dropped, isPoison && skipsPoison(int(d.rec.Rule)))
	return nil
}

func timingOf(row *outboxread.Row) timeFacts {
	return when(ordered, row.Ordered) | when(assumedZone, row.AssumedZone) |
		when(undated, row.Doubt == outboxread.Undated) | when(otherZone, row.Doubt == outboxread.OtherZone) |
		when(backdated, row.Doubt == outboxread.Backdated) | when(outside, row.Doubt == outboxread.Outside)
}

func (r *run) stateOf(row *outboxread.Row) stateFacts {
	pending := !row.FromBinlog && row.State == outboxread.Unmarked

	return when(unmarked, pending) | when(waiting, pending && r.polls() && r.noProgress == "") |
		when(dropped, row.State == outboxread.Failed) | when(foreignStatus, row.State == outboxread.Foreign) |
		when(markable, r.request.Marks && !row.FromBinlog && r.needsMark(row)) | when(calledSent, row.CalledSent)
}

// looseParts finds the parts of d.rec that depend on columns which marking changes, by routing the row without them.
func (r *run) looseParts(row *outboxread.Row, d *form) looseFacts {
	d.masked.Cells = append(d.masked.Cells[:0], row.Cells...)
	cells := d.masked.Cells
	for _, i := range row.Mutable {
		cells[i] = event.Cell{State: event.CellAbsent}
	}
	d.masked = *row
	d.masked.Cells = cells
	_, err := d.rules.Route(&d.masked, row.Micros, &d.stable)
	bad, ok := errors.AsType[*router.Poison](err)
	if !ok || bad.Reason != router.ReasonMissingColumn {
		return 0
	}
	// Polling accepts a condition on the status only if marking cannot change its result.
	lasting := r.polls() && row.StatusColumn != "" && bad.Column == row.StatusColumn
	routing := strings.HasPrefix(bad.Field, "when") && !lasting || d.stable.Topic != d.rec.Topic ||
		!bytes.Equal(d.stable.Key, d.rec.Key)
	value := d.stable.Value == nil || d.rec.Value != nil && !bytes.Equal(d.stable.Value, d.rec.Value)
	return looseHeaders | when(looseRoute, routing) | when(looseValue, value)
}

// loadCheckpoint returns nil if there is none to read, or no need for it.
func (r *run) loadCheckpoint(ctx context.Context) *checkpoint.Checkpoint {
	if r.Rows.Binlog == nil || r.request.Debezium || r.rows == 0 && (!r.readsBinlog() || r.request.ID != "") {
		return nil
	}
	if r.polled != nil {
		return r.polled
	}
	c, err := r.Checkpoint(ctx)
	if err == nil && c.Polling {
		err = errors.New("it is now that of poll mode; run this again")
	}
	if errors.Is(err, checkpoint.ErrNotFound) {
		r.noProgress = "the relay has no checkpoint yet"
		r.note("the relay has not run yet, or its checkpoint is elsewhere, so rows in flight cannot be told from "+
			"missing ones: %v", err)
		return nil
	}
	if err != nil {
		r.noProgress = "the relay's checkpoint cannot be read"
		r.note("cannot read the relay's checkpoint, which tells rows in flight from missing ones: %v", err)
		return nil
	}
	r.checkRulesKept(rulehistory.Decode(c.RuleHistory))
	for _, t := range r.tables.list {
		same := func(s checkpoint.SnapshotTable) bool { return strings.EqualFold(s.Table, t.name) }
		t.inSnapshot = c.Snapshot.Reading() && slices.ContainsFunc(c.Snapshot.Tables, same)
	}
	if !c.Paused.IsZero() {
		r.note(`the relay is paused; rows stay in flight until "outbox-relay resume"`)
	}
	return c
}

// addInFlight adds the rows that the relay has yet to pass. scanned is when the last row was read.
func (r *run) addInFlight(ctx context.Context, c *checkpoint.Checkpoint, scanned time.Time) error {
	if c == nil {
		return nil
	}
	r.Progress.Begin("reading the binlog after the relay's checkpoint")
	if err := backoff.Sleep(ctx, outboxread.CommitDelay-time.Since(scanned)); err != nil {
		return err
	}
	r.Rows.Unread = func(l loss.Loss) {
		if !r.halts {
			r.halts = true
			r.unproved(`the relay has yet to reach rows that it cannot read: %s; see "outbox-relay status"`, l.Detail)
		}
	}
	defer func() { r.Rows.Unread = nil }()
	var d description
	oldest := scanned.UnixMicro()
	s := outboxread.Selection{Table: r.request.Table, ID: r.request.ID, IDColumn: r.request.IDColumn}
	err := r.Rows.ReadAfter(ctx, c, s, func(row *outboxread.Row) error {
		r.Progress.Count()
		r.noteHalted(row)
		r.noteAhead(row)
		if err := r.describe(ctx, row, &d); err != nil || d.shape.has(ignored) {
			return err
		}
		oldest = min(oldest, row.Micros)
		skipped := func(s checkpoint.Skip) bool {
			return s.Position == string(row.Position) || s.Position == fmt.Sprintf("%s#%d", row.Position, row.Number)
		}
		if d.shape.has(poison) && !slices.ContainsFunc(c.Skips, skipped) {
			r.checkHalt(&d)
		}
		if !r.mayBeInFlight(row, &d.form) {
			return nil
		}
		d.kind = kindInFlight
		d.origin = d.position
		d.id = nil
		return r.add(ctx, &d.entry)
	})
	if lag := scanned.Sub(time.UnixMicro(oldest)); lag > time.Minute {
		r.note(`the relay's checkpoint is at least %v behind; see "outbox-relay status"`, lag.Round(time.Second))
	}
	if halt, ok := errors.AsType[*binlog.SourceError](err); ok {
		r.noProgress = "the relay halts before it gets further (" + string(halt.Reason) + ")"
		err = nil
		r.unproved(`the relay cannot read the binlog after its checkpoint: %s; "outbox-relay status" shows the way out`,
			halt.Detail)
	}
	return err
}
