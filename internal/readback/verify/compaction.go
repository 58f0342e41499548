package verify

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/kafkaread"
)

// In a compacted topic, Kafka removes a record once its key has a newer record. That has two consequences. A row
// without a record need not be lost, and a repair that publishes an old row would overwrite the key's current value.
//
// Earlier joins (join.go) have found a row to be Missing if it has no record, or Different if its record has other
// content. For a compacted topic, they pass these rows and the topic's records to addByKey. joinByKey then decides the
// status of each row, and whether a repair may publish the row. Before the joins, readReplacements makes sure that the
// newer records have been read.
//
// For example, rows 5, 8 and 9 have the key "A", and Kafka has only the record of row 8. Row 9 is Missing, and can be
// repaired. Row 5 is Compacted if the partition has an offset gap, which is an offset whose record is gone. Without an
// offset gap, compaction has removed nothing, so row 5 is Missing too, but must not be repaired.

// maxZoneDifference is the greatest difference between two time zones.
const maxZoneDifference = 26 * time.Hour

// replacementRounds limits how often readReplacements reads on, because compaction may never pause.
const replacementRounds = 3

// readReplacements reads the records that were appended to compacted topics while those topics were being read.
// Compaction may meanwhile have removed all of a key's earlier records in favor of an appended record, and the key
// would then seem to have no record at all. The same can happen during this shorter read, so the read is repeated while
// it finds new offset gaps.
func (r *recordReader) readReplacements(ctx context.Context, topics []*topic) (err error) {
	for range replacementRounds {
		topics = slices.DeleteFunc(slices.Clone(topics), func(t *topic) bool {
			return !t.Compacted || !slices.ContainsFunc(t.partitions, partition.mayHaveUnreadReplacements)
		})
		if len(topics) == 0 {
			return nil
		}

		// If a topic has the same number of empty offsets after the read, the added offsets had no gap, and the topic is
		// done.
		endsOf, emptyBefore := r.Cluster.OffsetsOfAll(ctx, partitionCounts(topics), sarama.OffsetNewest), map[*topic]int64{}
		topics, err = r.topics.eachAllowed(topics, func(t *topic) error {
			ends, err := endsOf(t.name)
			emptyBefore[t] = t.countEmptyOffsets()
			t.extendEnds(ends)
			return err
		})
		if err != nil {
			return err
		}

		added := func(p partition) kafkaread.Range { return kafkaread.Range{From: p.previousEnd, End: p.end} }
		if err := r.readRanges(ctx, topics, added); err != nil {
			return err
		}

		topics = slices.DeleteFunc(topics, func(t *topic) bool { return t.countEmptyOffsets() == emptyBefore[t] })
	}
	return nil
}

// mayHaveUnreadReplacements reports whether compaction may have removed records in favor of records after p.end, and
// reading on is possible. It is not if the audit has chosen an earlier end, or if an open transaction blocks the read.
func (p partition) mayHaveUnreadReplacements() bool {
	return p.hasOffsetGap() && !p.endedEarly && !p.hasHiddenRecords
}

// extendEnds moves the end of each partition that may have unread replacements to its current end offset in ends. For
// every partition, the offsets from previousEnd to end are then those that remain to be read.
func (t *topic) extendEnds(ends []int64) {
	for n := range t.partitions {
		p := &t.partitions[n]
		p.previousEnd = p.end
		if n < len(ends) && p.mayHaveUnreadReplacements() {
			p.end = max(p.end, ends[n])
		}
	}
}

// countEmptyOffsets counts the offsets before the partitions' ends at which nothing was read.
func (t *topic) countEmptyOffsets() (offsets int64) {
	for _, p := range t.partitions {
		offsets += p.end - p.windowStart - p.occupiedOffsets()
	}
	return offsets
}

// addByKey adds an entry to the join by key. Within a key, the records sort first, then the tombstones, then the rows.
func (j *joiner) addByKey(e *entry) error {
	return j.byKey.add(j.ctx, e.key, uint64(e.kind)<<56|uint64(e.seq), e)
}

