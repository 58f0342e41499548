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
	"outbox-relay/relay/kafka"
	"outbox-relay/router"
)

// A bad row is corrected in its table, and a command publishes that version. Once the row is deleted, the joins know
// only its INSERT, which has other content and perhaps another topic. So such rows are settled after the joins: one is
// delivered if a later record with the replay header was read from its table, with its id.
//
// For example, row 7 has the topic "a b", and fix publishes it to "orders" with the position snapshot:shop.outbox:7.
// That record proves no content, so it permits no DELETE. It proves nothing if a second row 7 was read, or if another
// source may have one, unless this relay has stored that the row's dead letter is repaired.
//
// Under a permit, the relay publishes that version itself, with the position of the INSERT. No other row has that.

const (
	detailCorrected = "the row was corrected and then published by a command; only the values of its original INSERT " +
		"are known"
	detailCorrectionExpired = "the row was corrected and then published by a command, and that record may since have expired " +
		"from Kafka"
	detailCorrectionLost = "the row could not be published, and has been deleted; if a corrected version was published, " +
		"that record may be lost, so insert the corrected row again with a new id"
)

// deletedPoisonRow is a deleted row that a command may have published.
type deletedPoisonRow struct {
	entry // with the status and detail that the joins have found

	deadLetterIsRepaired bool // says its dead letter
}

// finishRow takes the status that a join has found for a row.
func (j *joiner) finishRow(e *entry, status Status, detail string) error {
	if status == Delivered || status == InFlight || status == Ignored || j.window != nil {
		return j.decideAndReport(e, status, detail)
	}

	if status == Missing && e.kind == kindTableRow && j.poisonRows.idsInFlight[rowHash(e.table, e.id)] {
		return j.decideAndReport(e, InFlight, detailAfterCheckpoint)
	}
	if l, explained := j.poisonRows.findDeadLetterByID(e, status); explained {
		e.setRecordLocation(&entry{at: l.at})
		status, detail = DeadLettered, deadLetterDetail(l.reason)
	}
	if !e.isOnlyInBinlog() || len(j.deletedPoisonRows) == maxPoisonRows {
		return j.decideAndReport(e, status, detail)
	}

	l, hasDeadLetter := j.poisonRows.deadLetters[j.tables.rowNameOf(e)]
	row := &deletedPoisonRow{deadLetterIsRepaired: l.state == deadletter.Repaired}
	leftOut := hasDeadLetter || e.routing.has(isPoison|isOversized) || e.history.has(wasSkippedByOperator)
	mayBeCorrected := leftOut || status == DeadLettered || status == Different
	findable := j.noOtherSourceHasID(row) || j.poisonRows.insertPositions[e.seq] != ""
	if !mayBeCorrected || !findable {
		return j.decideAndReport(e, status, detail)
	}

	row.copyFrom(e)
	row.status, row.detail = status, detail
	row.joined |= factIf(correctionWasPublished, row.deadLetterIsRepaired && l.reason != kafka.ReasonParked)
	j.deletedPoisonRows = append(j.deletedPoisonRows, row)
	return nil
}

// noOtherSourceHasID reports whether no other source can have published a record from a row's table, with its id.
func (j *joiner) noOtherSourceHasID(row *deletedPoisonRow) bool {
	return row.deadLetterIsRepaired || j.OtherSources == nil
}

// finishDeletedPoisonRows follows the joins.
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
		case j.correctionMayHaveExpired(&row.entry):
			found = statusResult{Expired, detailCorrectionExpired}
		default: // its INSERT must not be published in place of the correction
			found = statusResult{Unknown, detailCorrectionLost}
		}
		if err := j.decideAndReport(&row.entry, found.status, found.detail); err != nil {
			return err
		}
	}
	return j.ctx.Err()
}

// correctionTargets are bad rows, by what a record may show of them.
type correctionTargets struct {
	byName     map[rowName]*deletedPoisonRow // those whose ids no other row has
	byPosition map[string]*deletedPoisonRow
}

// newCorrectionTargets returns those that no earlier join has looked for.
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

// findCorrections reads the rules' topics once. A row that nothing shows to be corrected, and that raises no alarm, is
// not worth more than the topics of the other rows.
func (j *joiner) findCorrections(targets correctionTargets) error {
	rows := slices.AppendSeq(slices.Collect(maps.Values(targets.byName)), maps.Values(targets.byPosition))
	if len(rows) == 0 {
		return nil
	}

	since, searchAllTopics := j.began.UnixMilli(), j.selectsByID || j.request.ID != ""
	tables := map[string]bool{}
	for _, row := range rows {
		absenceIsExpected := row.status == DeadLettered || row.status == Skipped
		searchAllTopics = searchAllTopics || row.deadLetterIsRepaired || !absenceIsExpected
		since = min(since, cmp.Or(row.millis, since), row.commitMillis)
		tables[j.tables.rowNameOf(&row.entry).table] = true
		j.poisonRows.corrections[row.seq] = nil
	}

	s := topicSearch{since: time.UnixMilli(since).Add(-lookBackMargin), hint: "looking for the record of a corrected row"}
	s.skipsTopic = func(name string) bool {
		_, known := j.topics.index[name]
		return slices.Contains(j.DeadLetterTopics, name) || !cmp.Or(known, searchAllTopics)
	}

	var rec router.Record
	names := slices.Collect(maps.Keys(tables))
	return j.poisonRows.searchTopics(j.ctx, s, func(m *sarama.ConsumerMessage) {
		fillRecord(&rec, m)
		row := cmp.Or(findRowByPosition(&rec, targets.byPosition), findRowByTableAndID(&rec, targets.byName, names, j.IDHeaders))
		if row != nil && j.poisonRows.corrections[row.seq] == nil {
			j.poisonRows.corrections[row.seq] = &Location{m.Topic, m.Partition, m.Offset}
		}
	})
}

// findRowByPosition returns the row in whose place the relay has published a record, or nil.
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

func (r *deletedPoisonRow) isNewerThan(t time.Time) bool {
	return t.Add(clockSkewMargin).UnixMilli() < r.commitMillis
}

// findRowByTableAndID returns the row from whose table a command has published a record, or nil. tables are those of the rows.
func findRowByTableAndID(rec *router.Record, rows map[rowName]*deletedPoisonRow, tables, idHeaders []string) *deletedPoisonRow {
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
			if position != nil || row.deadLetterIsRepaired { // an id alone proves nothing
				return row
			}
		}
	}
	return nil
}

// correctionMayHaveExpired reports whether Kafka may have removed the record of a corrected row. Its topic is not known.
func (j *joiner) correctionMayHaveExpired(e *entry) bool {
	age := j.began.Sub(time.UnixMilli(e.commitMillis))
	isPastRetention := func(t *topic) bool { return t.Retention > 0 && age > t.Retention }

	own := j.topics.list[e.topic]
	if own.Partitions == 0 {
		return slices.ContainsFunc(j.topics.list, isPastRetention)
	}
	trimmedBySize := own.SizeLimit && slices.ContainsFunc(own.partitions, func(p partition) bool { return p.start > 0 })
	replaced := own.Compacted && !j.tables.isNearOpenLoss(e)
	return isPastRetention(own) || trimmedBySize || replaced
}
