package audit

import (
	"context"
	"maps"
	"slices"
	"strconv"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// initNewTables stores the end of each table that has got its first rule. If that waited for the end of a
// pass, the rows until then would never be audited.
func (p *pass) initNewTables(ctx context.Context) error {
	if !slices.ContainsFunc(p.reader.Tables, p.isNewTable) {
		return nil
	}
	passCopy := *p
	if err := passCopy.findCurrentEnds(ctx); err != nil {
		return err
	}
	p.storeNewCursors(passCopy.walks)
	return nil
}

func (p *pass) isNewTable(t outboxread.Table) bool {
	return p.previous.Cursors[t.Name.String()] == nil && !p.hadRules(t.Name)
}

// findWalkStart sets where a walk begins. A polled table is read from its beginning if it has appeared or reuses its ids.
func (p *pass) findWalkStart(ctx context.Context, w *tableWalk) (err error) {
	if c := p.previous.Cursors[w.table.Name.String()]; c != nil && w.canResumeFrom(*c) {
		w.from, w.renamed = c, c.Renamed
	}
	if p.reader.Binlog != nil {
		return nil
	}
	if w.createdAt, err = w.createdAtOf(ctx, p.conn, w.last); err != nil {
		return err
	}
	if w.primaryKey, err = w.describePrimaryKey(ctx, p.conn); err != nil {
		return err
	}
	readFromStart := p.appearedUnderExistingRule(w.table)
	if w.from != nil {
		readFromStart, err = w.reusesIDs(ctx, p.conn)
	}
	if !readFromStart || err != nil {
		return err
	}
	p.readFromStart[router.TableName(w.table.Name).String()] = true
	w.from = &cursor{Column: w.column}
	return p.resumeRenamedTable(ctx, w)
}

// appearedUnderExistingRule reports whether a polled table has come under an existing rule since the last pass. No binlog has its
// first rows.
func (p *pass) appearedUnderExistingRule(t outboxread.Table) bool {
	name, known := t.Name.String(), p.previous.UncoveredTables
	return p.hadRules(t.Name) && p.previous.Cursors[name] == nil &&
		!slices.Contains(known, name) && len(known) < maxWalkedTables
}

// uncoveredTables returns the next value of state.Unwalked.
func (p *pass) uncoveredTables() (names []string) {
	for i, t := range p.coverage {
		if !t.Covered && !p.walkKeys[p.reader.Tables[i].Name].tableIsAbsent && len(names) < maxWalkedTables {
			names = append(names, t.Table)
		}
	}
	return names
}

func (p *pass) storeNewCursors(walks []*tableWalk) {
	cursors := map[string]*cursor{}
	maps.Copy(cursors, p.previous.Cursors)
	for _, w := range walks {
		if !p.isNewTable(w.table) {
			continue
		}
		c := w.endCursor()
		atRuleStart, known := p.relevantRuleHistory().ContentAtStart(router.TableName(w.table.Name))
		if known && atRuleStart.Column == w.column { // the end when the rule took effect
			c.After, c.CreatedAt = strconv.FormatUint(atRuleStart.Last, 10), ""
		}
		cursors[w.table.Name.String()] = c
	}
	p.previous.Cursors = cursors
	p.withLock(func() { p.state.Cursors = cursors })
	p.relay.Save()
}
