package verify

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"outbox-relay/internal/support/quote"
)

// This file matches rows with their records, once both have been read and reduced to entries (entry.go). The entries do
// not fit in memory, so they are sorted on disk by a hash and read one group at a time. That is called a join. In a
// group, the records come first and are counted, and each row then uses up one record. For example, if three rows have
// the same content and Kafka has two such records with different positions, two rows are delivered and the third is
// not.
//
// The join by content, in this file, finds identical records. The rows that remain go to the join by id (join_id.go).
// If their topic is compacted, they can go on to the join by key (compaction.go). Each classified row goes to
// finishRow, which reports the row, and may still refine a status other than Delivered, InFlight and Ignored.
//
// "The range" is the requested time range, from --since to --until.

// joiner classifies the rows of a comparison. run.join creates a new joiner each time, because the joins are run again
// when more of Kafka has been read.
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
	byID, byKey       *entrySorter // the inputs of the second and the third join
	report            *Report
	counts            [Duplicate]int64    // the number of rows of each status
	partlyCompared    int64               // delivered rows that could not be compared in full
	deletedPoisonRows []*deletedPoisonRow // rows that are finished after the joins; see corrected_rows.go
}

const (
	detailComparedInPart = "compared in part, because the rule reads columns that change when a row is marked, " +
		"or the schema has changed"
	detailNotMarked       = "the relay has not marked it as published"
	detailAfterCheckpoint = `the row is waiting to be published; if that persists, see "outbox-relay status"`
)

// matchPool summarizes the records, dead letters and INSERTs in flight of one group, for the rows that follow them. Its
// size does not depend on the size of the group. A row therefore uses up a count, and not a particular record. A
// delivered row is reported with first, and the later joins get last.
type matchPool struct {
	unused        [kindInFlight + 1]int64 // for each entryKind, how many entries no row has used yet
	first         entry                   // the record with the lowest offset
	last          entry                   // the record with the highest offset
	deadLetter    entry                   // the last dead letter that was added
	recordCount   int64                   // the number of records, including duplicates
	newestMillis  int64                   // the latest timestamp of a record
	unusedInRange int64                   // the unused records that may have been written in the requested time range
}

// add adds a record or a dead letter to the summary. The caller updates unused, because a duplicate must not count.
func (g *matchPool) add(e *entry) {
	switch e.kind {
	case kindDeadLetter:
		g.deadLetter = *e
	case kindRecord:
		g.recordCount++
		g.newestMillis = max(g.newestMillis, e.kafkaMillis)
		if g.recordCount == 1 || e.at.offset < g.first.at.offset {
			g.first = *e
		}
		if e.at.offset >= g.last.at.offset {
			g.last = *e
		}
	}
}

// isEmpty reports whether the pool has nothing left that a row could use.
func (g *matchPool) isEmpty() bool { return g.unused == [len(g.unused)]int64{} }

