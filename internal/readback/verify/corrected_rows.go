package verify

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/kafka/republish"
	"outbox-relay/internal/poison"
	"outbox-relay/router"
)

// An operator can correct a poison row in its table and have the corrected row published. Once the cleanup has deleted
// the row, only its original INSERT remains in the binlog. That INSERT has other content than the record, and perhaps
// another topic, so the row would look missing.
//
// finishRow sets such deleted rows aside. After the joins, finishDeletedPoisonRows searches for a later record that has
// the replay header and identifies the row, by position or by name. For example, row 7 has the invalid topic "a b".
// After the row is corrected, fix publishes it to "orders" with the position header snapshot:shop.outbox:7, which names
// the row. The record's content cannot be compared, so the record never allows a DELETE.

const (
	detailCorrected = "the row was corrected and then published by a command; only the values of its original INSERT " +
		"are known"
	detailCorrectionExpired = "the row was corrected and then published by a command, and that record may since " +
		"have expired from Kafka"
	detailCorrectionLost = "the row could not be published, and has been deleted; if a corrected version was published, " +
		"that record may be lost, so insert the corrected row again with a new id"
)

// deletedPoisonRow is a row that only the binlog has, and whose corrected version a command may have published.
type deletedPoisonRow struct {
	entry // has the status and detail that the joins have found

	deadLetterIsRepaired bool // the stored state of the row's dead letter shows that a command has published the row
}

// finishRow receives each row with the status that a join has found. It reports the row at once if the row is
// delivered, in flight or ignored. It does the same in the audit, which compares rows as they were inserted. Any other
// row may have been corrected, so finishRow tries these explanations in order:
//  1. The relay has not reached the row's INSERT yet. The row is in flight.
//  2. A pending or discarded dead letter has the row's id. The row is dead-lettered.
//  3. Only the row's INSERT was read, and a corrected version may be in Kafka. The row is set aside for
//     finishDeletedPoisonRows, even if step 2 has found a dead letter.
func (j *joiner) finishRow(e *entry, status Status, detail string) error {
	if status == Delivered || status == InFlight || status == Ignored || j.audit != nil {
		return j.decideAndReport(e, status, detail)
	}

	// A corrected row may share no hash with its INSERT or its dead letter, so the joins can miss both.
	if status == Missing && e.kind == kindTableRow && j.poisonRows.idsInFlight[rowHash(e.table, e.id)] {
		return j.decideAndReport(e, InFlight, detailAfterCheckpoint)
	}
	// findDeadLetterByID explains only a Missing, Skipped or Unknown row that is not newer than its dead letter. It
	// explains nothing in a strict request, whose purpose is to publish the corrected row.
	if deadLetter, explained := j.poisonRows.findDeadLetterByID(e, status); explained {
		e.setRecordLocation(&entry{at: deadLetter.at})
		status, detail = DeadLettered, deadLetterDetail(deadLetter.reason)
	}

	// A row that was read from its table has already been compared in its corrected version. The limit bounds the memory.
	if !e.isOnlyInBinlog() || len(j.deletedPoisonRows) == maxPoisonRows {
		return j.decideAndReport(e, status, detail)
	}

	deadLetter, hasDeadLetter := j.poisonRows.deadLetters[j.tables.rowNameOf(e)]
	row := &deletedPoisonRow{deadLetterIsRepaired: deadLetter.state == deadletter.Repaired}
	// mayBeCorrected means that there is a sign that the row was not published as inserted. findable means that a record
	// could identify the row, by its table and id or by the position of its INSERT. The search needs both.
	leftOut := hasDeadLetter || e.routing.has(isPoison|isOversized) || e.history.has(wasSkippedByOperator)
	mayBeCorrected := leftOut || status == DeadLettered || status == Different
	findable := j.noOtherSourceHasID(row) || j.poisonRows.insertPositions[e.seq] != ""
	if !mayBeCorrected || !findable {
		return j.decideAndReport(e, status, detail)
	}

	row.copyFrom(e)
	row.status, row.detail = status, detail
	// correctionWasPublished says more than deadLetterIsRepaired: the published version differs from the INSERT. That is
	// not true of a parked row, which was not poison itself and so was published without being corrected.
	row.joined |= factIf(correctionWasPublished, row.deadLetterIsRepaired && deadLetter.reason != poison.ReasonParked)
	j.deletedPoisonRows = append(j.deletedPoisonRows, row)
	return nil
}

