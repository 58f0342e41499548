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
		r.store.unpaired = newSorter(r.TempDir)
	}
	return r.source.withEqualRows(r.source.eachRow)(ctx, r.rowAdder(ctx))
}

// finishRows does what needs all rows, and must precede the first record. scanned is when the last row was read.
func (r *run) finishRows(ctx context.Context, scanned time.Time) error {
	r.tables.setCutoffTimes(r.topics.list)
	return cmp.Or(
		r.store.pairRows(ctx, r.tables, &r.builder.ruleHistory),
		r.source.warnAboutUnreadRows(ctx),
		r.identifier.loadSourceGTIDs(ctx, scanned),
	)
}

// rowAdder returns the function that adds a row to the comparison.
func (r *run) rowAdder(ctx context.Context) func(*outboxread.Row) error {
	var d expectedSet
	var lastTable *event.Table
	var number int32
	return func(row *outboxread.Row) error {
		r.Progress.Count()
		if err := r.builder.buildExpected(ctx, row, &d); err != nil {
			return err
		}
		if row.Table != lastTable {
			lastTable, number = row.Table, r.tables.numberOf(r.Rows.TableOf(row))
		}

		e := &d.entry
		r.store.rowCount++
		e.seq = r.store.rowCount
		e.table = number
		e.rowSerial = row.Serial
		if row.KeyAsID {
			named, _ := rowid.Of("", row.Table.Columns, row.Cells)
			r.tables.list[number].key, e.keyID = named.Key, named.IDs.String()
		}
		if s := r.tables.list[number].autoIncrement; s != nil {
			e.rowSerial = s.add(row)
		}
		if row.FromBinlog {
			e.insertSeq, e.commitMillis = e.seq, row.Micros/1000
			r.poisonRows.rememberInsertPosition(row, e)
		}
		e.state |= factIf(wasMarkedBeforeLoss, r.markedBeforeLoss(row))
		if e.timing.has(mayBeOutsideRange) || e.millis == 0 {
			r.tables.list[number].hasUndatedRow = true
		}

		if err := r.setDestination(ctx, row, &d.expectedRecord); err != nil {
			return err
		}
		if r.topics.topicColumnMayBeEmptied(row, &d.expectedRecord) {
			r.addTopicAlternatives(row, &d)
		}
		if err := r.packAlternatives(ctx, row, &d); err != nil {
			return err
		}

		if e.state.has(awaitsPolling) && !e.routing.has(matchesNoRule) {
			r.caveats.warnIfRelayHalts(&d)
			if row.Micros > 0 && time.Since(time.UnixMicro(row.Micros)) > time.Minute {
				r.caveats.addNote(`rows have been pending for more than a minute; unless they are delayed on purpose, ` +
					`see "outbox-relay status"`)
			}
		}
		if r.request.Visit != nil && !row.FromBinlog {
			r.request.Visit(r.tables.list[number].name, string(row.ID), &d.rec)
		}
		r.source.rememberSharedContent(&d)
		r.store.rememberEnvelopes(row, &d)
		if r.onRow != nil {
			if err := r.onRow(row, &d); err != nil {
				return err
			}
		}

		identity := e.content
		if len(row.ID) > 0 && !row.KeyAsID {
			identity = maphash.Bytes(seed, row.ID)
		}
		return r.store.addRow(ctx, e, combineHashes(uint64(number), identity))
	}
}

// setDestination completes a form with where its record should be, and has that part of Kafka read.
func (r *run) setDestination(ctx context.Context, row *outboxread.Row, f *expectedRecord) (err error) {
	e := &f.entry
	e.inexact |= r.window.inexactFactsOf(f)
	r.identifier.identifyRow(e, row.Position)
	if f.positionHash != 0 {
		r.identifier.identifyByOwner(e, f.rec.Topic)
	}
	optional := e.routing.has(usesEarlierRules) || e.history.has(wasSkippedByOperator) // ACLs may hide a misspelled topic
	if e.topic, err = r.topics.numberOf(ctx, f.rec.Topic, optional); err != nil {
		return err
	}
	e.routing |= factIf(isOversized, f.skipPolicyPeriods&e.expectedPeriods != 0 && r.exceedsSizeLimit(&f.rec, r.topics.list[e.topic]))
	r.topics.setGTID(e, row.Position)
	if !e.routing.has(matchesNoRule) {
		e.partition = r.Kafka.PartitionOf(&f.rec, r.topics.list[e.topic].Partitions)
	}
	if !e.routing.has(matchesNoRule) && !e.timing.has(timeIsOutsideRange) {
		r.store.oldestMillis = min(r.store.oldestMillis, e.millis)
	}
	if w := r.window; w != nil && e.routing.has(usesEarlierRules) && !e.state.has(isFailedOrSkipped) && e.millis > 0 {
		w.oldestMillis = min(w.oldestMillis, e.millis)
	}
	return nil
}

// packAlternatives stores the other forms of a row in its entry.
func (r *run) packAlternatives(ctx context.Context, row *outboxread.Row, d *expectedSet) error {
	d.packBuffer = d.packBuffer[:0]
	for i := range d.alternatives {
		f := &d.alternatives[i]
		f.expectedPeriods = d.expectedPeriods
		if err := r.setDestination(ctx, row, f); err != nil {
			return err
		}
		if f.millis == d.millis {
			f.millis = 0 // the row's, which pairing may correct
		}
		d.packBuffer = packAlternative(d.packBuffer, &f.entry)
		r.builder.ruleHistory.hasAlternatives = true
	}
	d.packedAlternatives = d.packBuffer
	return nil
}
