package verify

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/kafkaread"
)

// maxZoneDifference is the greatest difference between two time zones.
const maxZoneDifference = 26 * time.Hour

// replacementRounds bounds readReplacements, since compaction may never pause.
const replacementRounds = 3

// readReplacements reads the records that compacted topics have got while they were being read. Compaction may have
// removed all that a key had before the ends, in favor of those. The same can happen during this shorter read.
func (r *recordReader) readReplacements(ctx context.Context, topics []*topic) (err error) {
	for range replacementRounds {
		topics = slices.DeleteFunc(slices.Clone(topics), func(t *topic) bool {
			return !t.Compacted || !slices.ContainsFunc(t.partitions, partition.mayHaveUnreadReplacements)
		})
		if len(topics) == 0 {
			return nil
		}
		endsOf, gaps := r.Cluster.OffsetsOfAll(ctx, partitionCounts(topics), sarama.OffsetNewest), map[*topic]int64{}
		topics, err = r.topics.eachAllowed(topics, func(t *topic) error {
			ends, err := endsOf(t.name)
			gaps[t] = t.countEmptyOffsets()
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
		topics = slices.DeleteFunc(topics, func(t *topic) bool { return t.countEmptyOffsets() == gaps[t] })
	}
	return nil
}

func (p partition) mayHaveUnreadReplacements() bool {
	return p.hasOffsetGap() && !p.endedEarly && !p.hasHiddenRecords
}

// extendEnds moves the ends of the partitions that may lack replacements.
func (t *topic) extendEnds(ends []int64) {
	for n := range t.partitions {
		p := &t.partitions[n]
		p.previousEnd = p.end
		if n < len(ends) && p.mayHaveUnreadReplacements() {
			p.end = max(p.end, ends[n])
		}
	}
}

// countEmptyOffsets counts the offsets before the ends at which nothing was read.
func (t *topic) countEmptyOffsets() (offsets int64) {
	for _, p := range t.partitions {
		offsets += p.end - p.windowStart - p.occupiedOffsets()
	}
	return offsets
}

func (j *joiner) addByKey(e *entry) error {
	return j.byKey.add(j.ctx, e.key, uint64(e.kind)<<56|uint64(e.seq), e)
}

// rowSourceFacts says whether e is, or matches, a row of the binlog or of a table. It is 0 for an unmatched record.
func (e *entry) rowSourceFacts() recordFacts {
	return e.record&(matchesBinlogRow|matchesTableRow) |
		factIf(matchesBinlogRow, e.kind == kindBinlogRow) | factIf(matchesTableRow, e.kind == kindTableRow)
}

// compareAge is positive if a was written after b, negative if before, and 0 if that is not known.
func (j *joiner) compareAge(a, b *entry) int {
	readInOneSequence := a.rowSourceFacts() == b.rowSourceFacts() && (a.table == b.table || a.rowSourceFacts() == matchesBinlogRow)
	if a.timing.has(isInInsertOrder) && readInOneSequence {
		if a.rowSourceFacts() == matchesTableRow && a.numericID == 0 && a.millis != 0 && a.millis == b.millis {
			return 0 // a table in order of time breaks ties by its key, which may be random
		}
		return cmp.Compare(a.seq, b.seq)
	}
	byTime, byID := compareTimes(a, b), cmp.Compare(a.numericID, b.numericID)
	switch byCommit := cmp.Compare(a.gtidNumber, b.gtidNumber); {
	case a.gtidServer == b.gtidServer && byCommit != 0 && byTime*byCommit >= 0: // ids are taken before the commit
		return byCommit
	case a.numericID == 0 || b.numericID == 0 || !a.timing.has(isInInsertOrder):
		return byTime
	case byTime*byID < 0: // for example, a time column in another zone
		return 0
	case j.SharedIDs:
		return byTime
	}
	return cmp.Or(byTime, byID)
}

func compareTimes(a, b *entry) int {
	if a.millis == 0 || b.millis == 0 {
		return 0
	}
	// A column without fractions may have been rounded either way.
	if gap := a.millis - b.millis; max(gap, -gap) < 1000 && (a.millis%1000 == 0 || b.millis%1000 == 0) {
		return 0
	}
	return cmp.Compare(a.millis, b.millis)
}

// keyGroup is one key of a compacted topic.
type keyGroup struct {
	matchPool

	tombstone   *entry  // the newest row with a null value and no record
	newest      *entry  // the only row that a repair may publish
	lastRecords []entry // its last record in each partition; there are several once new partitions have moved the key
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

// findNewerRecord returns a newer record of a missing row's key in a partition with an offset gap, or nil. That need not
// be the partition that the key has today.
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

// joinByKey classifies the missing and different rows of compacted topics.
func (j *joiner) joinByKey() error {
	var g keyGroup
	return j.byKey.each(j.ctx, func(e *entry) error {
		switch {
		case e.isRow():
			return j.matchByKey(&g, e)
		case e.kind == kindRecord:
			g.addRecord(e)
		case g.tombstone == nil || j.compareAge(e, g.tombstone) > 0:
			g.tombstone = new(*e)
		}
		return nil
	}, func() (err error) {
		if e := g.newest; e != nil {
			err = j.finishRow(e, e.status, e.detail)
		}
		g = keyGroup{lastRecords: g.lastRecords[:0]}
		return err
	})
}

func (j *joiner) matchByKey(g *keyGroup, e *entry) error {
	if newer := j.findNewerRecord(g, e); newer != nil && e.status == Missing {
		e.setRecordLocation(newer)
		return j.finishRow(e, Compacted, "the row's key has a newer record")
	}
	t := j.topics.list[e.topic]
	age := 1
	if len(g.lastRecords) > 1 {
		age = 0
	} else if g.recordCount > 0 && !(e.joined.has(hasRecordLocation) && e.at == g.last.at) {
		age = j.compareAge(e, &g.last)
	}
	switch {
	case e.status == Different && (age <= 0 || g.recordCount > 0 && e.at != g.last.at):
		e.routing |= mustNotBeRepaired
		return j.finishRow(e, Different, e.detail+"; the row's key now has a different value")
	case e.status == Different && t.mayHideRecord(e):
		e.routing |= mustNotBeRepaired
		return j.finishRow(e, Different, e.detail+"; an open Kafka transaction may hide a newer value for the row's key")
	case age <= 0 && t.hasNoOffsetGap(e):
		e.routing |= mustNotBeRepaired
		return j.finishRow(e, Missing, e.detail+"; --repair skips this row, because its key may have a newer value")
	case age <= 0:
		e.setRecordLocation(&g.last)
		return j.finishRow(e, Unknown, "the topic is compacted, and the row's key has a record that may be newer")
	case g.recordCount == 0 && e.status == Missing && t.mayHaveLostKey(e, time.Now()):
		if g.tombstone != nil && (g.tombstone.seq == e.seq || j.compareAge(g.tombstone, e) > 0) {
			return j.finishRow(e, Compacted, "a tombstone has removed the row's key")
		}
		return j.finishRow(e, Unknown, "the topic is compacted, and a tombstone may have removed the row's key")
	}
	if e.status == Missing && g.recordCount > 0 && j.orderDependsOnZone(e, &g.last) {
		e.routing |= mustNotBeRepaired
		e.detail += "; to repair this row, set poll.time_zone, so that verify can tell whether the key's value in Kafka " +
			"is older"
	}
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

// orderDependsOnZone reports whether a row that seems newer than a record would be older in another time zone.
func (j *joiner) orderDependsOnZone(row, record *entry) bool {
	sameClock := record.record.has(matchesTableRow) && record.table == row.table
	byID := row.timing.has(isInInsertOrder) && !j.SharedIDs && row.numericID != 0 && record.numericID != 0
	return row.timing.has(timeZoneIsAssumed) && !sameClock && !byID && row.millis-record.millis <= maxZoneDifference.Milliseconds()
}

// hasNoOffsetGap reports whether a row's partition has a record at every offset, so that compaction has removed none.
func (t *topic) hasNoOffsetGap(e *entry) bool {
	return !slices.ContainsFunc(t.candidatePartitions(e), partition.hasOffsetGap)
}

// occupiedOffsets counts the offsets at which something was read. A transaction marker is no sign of compaction.
func (p partition) occupiedOffsets() int64 {
	if p.windowStart > 0 { // a Window may begin at the marker that is left of a compacted transaction
		return p.recordCount
	}
	return p.recordCount + p.markersAndAborted
}

func (p partition) hasOffsetGap() bool { return p.occupiedOffsets() < p.end-p.windowStart }

// mayHaveLostKey reports whether compaction can have removed a row's record and a tombstone after it.
func (t *topic) mayHaveLostKey(e *entry, now time.Time) bool {
	return now.Sub(time.UnixMilli(e.millis)) > t.TombstoneRetention &&
		slices.ContainsFunc(t.candidatePartitions(e), func(p partition) bool { return p.occupiedOffsets() < p.end-max(p.start, p.windowStart) })
}
