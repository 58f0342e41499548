package verify

import (
	"cmp"
	"context"
	"hash/maphash"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rowid"
)

// readRows adds the selected rows to the ledger.
func (r *run) readRows(ctx context.Context) error {
	if err := r.tables.loadCounters(ctx); err != nil {
		return err
	}

	q := &r.request
	readsBoth := r.readsBinlog() && q.From != FromBinlog
	tracesID := q.ID != "" && q.IDColumn == "" // the binlog is then read only if no table has the row
	if readsBoth && !tracesID {
		r.ledger.unpaired = newSorter(r.TempDir)
	}
	return r.source.withEquals(r.source.eachRow)(ctx, r.rowAdder(ctx))
}

// finishRows does what needs all rows, and must precede the first record. scanned is when the last row was read.
func (r *run) finishRows(ctx context.Context, scanned time.Time) error {
	r.tables.setLandmarks(r.topics.list)
	return cmp.Or(
		r.ledger.pairRows(ctx, r.tables, &r.builder.past),
		r.source.checkReach(ctx),
		r.identifier.loadOrigins(ctx, scanned),
	)
}

// rowAdder returns the function that adds a row to the comparison.
func (r *run) rowAdder(ctx context.Context) func(*outboxread.Row) error {
	var d description
	var of *event.Table
	var number int32
	return func(row *outboxread.Row) error {
		r.Progress.Count()
		if err := r.builder.describe(ctx, row, &d); err != nil {
			return err
		}
		if row.Table != of {
			of, number = row.Table, r.tables.numberOf(r.Rows.TableOf(row))
		}

		e := &d.entry
		r.ledger.rows++
		e.seq = r.ledger.rows
		e.table = number
		e.rowKey = row.Serial
		if row.KeyAsID {
			named, _ := rowid.Of("", row.Table.Columns, row.Cells)
			r.tables.list[number].key, e.keyID = named.Key, named.IDs.String()
		}
		if s := r.tables.list[number].serials; s != nil {
			e.rowKey = s.add(row)
		}
		if row.FromBinlog {
			e.inserted, e.committed = e.seq, row.Micros/1000
			r.rejects.noteRejected(row, e)
		}
		e.state |= when(markedEarlier, r.markedBeforeLoss(row))
		if e.timing.has(doubtful) || e.millis == 0 {
			r.tables.list[number].undated = true
		}

		if err := r.address(ctx, row, &d.form); err != nil {
			return err
		}
		if r.topics.mayHaveLostTopic(row, &d.form) {
			r.addOtherTopics(row, &d)
		}
		if err := r.packForms(ctx, row, &d); err != nil {
			return err
		}

		if e.state.has(waiting) && !e.shape.has(ignored) {
			r.caveats.checkHalt(&d)
			if row.Micros > 0 && time.Since(time.UnixMicro(row.Micros)) > time.Minute {
				r.caveats.note(`rows have been pending for more than a minute; unless they are delayed on purpose, ` +
					`see "outbox-relay status"`)
			}
		}
		if r.request.Visit != nil && !row.FromBinlog {
			r.request.Visit(r.tables.list[number].name, string(row.ID), &d.rec)
		}
		r.source.noteNamed(&d)
		r.ledger.noteVersions(row, &d)
		if r.onRow != nil {
			if err := r.onRow(row, &d); err != nil {
				return err
			}
		}

		identity := e.content
		if len(row.ID) > 0 && !row.KeyAsID {
			identity = maphash.Bytes(seed, row.ID)
		}
		return r.ledger.addRow(ctx, e, combine(uint64(number), identity))
	}
}

// address completes a form with where its record should be, and has that part of Kafka read.
func (r *run) address(ctx context.Context, row *outboxread.Row, f *form) (err error) {
	e := &f.entry
	e.loose |= r.window.looseness(f)
	r.identifier.identifyRow(e, row.Position)
	if f.position != 0 {
		r.identifier.identifyByOwner(e, f.rec.Topic)
	}
	optional := e.shape.has(earlierRules) || e.history.has(skippedByHand) // ACLs may hide a misspelled topic
	if e.topic, err = r.topics.numberOf(ctx, f.rec.Topic, optional); err != nil {
		return err
	}
	e.shape |= when(oversized, f.skipping&e.due != 0 && r.exceedsLimit(&f.rec, r.topics.list[e.topic]))
	r.topics.noteCommit(e, row.Position)
	if !e.shape.has(ignored) {
		e.partition = r.Kafka.PartitionOf(&f.rec, r.topics.list[e.topic].Partitions)
	}
	if !e.shape.has(ignored) && !e.timing.has(outside) {
		r.ledger.oldest = min(r.ledger.oldest, e.millis)
	}
	if w := r.window; w != nil && e.shape.has(earlierRules) && !e.state.has(dropped) && e.millis > 0 {
		w.oldest = min(w.oldest, e.millis)
	}
	return nil
}

// packForms stores the other forms of a row in its entry.
func (r *run) packForms(ctx context.Context, row *outboxread.Row, d *description) error {
	d.packed = d.packed[:0]
	for i := range d.others {
		f := &d.others[i]
		f.due = d.due
		if err := r.address(ctx, row, f); err != nil {
			return err
		}
		if f.millis == d.millis {
			f.millis = 0 // the row's, which pairing may correct
		}
		d.packed = appendForm(d.packed, &f.entry)
		r.builder.past.varied = true
	}
	d.forms = d.packed
	return nil
}
