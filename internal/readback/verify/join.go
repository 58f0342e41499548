package verify

import (
	"cmp"
	"context"
	"fmt"
)

// joiner classifies the rows by what the parts of a run have gathered. Each join has a new one.
type joiner struct {
	*runParams
	caveats    *caveats
	tables     *tableSet
	topics     *topicSet
	builder    *recordBuilder
	store      *entryStore
	source     *rowSource
	poisonRows *poisonRowIndex

	ctx               context.Context
	byID, byKey       *entrySorter
	report            *Report
	counts            [len(statusNames)]int64
	partlyCompared    int64 // delivered rows that could not be compared in full
	deletedPoisonRows []*deletedPoisonRow
}

const (
	detailComparedInPart = "compared in part, because the rule reads columns that change when a row is marked, " +
		"or the schema has changed"
	detailNotMarked       = "the relay has not marked it as published"
	detailAfterCheckpoint = `the relay has not reached this row yet; if that persists, see "outbox-relay status"`
)

// matchPool is what a group holds before its rows.
type matchPool struct {
	unused        [kindInFlight + 1]int64 // how many rows each kind can still explain
	first         entry                   // the record with the lowest offset
	last          entry                   // the record with the highest offset
	deadLetter    entry
	recordCount   int64
	newestMillis  int64 // the latest timestamp of a record
	unusedInRange int64 // unused records that may have been written in the range
}

func (g *matchPool) add(e *entry) {
	switch e.kind {
	case kindDeadLetter:
		g.deadLetter = *e
	case kindRecord:
		g.recordCount++
		g.newestMillis = max(g.newestMillis, e.millis)
		if g.recordCount == 1 || e.at.offset < g.first.at.offset {
			g.first = *e
		}
		if e.at.offset >= g.last.at.offset {
			g.last = *e
		}
	}
}

func (g *matchPool) isEmpty() bool { return g.unused == [len(g.unused)]int64{} }

// moveFrom moves other evidence, of which no row has used any, into g.
func (g *matchPool) moveFrom(other *matchPool) {
	if other.isEmpty() {
		return
	}
	if other.recordCount > 0 {
		g.add(&other.last)
		g.recordCount = g.recordCount + other.recordCount - 1
		g.unusedInRange += other.unusedInRange
	}
	if other.unused[kindDeadLetter] > 0 {
		g.deadLetter = other.deadLetter
	}
	for k, n := range other.unused {
		g.unused[k] += n
	}
	*other = matchPool{}
}

// take reports whether there is evidence of a kind left, and takes one.
func (g *matchPool) take(k entryKind) bool { return decrementIfPositive(&g.unused[k]) }

func decrementIfPositive(n *int64) bool {
	left := *n > 0
	*n = max(*n-1, 0)
	return left
}

// matchDeadLetterOrInFlight settles a row that is a dead letter or in flight, and otherwise calls next.
func (j *joiner) matchDeadLetterOrInFlight(g *matchPool, e *entry, next func(*entry) error) error {
	switch {
	case !j.request.IgnoresDeadLetters && !j.poisonRows.belongsToOtherRow(&g.deadLetter, e) && g.take(kindDeadLetter):
		e.setRecordLocation(&g.deadLetter)
		return j.finishRow(e, DeadLettered, deadLetterDetail(g.deadLetter.detail))
	case g.take(kindInFlight):
		return j.finishRow(e, InFlight, cmp.Or(e.detail, detailAfterCheckpoint))
	}
	return next(e)
}

// joinGroup is the rows and records with one content or id. Each row needs a record with a position of its own.
type joinGroup struct {
	matchPool

	previousOrigin     uint64    // of the previous entry
	otherSourceRecords int64     // records of other sources
	unpairedOrigin     uint64    // origin of a delivered INSERT without its row, or of such a row without its INSERT; or 0
	unpairedKind       entryKind // which of the two it is
	delivered          int64
	hasRowInRange      bool   // one of the delivered rows is in the range
	example            string // one of them, for a Tally
}

func (j *joiner) joinByContent() error {
	entries := j.store.entries
	if j.builder.ruleHistory.hasAlternatives {
		entries = j.newSmallSorter()
		defer entries.Close()
		if err := j.chooseExpectedRecords(j.ctx, entries); err != nil {
			return err
		}
	}
	return j.eachSubgroup(entries, func(g *joinGroup, e *entry) error {
		if e.isRow() {
			return j.matchByContent(g, e)
		}
		if e.kind == kindOtherSource {
			g.otherSourceRecords++
			if !j.topics.list[e.topic].Compacted {
				return nil
			}
			e.kind = kindRecord // it is no row's record, but it replaces the value of its key
			return j.addByKey(e)
		}
		isDuplicate := e.origin == g.previousOrigin && e.origin != 0
		g.previousOrigin = e.origin
		g.add(e)
		if !isDuplicate {
			g.unused[e.kind]++
			if e.kind == kindRecord && !e.record.has(wasCommittedBeforeRange) {
				g.unusedInRange++
			}
		}
		if e.kind != kindRecord && e.ids.has(hasID) {
			return j.addByID(e)
		}
		return nil
	}, func(g *joinGroup) error { return cmp.Or(j.forwardLastRecord(g), j.forwardDeadLetters(g)) })
}

