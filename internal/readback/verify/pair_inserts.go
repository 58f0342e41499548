package verify

import (
	"context"

	"outbox-relay/internal/table/rulehistory"
)

// A row that is still in its table comes from the table and from the binlog. Pairing makes one entry of the two, so
// that the row is counted and repaired once. The table's version stands for it, since the row may have been updated.

// insertPairing is the rows of one table with one id. An id can be used again after its row was deleted.
type insertPairing struct {
	*runParams
	tables      *tableSet
	store       *entryStore
	ruleHistory *ruleHistoryState

	ctx               context.Context
	row, insert       entry // the last row of the table, and the newest INSERT that equals no row; seq is 0 for none
	paired            bool  // row has its INSERT
	unpairedEqualRows int   // rows with the content of row that have no INSERT yet
}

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
	case sameContent && p.unpairedEqualRows > 0:
		p.unpairedEqualRows--
		if !p.paired {
			p.merge(e)
		}
		return nil
	case e.seq > p.insert.seq:
		return p.flushAndReplace(&p.insert, e)
	}
	return p.store.add(p.ctx, e)
}

func (p *insertPairing) endGroup() error {
	switch {
	case p.row.seq == 0 || p.paired || p.insert.seq == 0:
	case p.window != nil && !p.window.HasUpdates && p.row.key != p.insert.key && p.row.periods == p.insert.periods:
		p.row.joined |= topicOrKeyChanged // no UPDATE explains that, so both are compared
	case p.request.Until.IsZero() || !p.row.timing.has(mayBeOutsideRange): // otherwise it need not be the one inserted in the range
		p.merge(&p.insert)
		p.insert.seq = 0
	}
	if err := p.flushAndReplace(&p.row, &entry{}); err != nil {
		return err
	}
	return p.flushAndReplace(&p.insert, &entry{})
}

// flushAndReplace passes on the entry that is held, and holds a copy of next.
func (p *insertPairing) flushAndReplace(current, next *entry) (err error) {
	if current.seq != 0 && !current.timing.has(timeIsOutsideRange) {
		err = p.store.add(p.ctx, current)
	}
	current.copyFrom(next)
	return err
}

// copyFrom makes e a copy of other that keeps e's memory.
func (e *entry) copyFrom(other *entry) {
	id, forms := e.id[:0], e.packedAlternatives[:0]
	*e = *other
	e.id, e.packedAlternatives = id, forms
	e.id = append(e.id, other.id...)
	e.packedAlternatives = append(e.packedAlternatives, other.packedAlternatives...)
}

// mergeHistory gives a row the place of its INSERT in the history. After a migration, Kafka may have either of the two.
func (p *insertPairing) mergeHistory(insert *entry) {
	row := &p.row
	switch {
	case p.isPolling(), insert.historyCoverage == rulehistory.BeforeSnapshot:
	case insert.historyCoverage == rulehistory.AroundStart: // after a start by polling, only the row's mark shows who has sent it
		row.expectedPeriods = insert.expectedPeriods
	default:
		row.expectedPeriods, row.historyCoverage = insert.expectedPeriods, insert.historyCoverage
	}
	if !insert.history.has(wasSkippedByPermit) || row.routing.has(isPoison) { // Kafka should have a corrected row
		row.history |= insert.history & wasSkippedByOperator
	}
	migrated := row.columnCount != insert.columnCount || row.routing.has(hasEmptyKey) && !insert.routing.has(hasEmptyKey)
	onlyValueIsEqual := row.value == insert.value && row.content != insert.content
	if row.history.has(cannotBeRebuilt) || migrated && onlyValueIsEqual {
		row.packedAlternatives = append(packAlternative(row.packedAlternatives, insert), insert.packedAlternatives...)
		row.history &^= cannotBeRebuilt
		p.ruleHistory.hasAlternatives = true
	}
}

// merge gives the row what its INSERT knows better.
func (p *insertPairing) merge(insert *entry) {
	row, t := &p.row, p.tables.list[p.row.table]
	p.paired, insert.owner = true, row.owner
	insert.state |= row.state & needsMarking // only the table shows that
	t.observeWrittenBy(row, insert.millis)
	if p.window == nil {
		p.mergeHistory(insert)
	}

	// The partial record of a poison INSERT can equal the whole one of its correction.
	corrected := insert.routing.has(isPoison) && !row.routing.has(isPoison)
	repaired := corrected || row.content != insert.content || p.tables.isMarked(row)
	switch {
	case p.window != nil: // the audit checks what was inserted, whatever became of it
		insert.state |= row.state & isFailedOrSkipped
		row.copyFrom(insert)
	case row.routing.has(matchesNoRule) && !insert.routing.has(matchesNoRule) && !p.isPolling(): // an update excuses only polling
		row.copyFrom(insert)
	case t.usesCommitOrder && row.content == insert.content && !corrected:
		row.kind = kindBinlogRow
		row.seq = insert.seq
		row.millis = insert.millis
		row.writtenMillis = insert.writtenMillis
		ofTable := row.state & (isFailedOrSkipped | awaitsPolling | hasUnpolledStatus)
		row.facts = insert.facts
		row.state |= ofTable
	case row.timing.has(mayBeOutsideRange) || row.millis == 0:
		row.millis, row.writtenMillis = insert.millis, insert.writtenMillis
		row.timing &^= mayBeOutsideRange | timeZoneIsAssumed
	}
	row.joined |= isPairedWithInsert
	row.history |= factIf(mayHaveBeenRepaired, repaired)
	row.insertSeq, row.commitMillis = insert.insertSeq, insert.commitMillis
}
