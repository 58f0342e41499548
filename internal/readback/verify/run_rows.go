package verify

import (
	"cmp"
	"context"
	"fmt"
	"hash/maphash"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rowid"
)

// This file is the first phase of a run. It turns each selected row into an entry: it builds the record that the row
// should have, hashes that record, and works out its topic and partition. The entries go to the run's store, where they
// are later matched with the entries of the records in Kafka.
//
// A row can be read twice: from its table, and as an INSERT from the binlog. Pairing (pair_inserts.go) merges those two
// entries after all rows have been read, so that the row counts once.

// readRows reads the selected rows, and adds them to the store.
func (r *run) readRows(ctx context.Context) error {
	if err := r.tables.loadCounters(ctx); err != nil {
		return err
	}

	// Pairing is needed if both the tables and the binlog are read. A trace by id without --since needs no pairing,
	// because it reads the binlog only if no table has the row.
	q := &r.request
	readsBoth := r.readsBinlog() && q.From != FromBinlog
	tracesID := r.isTrace() && q.IDColumn == "" && q.Since.IsZero()
	if readsBoth && !tracesID {
		r.store.unpaired = newSorter(r.TempDir)
	}

	// If the request lists rows by id, withEqualRows also adds the other rows that have an equal record. Records without
	// an id can only be counted, so one record could otherwise make a lost row look delivered.
	return r.source.withEqualRows(r.source.eachRow)(ctx, r.rowAdder(ctx))
}

// finishRows runs the steps that need all rows to have been read. It must be called before the first record is read.
// scanned is when the last row was read. Every step runs even if an earlier one fails, and the first error is returned.
func (r *run) finishRows(ctx context.Context, scanned time.Time) error {
	r.tables.setCutoffTimes(r.topics.list)
	return cmp.Or(
		r.store.pairRows(ctx, r.tables, &r.builder.ruleHistory),
		r.source.warnAboutUnreadRows(ctx),
		r.identifier.loadSourceGTIDs(ctx, scanned),
	)
}

// rowAdder returns a function that adds one row to the comparison. That function builds the row's expected records,
// completes the entry, and stores it. The entry must be complete, including its alternatives, before addRow is called.
// The function reuses its buffers, so it is not safe for concurrent use, and a callback must copy what it keeps.
func (r *run) rowAdder(ctx context.Context) func(*outboxread.Row) error {
	var set expectedSet // reused for each row
	var lastTable *event.Table
	var number int32 // the number that lastTable has in r.tables
	return func(row *outboxread.Row) error {
		r.Progress.Count()
		if err := r.builder.buildExpected(ctx, row, &set); err != nil {
			return err
		}
		if row.Table != lastTable {
			lastTable, number = row.Table, r.tables.numberOf(r.Rows.TableOf(row))
		}

		// Fill in what identifies and dates the row.
		e := &set.entry
		r.store.rowCount++
		e.seq = r.store.rowCount
		e.table = number
		e.rowSerial = row.Serial
		if row.KeyAsID { // the table has no id column, so findings name the row by its primary key
			named, _ := rowid.Of("", row.Table.Columns, row.Cells)
			r.tables.list[number].key, e.keyID = named.Key, named.IDs.String()
		}
		// The run may collect the table's AUTO_INCREMENT values, so that id gaps can reveal deleted rows.
		if s := r.tables.list[number].autoIncrement; s != nil {
			e.rowSerial = s.add(row)
		}

		if row.FromBinlog {
			e.insertSeq, e.commitMillis = e.seq, row.Micros/1000
			r.poisonRows.rememberInsertPosition(row, e)
		}
		// A row that was marked as published before the request's possible loss began is not part of that loss.
		e.state |= factIf(wasMarkedBeforeLoss, r.markedBeforeLoss(row))
		if e.timing.has(mayBeOutsideRange) || e.kafkaMillis == 0 {
			r.tables.list[number].hasUndatedRow = true
		}

		// Find out where the expected records should be. If a schema change has emptied the column that the topic comes from,
		// the record may be in any topic of the rule.
		if err := r.setDestination(ctx, row, &set.expectedRecord); err != nil {
			return err
		}
		if r.topics.topicColumnMayBeEmptied(row, &set.expectedRecord) {
			r.addTopicAlternatives(row, &set)
		}
		if err := r.packAlternatives(ctx, row, &set); err != nil {
			return err
		}

		// In poll mode, a pending row is in flight. Warn if the relay is going to halt at the row, or seems to be stuck.
		if e.state.has(awaitsPolling) && !e.routing.has(matchesNoRule) {
			r.caveats.warnIfRelayHalts(&set)
			waits, err := r.explainSchedule(ctx, row, e)
			if err != nil {
				return err
			}
			if !waits && row.Micros > 0 && time.Since(time.UnixMicro(row.Micros)) > time.Minute {
				r.caveats.addNote(`rows have been pending for more than a minute; unless they are delayed on purpose, ` +
					`see "outbox-relay status"`)
			}
		}

		// Visit is the caller's callback, and gets only rows from tables. onRow, below, is the callback of a trace or of the
		// audit, and gets every row.
		if r.request.Visit != nil && !row.FromBinlog {
			r.request.Visit(r.tables.list[number].name, string(row.ID), &set.rec)
		}
		// Remember what is needed later to find other rows with an equal record, and to tell whether the row has changed
		// since an INSERT that is in flight. Each call does nothing unless the request needs it.
		r.source.rememberSharedContent(&set)
		r.store.rememberEnvelopes(row, &set)
		if r.onRow != nil {
			if err := r.onRow(row, &set); err != nil {
				return err
			}
		}

		// A row and its INSERT are paired by their table and id. Without an id column, they are paired by their table and
		// content.
		pairBy := e.content
		if len(row.ID) > 0 && !row.KeyAsID {
			pairBy = maphash.Bytes(seed, row.ID)
		}
		return r.store.addRow(ctx, e, combineHashes(uint64(number), pairBy))
	}
}