// noOtherSourceHasID reports whether a record with the row's table and id can be taken as this source's. That is so if
// there is no other source, or if this relay's own dead letter for the row was repaired.
func (j *joiner) noOtherSourceHasID(row *deletedPoisonRow) bool {
	return row.deadLetterIsRepaired || j.OtherSources == nil
}

// finishDeletedPoisonRows searches Kafka for the corrected versions of the rows that finishRow has set aside, and
// reports those rows. It runs after the joins. A failed search only adds a note to the report, and the rows that it has
// not found by then are treated as having no record.
func (j *joiner) finishDeletedPoisonRows() error {
	if len(j.deletedPoisonRows) == 0 {
		return nil
	}

	targets, err := j.newCorrectionTargets()
	if err != nil {
		return err
	}
	if err := j.findCorrections(targets); err != nil {
		j.caveats.addNote("cannot look for the records of corrected rows: %v", err)
	}

	for _, row := range j.deletedPoisonRows {
		found := statusResult{row.status, row.detail}
		switch {
		case j.poisonRows.corrections[row.seq] != nil:
			found = statusResult{Delivered, detailCorrected}
		case !row.joined.has(correctionWasPublished), row.status == Compacted:
			// Nothing shows that a corrected version was published, or a newer record of the key has replaced it anyway. The
			// status from the joins stands.
		case j.correctionMayHaveExpired(&row.entry):
			found = statusResult{Expired, detailCorrectionExpired}
		default:
			// A corrected version was published, and its record is gone. The row is not called missing, because a repair would
			// then publish the uncorrected INSERT.
			found = statusResult{Unknown, detailCorrectionLost}
		}

		if err := j.decideAndReport(&row.entry, found.status, found.detail); err != nil {
			return err
		}
	}
	return j.ctx.Err()
}

// correctionTargets indexes the rows to search for by the two ways in which a record can identify them.
type correctionTargets struct {
	// byName has the rows by table and id, which identify the record of a command that has read the corrected row from its
	// table. A row is left out if a second row with its name was read, or if another source may have its id (see
	// noOtherSourceHasID).
	byName map[rowName]*deletedPoisonRow
	// byPosition has the rows by the position of their INSERT, which no other row has. With a permit, the relay publishes
	// the corrected row itself, and the record then has that position.
	byPosition map[string]*deletedPoisonRow
}

// newCorrectionTargets indexes the rows that were set aside. The joins can run several times in one comparison, so it
// omits the rows that were searched for before.
func (j *joiner) newCorrectionTargets() (correctionTargets, error) {
	targets := correctionTargets{map[rowName]*deletedPoisonRow{}, map[string]*deletedPoisonRow{}}
	for _, row := range j.deletedPoisonRows {
		if _, known := j.poisonRows.corrections[row.seq]; known {
			continue
		}
		if j.noOtherSourceHasID(row) {
			targets.byName[j.tables.rowNameOf(&row.entry)] = row
		}
		if position := j.poisonRows.insertPositions[row.seq]; position != "" {
			targets.byPosition[position] = row
		}
	}
	if len(targets.byName) == 0 {
		return targets, nil
	}

	// If a second row has the same table and id, a record with that id could belong to either row. So go through all rows
	// of the comparison, and drop each name that a row with another seq has too.
	return targets, j.store.entries.each(j.ctx, func(e *entry) error {
		if !e.isRow() {
			return nil
		}
		if name := j.tables.rowNameOf(e); targets.byName[name] != nil && targets.byName[name].seq != e.seq {
			delete(targets.byName, name)
		}
		return nil
	}, nil)
}