// moveFrom adds the contents of other to g, and empties other. No row may have used anything in other. eachSubgroup
// calls it to offer the records of an owner whose row did not appear to the rows without an owner. All counts are kept,
// but only other.last goes into first, last and newestMillis.
func (g *matchPool) moveFrom(other *matchPool) {
	if other.isEmpty() {
		return
	}

	if other.recordCount > 0 {
		g.add(&other.last)
		g.recordCount = g.recordCount + other.recordCount - 1 // add has already counted one record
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

// take uses up one entry of kind k, and reports whether one was left.
func (g *matchPool) take(k entryKind) bool { return decrementIfPositive(&g.unused[k]) }

// decrementIfPositive subtracts 1 from *n unless *n is 0, and reports whether it did.
func decrementIfPositive(n *int64) bool {
	left := *n > 0
	*n = max(*n-1, 0)
	return left
}

// matchDeadLetterOrInFlight takes a row that has no record. It finishes the row if g has an unused dead letter or
// INSERT in flight for it, and otherwise calls next with the row.
func (j *joiner) matchDeadLetterOrInFlight(g *matchPool, e *entry, next func(*entry) error) error {
	switch {
	// A dead letter explains the absence, unless the request disregards dead letters, or the dead letter's headers show
	// that it is that of another row with the same key.
	case !j.request.IgnoresDeadLetters && !j.poisonRows.belongsToOtherRow(&g.deadLetter, e) && g.take(kindDeadLetter):
		e.setRecordLocation(&g.deadLetter)
		return j.finishRow(e, DeadLettered, deadLetterDetail(g.deadLetter.detail))
	case g.take(kindInFlight):
		return j.finishRow(e, InFlight, cmp.Or(e.detail, j.topics.list[e.topic].whyRowsWait(), detailAfterCheckpoint))
	}
	return next(e)
}

// joinGroup is the state of a join for one subgroup of the entries that share a content hash or, in the join by id, an
// identity hash. Each owner has a subgroup, and the entries without an owner share another. The functions below call a
// subgroup simply a group.
type joinGroup struct {
	matchPool

	// previousOrigin is the hash of the previous record's position. Records with the same position sort next to each
	// other. They are duplicates of one row's record, so together they count for only one row.
	previousOrigin uint64
	foreignRecords int64 // the number of records that belong to other sources or other rows
	// unpairedOrigin and unpairedKind are for the audit, where a table's row and its INSERT can arrive as two entries.
	// They describe the first of the two once it is delivered. Otherwise unpairedOrigin is 0.
	unpairedOrigin uint64
	unpairedKind   entryKind
	delivered      int64  // the number of rows that have used a record
	hasRowInRange  bool   // a delivered row is in the requested time range, so surplus records count as duplicates
	repeated       entry  // the last delivered row in the range, if the group has several records
	example        string // names one delivered row, if a CrossSourceTally must check the group
}

// joinByContent matches rows with identical records, dead letters and INSERTs in flight. Whatever remains unmatched is
// added to the later joins.
func (j *joiner) joinByContent() error {
	entries := j.store.entries
	// If the rules have changed, each row's expected record must be chosen first.
	if j.builder.ruleHistory.hasAlternatives {
		entries = j.newSmallSorter()
		defer entries.Close()
		if err := j.chooseExpectedRecords(j.ctx, entries); err != nil {
			return err
		}
	}

	// The subgroups keep a row of a table from using a record that another row owns. At the end of a subgroup, both
	// forwarding calls run, because cmp.Or does not short-circuit.
	return j.eachSubgroup(entries, func(g *joinGroup, e *entry) error {
		if e.isRow() {
			return j.matchByContent(g, e)
		}

		if e.kind == kindForeignRecord {
			g.foreignRecords++
			if !j.topics.list[e.topic].Compacted {
				return nil
			}
			e.kind = kindRecord // the record counts for no row here, but it still replaces the value of its key
			return j.addByKey(e)
		}

		// Records without a position header (origin 0) cannot be recognized as duplicates, so each of them counts.
		isDuplicate := e.origin == g.previousOrigin && e.origin != 0
		g.previousOrigin = e.origin
		g.add(e)
		if !isDuplicate {
			g.unused[e.kind]++
			if e.kind == kindRecord && !e.provenance.has(wasCommittedBeforeRange) {
				g.unusedInRange++
			}
		}

		// A dead letter or an INSERT may differ from its row, so the join by id gets it too, whether or not a row uses it
		// here. A record gets there only through forwardLastRecord.
		if e.kind != kindRecord && e.ids.has(hasID) {
			return j.addByID(e)
		}
		return nil
	}, func(g *joinGroup) error { return cmp.Or(j.forwardLastRecord(g), j.forwardDeadLetters(g)) })
}

// matchByContent classifies row e if its group has an identical record, dead letter or INSERT in flight left. Otherwise
// it adds the row to the join by id.
//
// The first case that applies decides. Cases 1 and 2 come first because their rows must not use up a record.
//  1. No rule matches the row. The row is ignored.
//  2. In the audit, the row is the unmerged second entry of the row that has just used a record. The entry is dropped.
//  3. No suitable record is left. The row uses a dead letter or an INSERT in flight, or goes to the join by id.
//  4. The row uses up a record. The row is delivered, unless a comparison with Debezium finds the record in another
//     partition (different), or the record may belong to an equal row (unknown).
//
// For example, three equal rows follow one record and one dead letter. The first row is delivered (case 4). The second
// row uses the dead letter, and the third goes to the join by id (both case 3).
func (j *joiner) matchByContent(g *joinGroup, e *entry) error {
	// e completes a pair if the row that has just used a record has the same table and id, and one of the two is from the
	// table and the other from the binlog.
	completesPair := g.unpairedOrigin != 0 && e.origin == g.unpairedOrigin && e.kind != g.unpairedKind
	switch {
	case e.routing.has(matchesNoRule) && e.routing.has(usesEarlierRules):
		return j.finishRow(e, Ignored, `no rule matched the row at the time, and "otherwise" was set to ignore`)
	case e.routing.has(matchesNoRule):
		return j.finishRow(e, Ignored, `no rule matches the row, and "otherwise" is set to ignore`)
	case completesPair && e.ids.has(hasID) && !e.joined.has(isPairedWithInsert):
		// A table's row and its INSERT were not merged earlier, only because the primary key has changed. The first of the
		// two has already been counted.
		g.unpairedOrigin = 0
		return nil
	// takeRecord uses up a record if it can. The case after this one, and the code after the switch, thus handle a row
	// that has a record.
	case !j.takeRecord(g, e):
		e.joined |= factIf(equalRecordsAreTaken, g.recordCount > 0)
		return j.matchDeadLetterOrInFlight(&g.matchPool, e, j.addByID)
	case j.audit != nil && !e.joined.has(isPairedWithInsert):
		// This is the audit, and the row was not merged with its other version. Remember the row in case that version
		// follows.
		g.unpairedOrigin, g.unpairedKind = e.origin, e.kind
	}

	// The row has used a record. In a compacted topic, the join by key must know how old the group's last record is, so
	// that record takes on the order and time of the last-read row that it matches. The record's own flags are replaced by
	// those that the join by key needs to compare ages, including whether the row is from the binlog or from a table.
	g.delivered++
	if e.seq > g.last.seq {
		g.last.table = e.table
		g.last.seq = e.seq
		g.last.origin = e.origin
		// A record with a GTID, which only the audit stores, keeps its own timestamp.
		if g.last.gtidNumber == 0 {
			g.last.kafkaMillis = cmp.Or(e.kafkaMillis, g.last.kafkaMillis)
		}
		g.last.facts = facts{ids: e.ids & hasID, timing: e.timing & isInInsertOrder, provenance: e.rowSourceFacts()}
	}

	// If the configuration has other sources and the id is not unique across them, another source may count the same
	// record for a row of its own. Setting example makes forwardLastRecord save the group's counts, so that the verify
	// command can check them across the sources. The audit has no such check.
	if j.audit == nil && j.OtherSources != nil && !e.ids.has(hasUniqueID) && g.example == "" {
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

	// Without an id, an identical record counts only if it can be told from the record of an equal row. That fails in the
	// audit if the position header does not identify the row either. It also fails during a possible loss if the row needs
	// a record from the time range, but the age of the record cannot be determined.
	if j.audit.mayBelongToOtherRow(e) || j.needsRecordInRange(e) && !j.canDateRecord(e) {
		return j.finishRow(e, Unknown, "an identical record exists, but may belong to another row; "+
			"give the rule a header with {id}")
	}

	// Save what the records show about the row's age, for Report.UnverifiedTables and for the deletion of leftover rows.
	j.tables.trackPublishedBeforeLoss(e, &g.first)
	j.dateByNewestRecord(e, g.newestMillis)
	counted, err := j.finishDelivered(e, &g.first, "", false)
	g.hasRowInRange = g.hasRowInRange || counted
	if counted && g.recordCount > 1 {
		g.repeated.copyFrom(e)
	}
	return err
}

// takeRecord uses up an identical record for a row, and reports whether a suitable record was left. A row that needs a
// record from the range must also use up one of unusedInRange. If its record cannot be dated, the row takes any record,
// and matchByContent reports it as unknown.
//
// unusedInRange is only an upper bound, because other rows take records without reducing it. g.take still ensures that
// no more rows are delivered than there are records.
func (j *joiner) takeRecord(g *joinGroup, e *entry) bool {
	return (!j.needsRecordInRange(e) || !j.canDateRecord(e) || decrementIfPositive(&g.unusedInRange)) && g.take(kindRecord)
}

// needsRecordInRange reports whether a row may use only a record from the requested time range. That applies while a
// possible loss is open, to a row in the range whose record has no id. An older identical record may belong to an equal
// row that was deleted, and would hide the loss.
func (j *joiner) needsRecordInRange(e *entry) bool {
	// The row counts as in the range only if its time is known, is certain, and is not before the start of the range.
	written := cmp.Or(e.writtenMillis, e.kafkaMillis)
	return len(j.losses) > 0 && !e.ids.has(hasID) && !e.timing.has(mayBeOutsideRange) &&
		written > 0 && !j.beforeRange(written)
}

// canDateRecord reports whether the record of row e could be told from a record from before the range. The record's
// transaction shows that if the row is from the binlog, or if every INSERT since --since was read (hasWholeBinlog).
// Otherwise only the record's timestamp can show it, which fails if the expected timestamp is itself before the range.
func (j *joiner) canDateRecord(e *entry) bool {
	return j.source.hasWholeBinlog() || e.kind == kindBinlogRow || !j.beforeRange(e.kafkaMillis)
}

// finishDelivered finishes a row that has a record, for this join and for the join by id. partly says that the two
// could be compared only in part, and detail is the text for the report. If the row may be outside the range and the
// record's timestamp confirms that, the row is omitted from the report and counted is false. The row has then still
// used up the record.
func (j *joiner) finishDelivered(e, record *entry, detail string, partly bool) (counted bool, err error) {
	// A record with the row's id shows when the row existed, which also helps to date the rows before it. If that time is
	// before the binlog begins, the report may need a warning that the binlog does not cover the range.
	if e.ids.has(hasID) {
		j.tables.list[e.table].observeWrittenBy(e, record.kafkaMillis)
		j.source.warnIfOlderThanBinlog(e, record.kafkaMillis)
	}

	if e.timing.has(mayBeOutsideRange) && !j.inRange(record.kafkaMillis) {
		j.warnAboutOlderEqualRecord(e)
		return false, nil
	}

	e.setRecordLocation(record)
	e.provenance |= record.provenance & wasPublishedByRelay
	e.recordOrigin = record.origin
	j.setLeftoverMatch(e, record, !partly)
	// If the request is for a possible loss in which partitions lost their newest records, the records that are still
	// there show how far back the loss can reach.
	if j.isForTruncation() {
		j.report.survivingRecords.add(e)
	}

	// A request for a table partition asks whether that partition can be dropped. It cannot while the poller has yet to
	// mark one of its rows.
	if j.request.Partition != "" && e.state.has(awaitsPolling) {
		return true, j.finishRow(e, InFlight, detailNotMarked)
	}
	return true, j.finishRow(e, Delivered, detail)
}

// forwardLastRecord runs at the end of a group. It counts the duplicates, and adds the group's last record to the later
// joins, where that record stands for all the group's records (copies). The join by id gets it if no row has used a
// record, because it may then be the record of a row that has changed. The join by key gets it if the topic is
// compacted.
func (j *joiner) forwardLastRecord(g *joinGroup) error {
	if g.recordCount == 0 {
		return nil
	}

	g.last.copies = g.recordCount
	if g.hasRowInRange {
		if err := j.countDuplicates(&g.repeated, g.recordCount-g.delivered); err != nil {
			return err
		}
	}

	var err error
	if g.delivered == 0 {
		err = j.addByID(&g.last)
	} else if g.example != "" {
		// Store the numbers of rows and records, so that a CrossSourceTally can compare them across all sources. The entry is
		// only a container: seq has the number of rows, and copies the number of records.
		count := entry{
			seq: g.delivered, copies: g.recordCount + g.foreignRecords, detail: g.example,
			content: combineHashes(g.last.content, g.last.owner),
		}
		err = j.report.deliveredCounts.add(j.ctx, 0, 0, &count)
	}

	if err == nil && j.topics.list[g.last.topic].Compacted {
		return j.addByKey(&g.last)
	}
	return err
}

// countDuplicates adds n surplus records of a row to the report, and lists the row if the request asks for that. Equal
// rows share their records, so one of those rows stands for all.
func (j *joiner) countDuplicates(row *entry, n int64) error {
	j.report.Duplicates += n
	if n == 0 || !slices.Contains(j.request.ListedStatuses, Duplicate) {
		return nil
	}
	finding := *row
	finding.status, finding.detail = Duplicate, "Kafka has "+quote.Count(n, "more record")+" of this row"
	return j.report.findings.add(j.ctx, uint64(row.seq), 1, &finding)
}

// forwardDeadLetters runs at the end of a group. It adds the unused dead letters that have neither an id nor a value to
// the join by id, where they match rows by key. Such a dead letter may have been too large to keep its value, so it
// cannot equal its row. The pool keeps only the last dead letter, so that one is added once for each unused dead
// letter.
func (j *joiner) forwardDeadLetters(g *joinGroup) (err error) {
	for d := &g.deadLetter; err == nil && d.routing.has(hasNullValue) && !d.ids.has(hasID) && g.take(kindDeadLetter); {
		err = j.addByID(d)
	}
	return err
}
