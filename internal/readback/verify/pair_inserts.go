package verify

import (
	"context"

	"outbox-relay/internal/table/rulehistory"
)

// A comparison that reads both the tables and the binlog sees most rows twice: once in the table, and once as an
// INSERT. Each becomes an entry, which holds the hashes of the row's expected record. This file merges the two entries,
// so that the row is counted and repaired only once. The table's version is normally kept, because the row may have
// been updated since its INSERT. entryStore.pairRows runs the pairing after the last row has been read.
//
// An id can be used again after its row was deleted. For example, the table has row 7 with payload C, and the binlog
// has INSERTs of id 7 with the payloads A and B. No INSERT equals the row, so the row is paired with the newest INSERT,
// B. The INSERT with A is compared separately, as a deleted row.
//
// The version that Kafka should have depends on the relay's mode. In binlog mode, the relay has published the INSERT.
// If the relay polls, it has published the table's version.

// insertPairing pairs rows with their INSERTs, one group at a time. A group is the entries with one table and id.
// pairRows calls visit for each entry of a group, and then endGroup. Within a group, entries are sorted by content, and
// the rows from the table come just before the INSERTs with equal content.
type insertPairing struct {
	*runParams
	tables      *tableSet
	store       *entryStore // receives the resulting entries
	ruleHistory *ruleHistoryState

	ctx context.Context
	// row is the group's latest row from the table, and insert is its newest INSERT that equals no row. Both are kept back
	// until they are replaced or the group ends. Their seq is 0 if there is no such entry.
	row, insert       entry
	paired            bool // an INSERT has been merged into row
	unpairedEqualRows int  // the number of rows with the content of row that have no INSERT yet
}

// visit processes the next entry of the current group. The buffers of e are valid only during the call.
//
// A group can have several rows if ids are not unique. Only the last of several equal rows is merged with an INSERT.
// The others are already in the store, so one further equal INSERT is dropped for each of them.
func (p *insertPairing) visit(e *entry) error {
	p.Progress.Count()
	sameContent := p.row.seq != 0 && e.content == p.row.content

	switch {
	case e.kind == kindTableRow:
		if !sameContent {
			p.unpairedEqualRows = 0
		}
		p.unpairedEqualRows++
		p.paired = false
		return p.flushAndReplace(&p.row, e)
	case sameContent && p.unpairedEqualRows > 0: // the INSERT of an unchanged row
		p.unpairedEqualRows--
		if !p.paired {
			p.merge(e)
		}
		return nil
	case e.seq > p.insert.seq: // the newest INSERT so far that equals no row
		return p.flushAndReplace(&p.insert, e)
	}

	return p.store.add(p.ctx, e) // an older INSERT, whose row was deleted
}

// endGroup pairs a row that has no equal INSERT with the newest remaining INSERT, and passes on the kept entries.
func (p *insertPairing) endGroup() error {
	switch {
	case p.row.seq == 0 || p.paired || p.insert.seq == 0: // there is nothing to pair
	case p.audit != nil && !p.audit.HasUpdates && p.row.key != p.insert.key && p.row.periods == p.insert.periods:
		// The audit saw no UPDATE or DDL, and the row and the INSERT have the same rule periods. Nothing then explains why
		// their topic or key differs, so the two entries may be different rows, and both are compared.
		p.row.joined |= topicOrKeyChanged
	// Pair the two, unless the row may have been written after the end of the selected range. Such a row may only have
	// reused the id of the INSERT.
	case p.request.Until.IsZero() || !p.row.timing.has(mayBeOutsideRange):
		p.merge(&p.insert)
		p.insert.seq = 0
	}

	if err := p.flushAndReplace(&p.row, &entry{}); err != nil {
		return err
	}
	return p.flushAndReplace(&p.insert, &entry{})
}

// flushAndReplace adds the kept entry current to the store, and replaces it with a copy of next. It drops a row that
// still has timeIsOutsideRange, since that row was read only in case it had an INSERT within the range. In that case,
// merge has cleared the flag.
func (p *insertPairing) flushAndReplace(current, next *entry) (err error) {
	if current.seq != 0 && !current.timing.has(timeIsOutsideRange) {
		err = p.store.add(p.ctx, current)
	}
	current.copyFrom(next)
	return err
}

// copyFrom makes e a deep copy of other, reusing the buffers of e.
func (e *entry) copyFrom(other *entry) {
	id, alternatives := e.id[:0], e.packedAlternatives[:0]
	*e = *other
	e.id, e.packedAlternatives = id, alternatives
	e.id = append(e.id, other.id...)
	e.packedAlternatives = append(e.packedAlternatives, other.packedAlternatives...)
}