// explainSchedule lets a trace say until when a pending row waits, and reports whether the row may not be due yet.
func (r *run) explainSchedule(ctx context.Context, row *outboxread.Row, e *entry) (waits bool, err error) {
	if !r.isTrace() || e.routing.has(isPoison) {
		return false, nil
	}
	s, err := r.Rows.ScheduleOf(ctx, row)
	due := s.Due.Format("2006-01-02 15:04:05 UTC")

	switch waits = s.Due.After(time.Now()); {
	case waits:
		e.detail = fmt.Sprintf("the row waits until %s, because its %s is %s", due, s.Column, s.Text)
	case s.MayStillWait:
		r.caveats.addNote(`the row was due at %s; if "outbox-relay status" reports another time zone, `+
			`the row waits until %s in that zone`, due, s.Text)
	}
	return waits || s.MayStillWait, err
}

// setDestination completes an expected record with its topic and partition, and with the hashes that tie a record to
// this row. It also makes sure that the comparison reads that topic, from a time early enough for the row. It is called
// for the primary record and for each alternative, and e is the entry of that one record.
func (r *run) setDestination(ctx context.Context, row *outboxread.Row, expected *expectedRecord) (err error) {
	e := &expected.entry
	// The audit may know further reasons why the record need not be identical. For a command, the call adds none.
	e.inexact |= r.audit.inexactFactsOf(expected)
	// A record has its owner in the position header, so it can be looked up by owner only if the rule writes that header.
	r.identifier.identifyRow(e, row.Position)
	if expected.positionHash != 0 {
		r.identifier.identifyByOwner(e, expected.rec.Topic)
	}

	// It is not an error if Kafka denies access to a topic that only earlier rules use. The same goes for the topic of a
	// skipped row, which may be a misspelled name that no ACL covers.
	optional := e.routing.has(usesEarlierRules) || e.history.has(wasSkippedByOperator)
	if e.topic, err = r.topics.numberOf(ctx, expected.rec.Topic, optional); err != nil {
		return err
	}

	// A record that is too large explains the row's absence only if the poison policy was skip in a rule period in which
	// the relay may have read the row.
	e.routing |= factIf(isOversized, expected.skipPolicyPeriods&e.expectedPeriods != 0 &&
		r.exceedsSizeLimit(&expected.rec, r.topics.list[e.topic]))
	r.topics.setGTID(e, row.Position)

	if !e.routing.has(matchesNoRule) {
		e.partition = r.Kafka.PartitionOf(&expected.rec, r.topics.list[e.topic].Partitions)
	}

	// Kafka is read from the time of the oldest row. A row does not count if the rules ignore it (matchesNoRule), or if it
	// is outside the range and was read only to see whether it is still pending. A row without a time lowers oldestMillis
	// to 0.
	if !e.routing.has(matchesNoRule) && !e.timing.has(timeIsOutsideRange) {
		r.store.oldestMillis = min(r.store.oldestMillis, e.kafkaMillis)
	}
	// The audit keeps a start time of its own. Earlier rules may have given the record an older timestamp than the current
	// rules would, so include that timestamp, unless the row is marked as failed or was skipped.
	if w := r.audit; w != nil && e.routing.has(usesEarlierRules) && !e.state.has(isFailedOrSkipped) && e.kafkaMillis > 0 {
		w.oldestMillis = min(w.oldestMillis, e.kafkaMillis)
	}
	return nil
}

// packAlternatives completes the alternative expected records of a row, and encodes them into the row's entry.
func (r *run) packAlternatives(ctx context.Context, row *outboxread.Row, set *expectedSet) error {
	set.packBuffer = set.packBuffer[:0]
	for i := range set.alternatives {
		expected := &set.alternatives[i]
		// The periods in which the relay may have read the row are the same for all of the row's records.
		expected.expectedPeriods = set.expectedPeriods
		if err := r.setDestination(ctx, row, expected); err != nil {
			return err
		}

		if expected.kafkaMillis == set.kafkaMillis {
			// 0 stands for the row's own time, so the alternative follows if pairing with the INSERT corrects that time.
			expected.kafkaMillis = 0
		}
		set.packBuffer = packAlternative(set.packBuffer, &expected.entry)
		r.builder.ruleHistory.hasAlternatives = true
	}

	set.packedAlternatives = set.packBuffer
	return nil
}