func (j *joiner) matchByContent(g *joinGroup, e *entry) error {
	completesPair := g.unpairedOrigin != 0 && e.origin == g.unpairedOrigin && e.kind != g.unpairedKind
	switch {
	case e.routing.has(matchesNoRule) && e.routing.has(usesEarlierRules):
		return j.finishRow(e, Ignored, `no rule matched the row at the time, and "otherwise" was set to ignore`)
	case e.routing.has(matchesNoRule):
		return j.finishRow(e, Ignored, `no rule matches the row, and "otherwise" is set to ignore`)
	case completesPair && e.ids.has(hasID) && !e.joined.has(isPairedWithInsert):
		g.unpairedOrigin = 0 // only its primary key has changed
		return nil
	case !j.takeRecord(g, e):
		e.joined |= factIf(equalRecordsAreTaken, g.recordCount > 0)
		return j.matchDeadLetterOrInFlight(&g.matchPool, e, j.addByID)
	case j.window != nil && !e.joined.has(isPairedWithInsert):
		g.unpairedOrigin, g.unpairedKind = e.origin, e.kind
	}
	g.delivered++
	if e.seq > g.last.seq {
		g.last.table = e.table
		g.last.seq = e.seq
		g.last.origin = e.origin
		if g.last.gtidNumber == 0 {
			g.last.millis = cmp.Or(e.millis, g.last.millis)
		}
		g.last.facts = facts{ids: e.ids & hasID, timing: e.timing & isInInsertOrder, record: e.rowSourceFacts()}
	}
	if j.window == nil && j.OtherSources != nil && !e.ids.has(hasUniqueID) && g.example == "" {
		g.example = fmt.Sprintf("%s id %s", j.tables.list[e.table].name, e.id)
	}
	e.copies = g.recordCount
	e.joined |= hasEqualRecord
	if j.request.Debezium {
		if difference := partitionDifference(e, &g.matchPool); difference != "" {
			e.setRecordLocation(&g.last)
			return j.finishRow(e, Different, difference)
		}
	}
	if j.window.mayBelongToOtherRow(e) || j.needsRecordInRange(e) && !j.canDateRecord(e) {
		return j.finishRow(e, Unknown, "an identical record exists, but may belong to another row; "+
			"give the rule a header with {id}")
	}
	j.tables.trackPublishedBeforeLoss(e, &g.first)
	j.dateByNewestRecord(e, g.newestMillis)
	counted, err := j.finishDelivered(e, &g.first, "", false)
	g.hasRowInRange = g.hasRowInRange || counted
	return err
}

// takeRecord takes an equal record for a row, if one is left.
func (j *joiner) takeRecord(g *joinGroup, e *entry) bool {
	return (!j.needsRecordInRange(e) || !j.canDateRecord(e) || decrementIfPositive(&g.unusedInRange)) && g.take(kindRecord)
}

// needsRecordInRange reports whether a row needs a record of the range. During a possible loss, one of the range without an id
// does: an earlier record may be that of an equal row which was deleted.
func (j *joiner) needsRecordInRange(e *entry) bool {
	written := cmp.Or(e.writtenMillis, e.millis)
	return len(j.losses) > 0 && !e.ids.has(hasID) && !e.timing.has(mayBeOutsideRange) && written > 0 && !j.beforeRange(written)
}

// canDateRecord reports whether the record of such a row could be told from an earlier one.
func (j *joiner) canDateRecord(e *entry) bool {
	return j.source.hasWholeBinlog() || e.kind == kindBinlogRow || !j.beforeRange(e.millis)
}

// finishDelivered settles a row that has a record, unless the record shows that the row is outside the range.
func (j *joiner) finishDelivered(e, record *entry, detail string, partly bool) (counted bool, err error) {
	if e.ids.has(hasID) {
		j.tables.list[e.table].observeWrittenBy(e, record.millis)
		j.source.warnIfOlderThanBinlog(e, record.millis)
	}
	if e.timing.has(mayBeOutsideRange) && !j.inRange(record.millis) {
		j.warnAboutOlderEqualRecord(e)
		return false, nil
	}
	e.setRecordLocation(record)
	e.record |= record.record & wasPublishedByRelay
	e.recordOrigin = record.origin
	j.setLeftoverMatch(e, record, !partly)
	if j.isForTruncation() {
		j.report.survivingRecords.add(e)
	}
	if j.request.Partition != "" && e.state.has(awaitsPolling) {
		return true, j.finishRow(e, InFlight, detailNotMarked)
	}
	return true, j.finishRow(e, Delivered, detail)
}

// forwardLastRecord passes the last record of a group on to the joins that need it.
func (j *joiner) forwardLastRecord(g *joinGroup) error {
	if g.recordCount == 0 {
		return nil
	}
	g.last.copies = g.recordCount
	if g.hasRowInRange {
		j.report.Duplicates += g.recordCount - g.delivered
	}
	var err error
	if g.delivered == 0 {
		err = j.addByID(&g.last)
	} else if g.example != "" {
		count := entry{seq: g.delivered, copies: g.recordCount + g.otherSourceRecords, detail: g.example}
		count.content = combineHashes(g.last.content, g.last.owner)
		err = j.report.deliveredCounts.add(j.ctx, 0, 0, &count)
	}
	if err == nil && j.topics.list[g.last.topic].Compacted {
		return j.addByKey(&g.last)
	}
	return err
}

// forwardDeadLetters lets dead letters without an id and a value stand for rows of their key, unless equal rows have taken
// them. They may have been too large to keep their values.
func (j *joiner) forwardDeadLetters(g *joinGroup) (err error) {
	for d := &g.deadLetter; err == nil && d.routing.has(hasNullValue) && !d.ids.has(hasID) && g.take(kindDeadLetter); {
		err = j.addByID(d)
	}
	return err
}