// mergeHistory updates what is known about p.row from the rule history. The INSERT's binlog position is a better
// guide to the row's rule period than the row's own time.
func (p *insertPairing) mergeHistory(insert *entry) {
	row := &p.row
	switch {
	// The relay has not published the INSERT if it polls, or if the INSERT precedes the snapshot with which it started.
	case p.isPolling(), insert.historyCoverage == rulehistory.BeforeSnapshot: // keep what the table's row shows
	// The INSERT is close to the relay's first start. If the relay started in poll mode, only the row's mark shows which
	// publisher sent the row, so the row keeps its own historyCoverage.
	case insert.historyCoverage == rulehistory.AroundStart:
		row.expectedPeriods = insert.expectedPeriods
	default:
		row.expectedPeriods, row.historyCoverage = insert.expectedPeriods, insert.historyCoverage
	}

	// A skip of the INSERT also applies to the row. The exception is a row that a permit covered and that is no longer a
	// poison row: it has been corrected, so Kafka should have it.
	if !insert.history.has(wasSkippedByPermit) || row.routing.has(isPoison) {
		row.history |= insert.history & wasSkippedByOperator
	}

	// After a schema change, the table's row may no longer yield the record that was published. Kafka may then have the
	// record of either version, so the INSERT's expected records become alternatives of the row. A schema change shows in
	// another number of columns, or in a key that has become empty. It is accepted as the cause only if the value is
	// unchanged.
	migrated := row.columnCount != insert.columnCount || row.routing.has(hasEmptyKey) && !insert.routing.has(hasEmptyKey)
	onlyValueIsEqual := row.value == insert.value && row.content != insert.content
	if row.history.has(cannotBeRebuilt) || migrated && onlyValueIsEqual {
		row.packedAlternatives = append(packAlternative(row.packedAlternatives, insert), insert.packedAlternatives...)
		row.history &^= cannotBeRebuilt
		p.ruleHistory.hasAlternatives = true
	}
}

// merge combines insert into p.row, so that one entry stands for both. It also modifies insert, which the caller must
// not store afterwards. The first case that applies decides which version is compared with Kafka:
//  1. In the audit, the INSERT replaces the row.
//  2. In binlog mode, the INSERT also replaces a row that an UPDATE has made match no rule.
//  3. An unchanged row of a table with usesCommitOrder becomes a binlog row, with the order and time of its INSERT.
//  4. Otherwise the table's version stays. It takes the time of its INSERT if its own time is unknown or uncertain.
func (p *insertPairing) merge(insert *entry) {
	row, t := &p.row, p.tables.list[p.row.table]
	// An INSERT has no owner of its own. It takes the row's owner, because the INSERT may replace the row below.
	p.paired, insert.owner = true, row.owner
	insert.state |= row.state & needsMarking // only the table shows whether the row is marked
	// The time of the INSERT also helps to date the earlier rows of the table. The rule history is merged only outside the
	// audit, because the audit replaces the row with its INSERT below.
	t.observeWrittenBy(row, insert.kafkaMillis)
	if p.audit == nil {
		p.mergeHistory(insert)
	}

	// Comparing contents does not detect every corrected row. The expected record of a poison INSERT leaves out the part
	// that failed, so it can equal the complete record of the corrected row.
	corrected := insert.routing.has(isPoison) && !row.routing.has(isPoison)
	// A row that has changed or is marked as published may have been published by fix, even if its INSERT was skipped. The
	// flag mayHaveBeenRepaired keeps the joiner from assuming that such a row was never published.
	repaired := corrected || row.content != insert.content || p.tables.isMarked(row)

	switch {
	// The audit checks the row as it was inserted, whatever happened to the row later.
	case p.audit != nil:
		insert.state |= row.state & isFailedOrSkipped
		row.copyFrom(insert)
	// An UPDATE has made the row match no rule. Binlog mode publishes the INSERT regardless, so compare the INSERT.
	case row.routing.has(matchesNoRule) && !insert.routing.has(matchesNoRule) && !p.isPolling():
		row.copyFrom(insert)
	// The row is unchanged. It takes the order, the times and the flags of its INSERT, so that it can be ordered among
	// deleted rows, which only the binlog has. It keeps the flags that describe its status in the table.
	case t.usesCommitOrder && row.content == insert.content && !corrected:
		row.kind = kindBinlogRow
		row.seq = insert.seq
		row.kafkaMillis = insert.kafkaMillis
		row.writtenMillis = insert.writtenMillis
		ofTable := row.state & (isFailedOrSkipped | awaitsPolling | hasUnpolledStatus)
		row.facts = insert.facts
		row.state |= ofTable
	// The row's own time is unknown or uncertain, so use the time of the INSERT.
	case row.timing.has(mayBeOutsideRange) || row.kafkaMillis == 0:
		row.kafkaMillis, row.writtenMillis = insert.kafkaMillis, insert.writtenMillis
		row.timing &^= mayBeOutsideRange | timeZoneIsAssumed
	}

	row.joined |= isPairedWithInsert
	row.history |= factIf(mayHaveBeenRepaired, repaired)
	row.insertSeq, row.commitMillis = insert.insertSeq, insert.commitMillis
}
