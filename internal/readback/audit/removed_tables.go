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

// absentCursorLifetime is how long the cursor of a polled table outlasts the table, which a migration may rename and bring back.
const absentCursorLifetime = 24 * time.Hour

// findRemovedRules returns the last rules of the tables that have lost them since the previous pass. This pass audits their
// last rows, unless reading keeps failing: the operator may be taking them apart.
func (p *pass) findRemovedRules() rulehistory.Rules {
	var failing bool
	p.withLock(func() { failing = p.err != nil && p.failedStage == stageRead })
	if failing || p.previous.Through.IsZero() {
		return nil
	}
	return p.ruleHistory.RulesRemovedSince(p.previous.Through)
}

// hasNoRule reports whether none of today's rules covers a table.
func (p *pass) hasNoRule(table string) bool {
	name, err := router.ParseTableName(table)
	return err == nil && !anyRuleCovers(p.opts.Rules, binlog.TableName(name))
}

func (p *pass) tableExists(table string) bool {
	return slices.ContainsFunc(p.reader.Tables, func(t outboxread.Table) bool {
		return t.Name.String() == table && !p.walkKeys[t.Name].tableIsAbsent
	})
}

// resumeRenamedTable lets a polled table that has appeared continue from the cursor of one that is gone. The proof is that
// it has that cursor's row. Its earlier rows were audited under the former name.
func (p *pass) resumeRenamedTable(ctx context.Context, w *tableWalk) error {
	for name, c := range p.previous.Cursors {
		after, _ := strconv.ParseUint(c.After, 10, 64)
		reached, last := w.idBounds()
		hasSameKeys := c.PrimaryKey == w.primaryKey && w.canResumeFrom(*c)
		isInUnreadRange := reached < after && after <= last
		if c.CreatedAt == "" || !hasSameKeys || !isInUnreadRange || p.tableExists(name) {
			continue
		}
		createdAt, err := w.createdAtOf(ctx, p.conn, c.After)
		if err != nil {
			return err
		}
		if createdAt == c.CreatedAt {
			w.from, w.renamed = c, true
		}
	}
	return nil
}

// keepRenamedCursors adds the cursors of the tables that the binlog has renamed away, and whose rules may follow.
func (p *pass) keepRenamedCursors(cursors map[string]*cursor) {
	for _, t := range p.reader.Tables {
		name := t.Name.String()
		// A pass that is behind does not wait for the relay to read the rename.
		renamed := p.isCatchingUp || p.reader.Renames.RenamedTo(t.Name) != t.Name
		if renamed && p.walkKeys[t.Name].tableIsAbsent && p.previous.Cursors[name] != nil {
			cursors[name] = p.suspendedCursor(t.Name)
		}
	}
}

// keepAbsentCursors adds the cursors of the tables that do not exist now.
func (p *pass) keepAbsentCursors(cursors map[string]*cursor, now time.Time) {
	if p.position != nil { // the binlog has the rows of a table that comes back
		p.keepRenamedCursors(cursors)
		return
	}
	for _, name := range slices.Sorted(maps.Keys(p.previous.Cursors)) {
		if cursors[name] != nil || p.tableExists(name) || p.hasNoRule(name) {
			continue
		}
		c := *p.previous.Cursors[name]
		c.SuspendedAt = earliest(c.SuspendedAt, p.previous.Through)
		if now.Sub(c.SuspendedAt) < absentCursorLifetime && len(cursors) < maxWalkedTables {
			cursors[name] = &c
		}
	}
}

// earliestPublishTime returns a time before the rows of the pass were published.
func (p *pass) earliestPublishTime() time.Time {
	since := p.previous.Through
	for _, w := range p.walks {
		if w.from != nil {
			since = earliest(since, w.from.SuspendedAt)
		}
	}
	return since
}