// findCorrections reads the topics that match the rules, and stores the first record of each target in
// poisonRows.corrections.
//
// A corrected row can be in any topic, but reading all topics is expensive. So the search normally reads only the
// topics that the comparison already uses. It reads all topics in these cases:
//   - The request names its rows, by a list of ids or by the one id of a trace.
//   - A target's dead letter is repaired, so a record should exist somewhere.
//   - A target is neither dead-lettered nor skipped, so nothing else explains why it has no record.
func (j *joiner) findCorrections(targets correctionTargets) error {
	rows := slices.AppendSeq(slices.Collect(maps.Values(targets.byName)), maps.Values(targets.byPosition))
	if len(rows) == 0 {
		return nil
	}

	// since becomes the earliest expected timestamp or commit time of any target, and is never later than j.began, the
	// start of the comparison.
	since, searchAllTopics := j.began.UnixMilli(), j.selectsByID || j.isTrace()
	tables := map[string]bool{}
	for _, row := range rows {
		absenceIsExpected := row.status == DeadLettered || row.status == Skipped
		searchAllTopics = searchAllTopics || row.deadLetterIsRepaired || !absenceIsExpected
		since = min(since, cmp.Or(row.kafkaMillis, since), row.commitMillis)
		tables[j.tables.rowNameOf(&row.entry).table] = true
		j.poisonRows.corrections[row.seq] = nil // remembers that the row was searched for
	}

	search := topicSearch{
		since: time.UnixMilli(since).Add(-lookBackMargin), hint: "looking for the record of a corrected row",
	}
	search.skipsTopic = func(name string) bool {
		_, known := j.topics.index[name]
		return slices.Contains(j.DeadLetterTopics, name) || !cmp.Or(known, searchAllTopics)
	}

	var rec router.Record
	names := slices.Collect(maps.Keys(tables))
	return j.poisonRows.searchTopics(j.ctx, search, func(m *sarama.ConsumerMessage) {
		fillRecord(&rec, m)
		row := cmp.Or(findRowByPosition(&rec, targets.byPosition),
			findRowByTableAndID(&rec, targets.byName, names, j.IDHeaders))
		if row != nil && j.poisonRows.corrections[row.seq] == nil {
			j.poisonRows.corrections[row.seq] = locateRecord(0, m).inTopic(m.Topic)
		}
	})
}

// findRowByPosition returns the row whose corrected version the relay has published as rec, or nil. Such a record has
// the replay header and the position of the row's INSERT.
func findRowByPosition(rec *router.Record, byPosition map[string]*deletedPoisonRow) *deletedPoisonRow {
	published, replayed := republish.TimeOf(rec)
	if !replayed {
		return nil
	}

	for _, h := range rec.Headers {
		if row := byPosition[string(h.Value)]; h.Key == router.PositionHeader && row != nil && !row.isNewerThan(published) {
			return row
		}
	}
	return nil
}

// isNewerThan reports whether the row was committed after t, even allowing for clock skew. A record that was published
// at t then belongs to an earlier row.
func (r *deletedPoisonRow) isNewerThan(t time.Time) bool {
	return t.Add(clockSkewMargin).UnixMilli() < r.commitMillis
}

// findRowByTableAndID returns the row that a command has read from its table and published as rec, or nil. tables lists
// the tables of the rows, and idHeaders the headers that may contain a row's id.
func findRowByTableAndID(
	rec *router.Record, rows map[rowName]*deletedPoisonRow, tables, idHeaders []string,
) *deletedPoisonRow {
	published, replayed := republish.TimeOf(rec)
	if !replayed {
		return nil
	}

	var ids []string
	for _, h := range rec.Headers {
		if slices.Contains(idHeaders, h.Key) {
			ids = append(ids, string(h.Value))
		}
	}

	// For a row that was read from its table, the position is a prefix, the table and the primary key, as in
	// snapshot:shop.outbox:7. The record can then belong only to that table, and the key is one more candidate for the id.
	position := transactionOf(rec)
	if position != nil {
		table, _ := splitTableAndKey(trimPositionPrefix(position))
		tables = []string{string(table)}
		ids = append(ids, strings.TrimPrefix(string(trimPositionPrefix(position)), string(table)+":"))
	}

	for _, table := range tables {
		for _, id := range ids {
			row := rows[newRowName(table, id)]
			if row == nil || row.isNewerThan(published) {
				continue
			}
			// Without a position, the id could be from any table, so the dead letter must confirm the repair.
			if position != nil || row.deadLetterIsRepaired {
				return row
			}
		}
	}
	return nil
}

// correctionMayHaveExpired reports whether retention or compaction may have removed the record of a corrected row. That
// record's topic is not known. The topic of the INSERT is assumed, or any topic of the comparison if the INSERT's topic
// does not exist.
func (j *joiner) correctionMayHaveExpired(e *entry) bool {
	age := j.began.Sub(time.UnixMilli(e.commitMillis))
	isPastRetention := func(t *topic) bool { return t.Retention > 0 && age > t.Retention }

	own := j.topics.list[e.topic]
	// A topic without partitions does not exist.
	if own.Partitions == 0 {
		return slices.ContainsFunc(j.topics.list, isPastRetention)
	}

	// retention.bytes may have removed the record if some partition no longer starts at offset 0. Compaction is not
	// accepted as the cause if an open possible loss may include the row, because the record may then be lost instead.
	trimmedBySize := own.SizeLimit && slices.ContainsFunc(own.partitions, func(p partition) bool { return p.start > 0 })
	replaced := own.Compacted && !j.tables.isNearOpenLoss(e)
	return isPastRetention(own) || trimmedBySize || replaced
}