// rowSourceFacts returns where a row was read: matchesBinlogRow or matchesTableRow. For a record, it returns the value
// of the row that the record matches, or 0 if the record matches no row.
func (e *entry) rowSourceFacts() provenanceFacts {
	return e.provenance&(matchesBinlogRow|matchesTableRow) |
		factIf(matchesBinlogRow, e.kind == kindBinlogRow) | factIf(matchesTableRow, e.kind == kindTableRow)
}

// compareAge returns a positive number if a was written after b, a negative number if a was written before b, and 0 if
// the order is not known. Each entry is a row or a record. Callers treat 0 as "either may be newer", which prevents a
// repair.
//
// A record that matches a row has taken on that row's seq, and normally its time (see matchByContent). The function
// goes by the first of these that applies: the order of reading, the GTIDs, and then the times and ids. Only a's flag
// isInInsertOrder is consulted, so a should be a row.
func (j *joiner) compareAge(a, b *entry) int {
	// Two rows from the binlog, or from one table that is read in insertion order, were read in the order of their age.
	readInOneSequence := a.rowSourceFacts() == b.rowSourceFacts() &&
		(a.table == b.table || a.rowSourceFacts() == matchesBinlogRow)
	if a.timing.has(isInInsertOrder) && readInOneSequence {
		// The exception is two rows of a table that have the same time, if there is no numeric id to order them.
		if a.rowSourceFacts() == matchesTableRow && a.numericID == 0 && a.kafkaMillis != 0 && a.kafkaMillis == b.kafkaMillis {
			return 0 // a table that is read in order of time breaks ties by its key, which may be random
		}
		return cmp.Compare(a.seq, b.seq)
	}

	byTime, byID := compareTimes(a, b), cmp.Compare(a.numericID, b.numericID)
	switch byCommit := cmp.Compare(a.gtidNumber, b.gtidNumber); {
	case a.gtidServer == b.gtidServer && byCommit != 0 && byTime*byCommit >= 0:
		// The entries are from different transactions of one server, and their times do not contradict the order of the
		// GTIDs. That commit order is more reliable than the ids, which MySQL allocates before the commit.
		return byCommit
	case a.numericID == 0 || b.numericID == 0 || !a.timing.has(isInInsertOrder):
		// An id is not a number, or nothing shows that the ids increase with each INSERT.
		return byTime
	case byTime*byID < 0:
		// The times contradict the ids, for example because a time column is in another zone.
		return 0
	case j.SharedIDs:
		// The ids may come from different tables or sources, so they cannot be compared.
		return byTime
	}
	return cmp.Or(byTime, byID)
}

// compareTimes compares the times of two entries. It returns 0 if a time is unknown, or if rounding could explain the
// difference.
func compareTimes(a, b *entry) int {
	if a.kafkaMillis == 0 || b.kafkaMillis == 0 {
		return 0
	}

	// A column without fractions may have been rounded either way.
	if gap := a.kafkaMillis - b.kafkaMillis; max(gap, -gap) < 1000 &&
		(a.kafkaMillis%1000 == 0 || b.kafkaMillis%1000 == 0) {
		return 0
	}
	return cmp.Compare(a.kafkaMillis, b.kafkaMillis)
}

// keyGroup is the state of the join for one key of a compacted topic. The embedded matchPool has the key's records.
type keyGroup struct {
	matchPool

	// tombstone is the key's newest row that has a null value and no record.
	tombstone *entry
	// newest is the newest row so far that needs a repair. A repair may publish only this row of the key.
	newest *entry
	// lastRecords has the key's last record in each partition. There are several if adding partitions to the topic has
	// moved the key.
	lastRecords []entry
}

func (g *keyGroup) addRecord(e *entry) {
	g.add(e)

	i := slices.IndexFunc(g.lastRecords, func(last entry) bool { return last.at.partition == e.at.partition })
	if i < 0 {
		g.lastRecords = append(g.lastRecords, *e)
	} else if e.at.offset >= g.lastRecords[i].at.offset {
		g.lastRecords[i] = *e
	}
}

// findNewerRecord returns a record that may have replaced the record of the missing row e, or nil. The record must be
// newer than the row, and its partition must have an offset gap. That partition need not be the one to which the key is
// assigned today.
func (j *joiner) findNewerRecord(g *keyGroup, e *entry) *entry {
	partitions := j.topics.list[e.topic].partitions
	for i := range g.lastRecords {
		last := &g.lastRecords[i]
		if last.at.topic == e.topic && partitions[last.at.partition].hasOffsetGap() && j.compareAge(e, last) < 0 {
			return last
		}
	}
	return nil
}

