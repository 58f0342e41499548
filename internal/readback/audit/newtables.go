package audit

import (
	"context"
	"maps"
	"slices"
	"strconv"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// beginNewTables stores the end of each table that has got its first rule. If that waited for the end of a
// pass, the rows until then would never be audited.
func (p *pass) beginNewTables(ctx context.Context) error {
	if !slices.ContainsFunc(p.rows.Tables, p.isNew) {
		return nil
	}
	scout := *p
	if err := scout.chooseRows(ctx); err != nil {
		return err
	}
	p.storeNewCursors(scout.walks)
	return nil
}

func (p *pass) isNew(t outboxread.Table) bool {
	return p.last.Cursors[t.Name.String()] == nil && !p.hadRules(t.Name)
}

// findStart sets where a walk begins. A polled table is read from its beginning if it has appeared or reuses its ids.
func (p *pass) findStart(ctx context.Context, w *walk) (err error) {
	if c := p.last.Cursors[w.table.Name.String()]; c != nil && w.continues(*c) {
		w.from, w.renamed = c, c.Renamed
	}
	if p.rows.Binlog != nil {
		return nil
	}
	if w.stamp, err = w.stampAt(ctx, p.conn, w.last); err != nil {
		return err
	}
	if w.key, err = w.primaryKey(ctx, p.conn); err != nil {
		return err
	}
	whole := p.hasAppeared(w.table)
	if w.from != nil {
		whole, err = w.reusesIDs(ctx, p.conn)
	}
	if !whole || err != nil {
		return err
	}
	p.appeared[router.TableName(w.table.Name).String()] = true
	w.from = &cursor{Column: w.column}
	return p.followRename(ctx, w)
}

// hasAppeared reports whether a polled table has come under an existing rule since the last pass. No binlog has its
// first rows.
func (p *pass) hasAppeared(t outboxread.Table) bool {
	name, known := t.Name.String(), p.last.Unwalked
	return p.hadRules(t.Name) && p.last.Cursors[name] == nil &&
		!slices.Contains(known, name) && len(known) < maxWalked
}

// unwalked returns the next value of state.Unwalked.
func (p *pass) unwalked() (names []string) {
	for i, t := range p.covered {
		if !t.Covered && !p.keys[p.rows.Tables[i].Name].absent && len(names) < maxWalked {
			names = append(names, t.Table)
		}
	}
	return names
}

func (p *pass) storeNewCursors(walks []*walk) {
	cursors := map[string]*cursor{}
	maps.Copy(cursors, p.last.Cursors)
	for _, w := range walks {
		if !p.isNew(w.table) {
			continue
		}
		c := w.end()
		then, known := p.earlierRules().ContentAtStart(router.TableName(w.table.Name))
		if known && then.Column == w.column { // the end when the rule took effect
			c.After, c.Stamp = strconv.FormatUint(then.Last, 10), ""
		}
		cursors[w.table.Name.String()] = c
	}
	p.last.Cursors = cursors
	p.update(func() { p.state.Cursors = cursors })
	p.relay.Save()
}
