package verify

import (
	"context"

	"outbox-relay/internal/table/rulehistory"
)

// A row that is still in its table comes from the table and from the binlog. Pairing makes one entry of the two, so
// that the row is counted and repaired once. The table's version stands for it, since the row may have been updated.

// pairing is the rows of one table with one id. An id can be used again after its row was deleted.
type pairing struct {
	*question
	tables *tableSet
	ledger *ledger
	past   *past

	ctx         context.Context
	row, insert entry // the last row of the table, and the newest INSERT that equals no row; seq is 0 for none
	paired      bool  // row has its INSERT
	equal       int   // rows with the content of row that have no INSERT yet
}

func (p *pairing) visit(e *entry) error {
	p.Progress.Count()
	sameContent := p.row.seq != 0 && e.content == p.row.content
	switch {
	case e.kind == kindTableRow:
		if !sameContent {
			p.equal = 0
		}
		p.equal++
		p.paired = false
		return p.replace(&p.row, e)
	case sameContent && p.equal > 0:
		p.equal--
		if !p.paired {
			p.merge(e)
		}
		return nil
	case e.seq > p.insert.seq:
		return p.replace(&p.insert, e)
	}
	return p.ledger.add(p.ctx, e)
}

func (p *pairing) end() error {
	switch {
	case p.row.seq == 0 || p.paired || p.insert.seq == 0:
	case p.window != nil && !p.window.Updated && p.row.key != p.insert.key && p.row.periods == p.insert.periods:
		p.row.joined |= rekeyed // no UPDATE explains that, so both are compared
	case p.request.Until.IsZero() || !p.row.timing.has(doubtful): // otherwise it need not be the one inserted in the range
		p.merge(&p.insert)
		p.insert.seq = 0
	}
	if err := p.replace(&p.row, &entry{}); err != nil {
		return err
	}
	return p.replace(&p.insert, &entry{})
}

// replace passes on the entry that is held, and holds a copy of next.
func (p *pairing) replace(held, next *entry) (err error) {
	if held.seq != 0 && !held.timing.has(outside) {
		err = p.ledger.add(p.ctx, held)
	}
	held.copyFrom(next)
	return err
}

// copyFrom makes e a copy of other that keeps e's memory.
func (e *entry) copyFrom(other *entry) {
	id, forms := e.id[:0], e.forms[:0]
	*e = *other
	e.id, e.forms = id, forms
	e.id = append(e.id, other.id...)
	e.forms = append(e.forms, other.forms...)
}

// mergePast gives a row the place of its INSERT in the history. After a migration, Kafka may have either of the two.
func (p *pairing) mergePast(insert *entry) {
	row := &p.row
	switch {
	case p.polls(), insert.era == rulehistory.BeforeSnapshot:
	case insert.era == rulehistory.AroundStart: // after a start by polling, only the row's mark shows who has sent it
		row.due = insert.due
	default:
		row.due, row.era = insert.due, insert.era
	}
	if !insert.history.has(underPermit) || row.shape.has(poison) { // Kafka should have a corrected row
		row.history |= insert.history & skippedByHand
	}
	migrated := row.columns != insert.columns || row.shape.has(emptyKey) && !insert.shape.has(emptyKey)
	onlyValueIsEqual := row.value == insert.value && row.content != insert.content
	if row.history.has(unbuilt) || migrated && onlyValueIsEqual {
		row.forms = append(appendForm(row.forms, insert), insert.forms...)
		row.history &^= unbuilt
		p.past.varied = true
	}
}

// merge gives the row what its INSERT knows better.
func (p *pairing) merge(insert *entry) {
	row, t := &p.row, p.tables.list[p.row.table]
	p.paired, insert.owner = true, row.owner
	insert.state |= row.state & markable // only the table shows that
	t.writtenBy(row, insert.millis)
	if p.window == nil {
		p.mergePast(insert)
	}

	// The partial record of a poison INSERT can equal the whole one of its correction.
	corrected := insert.shape.has(poison) && !row.shape.has(poison)
	repaired := corrected || row.content != insert.content || p.tables.isMarked(row)
	switch {
	case p.window != nil: // the audit checks what was inserted, whatever became of it
		insert.state |= row.state & dropped
		row.copyFrom(insert)
	case row.shape.has(ignored) && !insert.shape.has(ignored) && !p.polls(): // an update excuses only polling
		row.copyFrom(insert)
	case t.commitOrder && row.content == insert.content && !corrected:
		row.kind = kindBinlogRow
		row.seq = insert.seq
		row.millis = insert.millis
		row.written = insert.written
		ofTable := row.state & (dropped | waiting | foreignStatus)
		row.facts = insert.facts
		row.state |= ofTable
	case row.timing.has(doubtful) || row.millis == 0:
		row.millis, row.written = insert.millis, insert.written
		row.timing &^= doubtful | assumedZone
	}
	row.joined |= logged
	row.history |= when(maybeRepaired, repaired)
	row.inserted, row.committed = insert.inserted, insert.committed
}