// joinByKey classifies the missing and different rows of compacted topics, one key at a time.
//
// A row with a null value and no record arrives twice: first as an entry of kindTombstone, and later as a row. The
// order from addByKey ensures that g has all records and tombstones of a key before the key's first row is classified.
func (j *joiner) joinByKey() error {
	var g keyGroup
	return j.byKey.each(j.ctx, func(e *entry) error {
		switch {
		case e.isRow():
			return j.matchByKey(&g, e)
		case e.kind == kindRecord:
			g.addRecord(e)
		case g.tombstone == nil || j.compareAge(e, g.tombstone) > 0:
			// The entry is a tombstone.
			g.tombstone = new(*e)
		}
		return nil
	}, func() (err error) {
		// All rows of the key have been seen, so the newest row can be finished.
		if e := g.newest; e != nil {
			err = j.finishRow(e, e.status, e.detail)
		}
		g = keyGroup{lastRecords: g.lastRecords[:0]}
		return err
	})
}

// matchByKey classifies one missing or different row, given the records of its key in g. Each row must be passed to
// finishRow exactly once, which reports the row, and may still find another explanation such as a dead letter. The
// key's newest row so far waits in g.newest, because a newer row may follow, and joinByKey finishes that row.
//
// The first case that applies decides. Cases 1 to 4 rule out a repair, so only the remaining rows compete in case 5:
//  1. The row is Missing, and its key has a newer record in a partition with an offset gap. The row is Compacted.
//  2. The row is Different, and its key may have a newer value, perhaps in an open transaction. It stays Different.
//  3. The row is Missing, and its key's record may be newer. The row stays Missing if there is no offset gap, and is
//     Unknown otherwise.
//  4. The row is Missing, its key has no record, and a tombstone may have removed the key. The row is Compacted if that
//     tombstone is known, and is Unknown otherwise.
//  5. The row is newer than the key's record, or that record is its own, or the key has none. The row keeps its status,
//     and only the newest such row may be repaired.
//
// In the example at the top of the file, row 5 takes case 1 with an offset gap and case 3 without. Row 9 takes case 5.
func (j *joiner) matchByKey(g *keyGroup, e *entry) error {
	if newer := j.findNewerRecord(g, e); newer != nil && e.status == Missing {
		e.setRecordLocation(newer)
		return j.finishRow(e, Compacted, "the row's key has a newer record")
	}

	t := j.topics.list[e.topic]
	// age is positive if the row is newer than the key's last record, negative if it is older, and 0 if that is unknown.
	// It stays positive if the key has no record, or if the last record is the row's own. Records in several partitions
	// have no common order.
	//
	// The first two branches of the switch take every Different row with age <= 0, so the others see only Missing rows.
	age := 1
	if len(g.lastRecords) > 1 {
		age = 0
	} else if g.recordCount > 0 && !(e.joined.has(hasRecordLocation) && e.at == g.last.at) {
		age = j.compareAge(e, &g.last)
	}

	switch {
	case e.status == Different && (age <= 0 || g.recordCount > 0 && e.at != g.last.at):
		// The key's last record may be newer than the row, or is not the row's own record (e.at is that record's location). A
		// repair would overwrite the value of that last record.
		e.routing |= mustNotBeRepaired
		return j.finishRow(e, Different, e.detail+"; the row's key now has a different value")
	case e.status == Different && t.mayHideRecord(e):
		e.routing |= mustNotBeRepaired
		return j.finishRow(e, Different, e.detail+"; an open Kafka transaction may hide a newer value for the row's key")
	case age <= 0 && t.hasNoOffsetGap(e):
		// The key's record may be newer, but compaction has removed nothing, so the row was never published.
		e.routing |= mustNotBeRepaired
		return j.finishRow(e, Missing, e.detail+"; --repair skips this row, because its key may have a newer value")
	case age <= 0:
		// The key's record may be newer and the partition has an offset gap, so the row may be compacted away or lost.
		e.setRecordLocation(&g.last)
		return j.finishRow(e, Unknown, "the topic is compacted, and the row's key has a record that may be newer")
	case g.recordCount == 0 && e.status == Missing && t.mayHaveLostKey(e, time.Now()):
		// The key has no record at all. Kafka also removes a tombstone after a while, so the key may have been deleted. That
		// explains the absence if the row is itself the key's newest tombstone (the same seq), or is older than that one.
		if g.tombstone != nil && (g.tombstone.seq == e.seq || j.compareAge(g.tombstone, e) > 0) {
			return j.finishRow(e, Compacted, "a tombstone has removed the row's key")
		}
		return j.finishRow(e, Unknown, "the topic is compacted, and a tombstone may have removed the row's key")
	}

	// Case 5. A row that only seems newer because of an assumed time zone still competes, but must not be repaired.
	if e.status == Missing && g.recordCount > 0 && j.orderDependsOnZone(e, &g.last) {
		e.routing |= mustNotBeRepaired
		e.detail += "; to repair this row, set poll.time_zone, so that verify can tell whether the key's value in Kafka " +
			"is older"
	}

	// Keep the newer of this row and g.newest, and finish the other as not repairable. If their order is not known,
	// neither may be repaired. older starts as a copy of this row, and is swapped with g.newest if this row is newer. The
	// copy is needed because j.byKey reuses the memory of e.
	older := new(*e)
	older.id, older.packedAlternatives = slices.Clone(e.id), slices.Clone(e.packedAlternatives)
	if g.newest == nil {
		g.newest = older
		return nil
	}

	switch age := j.compareAge(older, g.newest); {
	case age > 0:
		older, g.newest = g.newest, older
	case age == 0:
		g.newest.routing |= mustNotBeRepaired
	}
	older.routing |= mustNotBeRepaired
	return j.finishRow(older, older.status, older.detail+"; --repair publishes only the newest row for each key")
}

