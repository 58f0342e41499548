package audit

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// awayMemory is how long the cursor of a polled table outlasts the table, which a migration may rename and bring back.
const awayMemory = 24 * time.Hour

// retiredRules returns the last rules of the tables that have lost them since the previous pass. This pass audits their
// last rows, unless reading keeps failing: the operator may be taking them apart.
func (p *pass) retiredRules() rulehistory.Rules {
	var failing bool
	p.update(func() { failing = p.err != nil && p.failedIn == reading })
	if failing || p.last.Through.IsZero() {
		return nil
	}
	return p.history.RulesRemovedSince(p.last.Through)
}

// isRetired reports whether none of today's rules covers a table.
func (p *pass) isRetired(table string) bool {
	name, err := router.ParseTableName(table)
	return err == nil && !anyCovers(p.o.Rules, binlog.TableName(name))
}

func (p *pass) exists(table string) bool {
	return slices.ContainsFunc(p.rows.Tables, func(t outboxread.Table) bool {
		return t.Name.String() == table && !p.keys[t.Name].absent
	})
}

// followRename lets a polled table that has appeared continue from the cursor of one that is gone. The proof is that
// it has that cursor's row. Its earlier rows were audited under the former name.
func (p *pass) followRename(ctx context.Context, w *walk) error {
	for name, c := range p.last.Cursors {
		after, _ := strconv.ParseUint(c.After, 10, 64)
		reached, last := w.bounds()
		hasSameKeys := c.Key == w.key && w.continues(*c)
		isInUnreadRange := reached < after && after <= last
		if c.Stamp == "" || !hasSameKeys || !isInUnreadRange || p.exists(name) {
			continue
		}
		stamp, err := w.stampAt(ctx, p.conn, c.After)
		if err != nil {
			return err
		}
		if stamp == c.Stamp {
			w.from, w.renamed = c, true
		}
	}
	return nil
}

// keepRenamedCursors adds the cursors of the tables that the binlog has renamed away, and whose rules may follow.
func (p *pass) keepRenamedCursors(cursors map[string]*cursor) {
	for _, t := range p.rows.Tables {
		name := t.Name.String()
		// A pass that is behind does not wait for the relay to read the rename.
		renamed := p.behind || p.rows.Renames.RenamedTo(t.Name) != t.Name
		if renamed && p.keys[t.Name].absent && p.last.Cursors[name] != nil {
			cursors[name] = p.awayCursor(t.Name)
		}
	}
}

// keepAwayCursors adds the cursors of the tables that do not exist now.
func (p *pass) keepAwayCursors(cursors map[string]*cursor, now time.Time) {
	if p.position != nil { // the binlog has the rows of a table that comes back
		p.keepRenamedCursors(cursors)
		return
	}
	for _, name := range slices.Sorted(maps.Keys(p.last.Cursors)) {
		if cursors[name] != nil || p.exists(name) || p.isRetired(name) {
			continue
		}
		c := *p.last.Cursors[name]
		c.Away = earliest(c.Away, p.last.Through)
		if now.Sub(c.Away) < awayMemory && len(cursors) < maxWalked {
			cursors[name] = &c
		}
	}
}

// recordsSince returns a time before the rows of the pass were published.
func (p *pass) recordsSince() time.Time {
	since := p.last.Through
	for _, w := range p.walks {
		if w.from != nil {
			since = earliest(since, w.from.Away)
		}
	}
	return since
}
