package audit

import (
	"context"
	"maps"
	"slices"
	"strconv"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// A table's walk normally starts at its cursor. Without a usable cursor, a late start would overlook rows, and an early
// start would search Kafka for rows that were published long ago. This file decides where such a walk starts:
//
//   - A table that has just got its first rule starts at its end, because the audit checks only new rows.
//   - A polled table that has appeared under an existing rule, or that reuses ids after a TRUNCATE, is read from its
//     first row. All its rows may be new, and poll mode has no binlog that would show them.

// initNewTables stores a cursor at the end of each table that has just got its first rule. It does so before the main
// work of the pass, which can fail or take long. If the cursor were stored only after a successful pass, the rows
// inserted until then would never be audited.
func (p *pass) initNewTables(ctx context.Context) error {
	if !slices.ContainsFunc(p.reader.Tables, p.isNewTable) {
		return nil
	}

	// findCurrentEnds fills in the pass, and the pass calls it again later, so use a copy here.
	passCopy := *p
	if err := passCopy.findCurrentEnds(ctx); err != nil {
		return err
	}
	p.storeNewCursors(passCopy.walks)
	return nil
}

// isNewTable reports whether a table has got its first rule since the last pass, and has no cursor yet.
func (p *pass) isNewTable(t outboxread.Table) bool {
	return p.previous.Cursors[t.Name.String()] == nil && !p.hadRules(t.Name)
}

// findWalkStart requires that w.last is set. It sets w.from to one of these starts:
//  1. The stored cursor, if it is usable. This is the normal case.
//  2. A cursor without a value, which stands for the first row. This is for a polled table that has just appeared or
//     that reuses ids. If the table is really an audited table under a new name, the old name's cursor is used.
//  3. nil, in all other cases. The walk then reads no rows, and only yields a cursor at the table's current end.
func (p *pass) findWalkStart(ctx context.Context, w *tableWalk) (err error) {
	// A cursor is usable only if it is for the same column and data type as this walk.
	if c := p.previous.Cursors[w.table.Name.String()]; c != nil && w.canResumeFrom(*c) {
		w.from, w.renamed = c, c.Renamed
	}
	if p.reader.Binlog != nil { // the remaining steps are for poll mode
		return nil
	}

	// The next cursor stores these values, so that the next pass can detect reused ids or a changed primary key.
	if w.createdAt, err = w.createdAtOf(ctx, p.conn, w.last); err != nil {
		return err
	}
	if w.primaryKey, err = w.describePrimaryKey(ctx, p.conn); err != nil {
		return err
	}

	// A table without a usable cursor is read from its start if it has just appeared. A table with one is read from its
	// start only if its ids have started again, which would put new rows behind the cursor.
	readFromStart := p.appearedUnderExistingRule(w.table)
	if w.from != nil {
		readFromStart, err = w.reusesIDs(ctx, p.conn)
	}
	if !readFromStart || err != nil {
		return err
	}

	// Start at the first row, unless resumeRenamedTable finds the cursor of an earlier name. The table may have rows that
	// were published long ago, so p.readFromStart makes the pass count a row without a record as unknown, not as missing.
	p.readFromStart[router.TableName(w.table.Name).String()] = true
	w.from = &cursor{Column: w.column}
	return p.resumeRenamedTable(ctx, w)
}

// appearedUnderExistingRule reports whether a polled table was created or renamed since the last pass, under a rule
// that already existed. Such a table has no cursor, and is not in the list of tables that existed but could not be
// audited. If that list is full, the table may have been omitted from it, so the result is false.
func (p *pass) appearedUnderExistingRule(t outboxread.Table) bool {
	name, known := t.Name.String(), p.previous.UncoveredTables
	return p.hadRules(t.Name) && p.previous.Cursors[name] == nil &&
		!slices.Contains(known, name) && len(known) < maxWalkedTables
}

// uncoveredTables returns the polled tables that exist but cannot be audited, for the next state.UncoveredTables.
func (p *pass) uncoveredTables() (names []string) {
	for i, t := range p.coverage {
		if !t.Covered && !p.walkKeys[p.reader.Tables[i].Name].tableIsAbsent && len(names) < maxWalkedTables {
			names = append(names, t.Table)
		}
	}
	return names
}

// storeNewCursors adds a cursor for each new table among walks, and asks the relay to save a checkpoint.
func (p *pass) storeNewCursors(walks []*tableWalk) {
	cursors := map[string]*cursor{}
	maps.Copy(cursors, p.previous.Cursors)
	for _, w := range walks {
		if !p.isNewTable(w.table) {
			continue
		}

		// Start at the current end, unless the rule history knows where the table ended when the rule took effect. Starting
		// there also audits the rows that were inserted since. atRuleStart.Last is the greatest id at that time, and is
		// usable only if the walk follows the same column. c.CreatedAt belongs to the row at the cursor, so it is cleared
		// when the id is replaced.
		c := w.endCursor()
		atRuleStart, known := p.relevantRuleHistory().ContentAtStart(router.TableName(w.table.Name))
		if known && atRuleStart.Column == w.column {
			c.After, c.CreatedAt = strconv.FormatUint(atRuleStart.Last, 10), ""
		}
		cursors[w.table.Name.String()] = c
	}

	p.previous.Cursors = cursors
	p.withLock(func() { p.state.Cursors = cursors })
	p.relay.Save()
}