// orderDependsOnZone reports whether a row that seems newer than a record could be older if its time column were in
// another time zone. The zone does not matter if both times come from the same table, or if ids show the order.
func (j *joiner) orderDependsOnZone(row, record *entry) bool {
	sameClock := record.provenance.has(matchesTableRow) && record.table == row.table
	byID := row.timing.has(isInInsertOrder) && !j.SharedIDs && row.numericID != 0 && record.numericID != 0
	return row.timing.has(timeZoneIsAssumed) && !sameClock && !byID &&
		row.kafkaMillis-record.kafkaMillis <= maxZoneDifference.Milliseconds()
}

// hasNoOffsetGap reports whether the row's partition is occupied at every offset, which shows that compaction has
// removed nothing. If the row's partition is not known, candidatePartitions returns all partitions.
func (t *topic) hasNoOffsetGap(e *entry) bool {
	return !slices.ContainsFunc(t.candidatePartitions(e), partition.hasOffsetGap)
}

// occupiedOffsets counts the offsets at which something was read. Transaction markers and aborted records count too,
// because their offsets are no sign of compaction.
func (p partition) occupiedOffsets() int64 {
	// The audit reads only a part of the partition. That part may begin at the marker of a transaction whose records were
	// compacted away, so the audit treats markers as offset gaps.
	if p.windowStart > 0 {
		return p.recordCount
	}
	return p.recordCount + p.markersAndAborted
}

// hasOffsetGap reports whether nothing was read at some offset of the partition, so that compaction may have removed a
// record.
func (p partition) hasOffsetGap() bool { return p.occupiedOffsets() < p.end-p.windowStart }

// mayHaveLostKey reports whether compaction may have removed both a row's record and a later tombstone of its key. For
// that, the row must be older than the topic's delete.retention.ms, or have no known time. The partition must also have
// an offset gap from its start on. Unlike hasOffsetGap, this test does not count the offsets before start.
func (t *topic) mayHaveLostKey(e *entry, now time.Time) bool {
	return now.Sub(time.UnixMilli(e.kafkaMillis)) > t.TombstoneRetention &&
		slices.ContainsFunc(t.candidatePartitions(e),
			func(p partition) bool { return p.occupiedOffsets() < p.end-max(p.start, p.windowStart) })
}
