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
	wasCorrected = "the row was corrected and then published by a command; only the values of its original INSERT " +
		"are known"
	expiredCorrection = "the row was corrected and then published by a command, and that record may since have expired " +
		"from Kafka"
	lostCorrection = "the row could not be published, and has been deleted; if a corrected version was published, " +
		"that record may be lost, so insert the corrected row again with a new id"
)

// badRow is a deleted row that a command may have published.
type badRow struct {
	entry // with the status and detail that the joins have found

	repaired bool // says its dead letter
}

// settle takes the status that a join has found for a row.
func (j *joiner) settle(e *entry, status Status, detail string) error {
	if status == Delivered || status == InFlight || status == Ignored || j.window != nil {
		return j.conclude(e, status, detail)
	}

	if status == Missing && e.kind == kindTableRow && j.rejects.ahead[rowHash(e.table, e.id)] {
		return j.conclude(e, InFlight, afterCheckpoint)
	}
	if l, excused := j.rejects.excusedByID(e, status); excused {
		e.foundAt(&entry{at: l.at})
		status, detail = DeadLettered, deadLetterDetail(l.reason)
	}
	if !e.isDeleted() || len(j.badRows) == maxBadRows {
		return j.conclude(e, status, detail)
	}

	l, hasLetter := j.rejects.letters[j.tables.nameOf(e)]
	row := &badRow{repaired: l.state == deadletter.Repaired}
	leftOut := hasLetter || e.shape.has(poison|oversized) || e.history.has(skippedByHand)
	mayBeCorrected := leftOut || status == DeadLettered || status == Different
	findable := j.isOnlyOwner(row) || j.rejects.rejected[e.seq] != ""
	if !mayBeCorrected || !findable {
		return j.conclude(e, status, detail)
	}

	row.copyFrom(e)
	row.status, row.detail = status, detail
	row.joined |= when(superseded, row.repaired && l.reason != kafka.ReasonParked)
	j.badRows = append(j.badRows, row)
	return nil
}

// isOnlyOwner reports whether no other source can have published a record from a row's table, with its id.
func (j *joiner) isOnlyOwner(row *badRow) bool { return row.repaired || j.OtherSources == nil }

// settleBadRows follows the joins.
func (j *joiner) settleBadRows() error {
	if len(j.badRows) == 0 {
		return nil
	}
	sought, err := j.unsoughtBadRows()
	if err != nil {
		return err
	}
	if err := j.findCorrections(sought); err != nil {
		j.caveats.note("cannot look for the records of corrected rows: %v", err)
	}

	for _, row := range j.badRows {
		found := result{row.status, row.detail}
		switch {
		case j.rejects.corrections[row.seq] != nil:
			found = result{Delivered, wasCorrected}
		case !row.joined.has(superseded), row.status == Compacted:
		case j.mayHaveExpired(&row.entry):
			found = result{Expired, expiredCorrection}
		default: // its INSERT must not be published in place of the correction
			found = result{Unknown, lostCorrection}
		}
		if err := j.conclude(&row.entry, found.status, found.detail); err != nil {
			return err
		}
	}
	return j.ctx.Err()
}

// soughtRows are bad rows, by what a record may show of them.
type soughtRows struct {
	byName     map[rowName]*badRow // those whose ids no other row has
	byPosition map[string]*badRow
}

// unsoughtBadRows returns those that no earlier join has looked for.
func (j *joiner) unsoughtBadRows() (soughtRows, error) {
	sought := soughtRows{map[rowName]*badRow{}, map[string]*badRow{}}
	for _, row := range j.badRows {
		if _, known := j.rejects.corrections[row.seq]; known {
			continue
		}
		if j.isOnlyOwner(row) {
			sought.byName[j.tables.nameOf(&row.entry)] = row
		}
		if position := j.rejects.rejected[row.seq]; position != "" {
			sought.byPosition[position] = row
		}
	}
	if len(sought.byName) == 0 {
		return sought, nil
	}

	return sought, j.ledger.entries.each(j.ctx, func(e *entry) error {
		if !e.isRow() {
			return nil
		}
		if name := j.tables.nameOf(e); sought.byName[name] != nil && sought.byName[name].seq != e.seq {
			delete(sought.byName, name)
		}
		return nil
	}, nil)
}

// findCorrections reads the rules' topics once. A row that nothing shows to be corrected, and that raises no alarm, is
// not worth more than the topics of the other rows.
func (j *joiner) findCorrections(sought soughtRows) error {
	rows := slices.AppendSeq(slices.Collect(maps.Values(sought.byName)), maps.Values(sought.byPosition))
	if len(rows) == 0 {
		return nil
	}

	since, everywhere := j.began.UnixMilli(), j.named || j.request.ID != ""
	tables := map[string]bool{}
	for _, row := range rows {
		quiet := row.status == DeadLettered || row.status == Skipped
		everywhere = everywhere || row.repaired || !quiet
		since = min(since, cmp.Or(row.millis, since), row.committed)
		tables[j.tables.nameOf(&row.entry).table] = true
		j.rejects.corrections[row.seq] = nil
	}

	s := topicSearch{since: time.UnixMilli(since).Add(-lookBack), hint: "looking for the record of a corrected row"}
	s.skips = func(name string) bool {
		_, known := j.topics.index[name]
		return slices.Contains(j.DeadLetterTopics, name) || !cmp.Or(known, everywhere)
	}

	var rec router.Record
	names := slices.Collect(maps.Keys(tables))
	return j.rejects.searchTopics(j.ctx, s, func(m *sarama.ConsumerMessage) {
		fillRecord(&rec, m)
		row := cmp.Or(replacedBy(&rec, sought.byPosition), correctedBy(&rec, sought.byName, names, j.IDHeaders))
		if row != nil && j.rejects.corrections[row.seq] == nil {
			j.rejects.corrections[row.seq] = &Location{m.Topic, m.Partition, m.Offset}
		}
	})
}

// replacedBy returns the row in whose place the relay has published a record, or nil.
func replacedBy(rec *router.Record, byPosition map[string]*badRow) *badRow {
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

func (r *badRow) isNewerThan(t time.Time) bool { return t.Add(haltMargin).UnixMilli() < r.committed }

// correctedBy returns the row from whose table a command has published a record, or nil. tables are those of the rows.
func correctedBy(rec *router.Record, rows map[rowName]*badRow, tables, idHeaders []string) *badRow {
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
		table, _ := splitKey(keyIn(position))
		tables = []string{string(table)}
		ids = append(ids, strings.TrimPrefix(string(keyIn(position)), string(table)+":"))
	}

	for _, table := range tables {
		for _, id := range ids {
			row := rows[nameOf(table, id)]
			if row == nil || row.isNewerThan(published) {
				continue
			}
			if position != nil || row.repaired { // an id alone proves nothing
				return row
			}
		}
	}
	return nil
}

// mayHaveExpired reports whether Kafka may have removed the record of a corrected row. Its topic is not known.
func (j *joiner) mayHaveExpired(e *entry) bool {
	age := j.began.Sub(time.UnixMilli(e.committed))
	outlived := func(t *topic) bool { return t.Retention > 0 && age > t.Retention }

	own := j.topics.list[e.topic]
	if own.Partitions == 0 {
		return slices.ContainsFunc(j.topics.list, outlived)
	}
	cut := own.SizeLimit && slices.ContainsFunc(own.partitions, func(p partition) bool { return p.start > 0 })
	replaced := own.Compacted && !j.tables.nearLoss(e)
	return outlived(own) || cut || replaced
}
