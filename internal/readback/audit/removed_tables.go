package audit

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// A table can leave the audit while its last rows are still unchecked: its rule is removed, or the table is dropped or
// renamed. This file keeps those rows from being overlooked. If the rule is removed, one more pass of the audit reads
// the table under the old rule. If the table disappears, its cursor is kept, so that the audit can continue from there
// if the table comes back, possibly under another name. In binlog mode, that is done only for a renamed table.

// absentCursorLifetime is how long the cursor of a polled table is kept after the table has disappeared. A migration
// may rename a table and later rename it back.
const absentCursorLifetime = 24 * time.Hour

// findRemovedRules returns the last rules of the tables that have lost all their rules since the previous pass, so that
// this pass can audit their last rows. It returns nil if the last attempt failed while reading: the operator may be
// dismantling those tables, and they must not block the audit forever.
func (p *pass) findRemovedRules() rulehistory.Rules {
	var failing bool
	p.withLock(func() { failing = p.err != nil && p.failedStage == stageRead })
	if failing || p.previous.Through.IsZero() {
		return nil
	}
	return p.ruleHistory.RulesRemovedSince(p.previous.Through)
}

// hasNoRule reports whether none of the current rules applies to a table.
func (p *pass) hasNoRule(table string) bool {
	name, err := router.ParseTableName(table)
	return err == nil && !anyRuleCovers(p.opts.Rules, catalog.TableName(name))
}

// tableExists reports whether a table is among the tables of this pass, and is present. A table that the account may
// not read counts as absent.
func (p *pass) tableExists(table string) bool {
	return slices.ContainsFunc(p.reader.Tables, func(t outboxread.Table) bool {
		return t.Name.String() == table && !p.walkKeys[t.Name].tableIsAbsent
	})
}

// resumeRenamedTable is called for a polled table that is about to be read from its start. It checks whether the table
// is really a vanished table under a new name, which is assumed if it has the row at that table's cursor, with the same
// id and created_at. The walk then starts at that cursor, because the earlier rows were audited under the old name. If
// several cursors match, the one with the greatest id is used.
//
// The caller, findWalkStart, has set w.from to an empty cursor, which stands for the first row. Setting w.renamed tells
// the pass that position headers may have the old name, and so do not identify the rows.
func (p *pass) resumeRenamedTable(ctx context.Context, w *tableWalk) error {
	for name, c := range p.previous.Cursors {
		after, _ := strconv.ParseUint(c.After, 10, 64)
		// reached is the id of w.from: 0 at first, and then that of the best cursor so far. last is this table's greatest id.
		reached, last := w.idBounds()
		hasSameKeys := c.PrimaryKey == w.primaryKey && w.canResumeFrom(*c)
		isInUnreadRange := reached < after && after <= last
		// A cursor qualifies only if it has a created_at to compare, and its table no longer exists. That table must have had
		// the same primary key, and must have been read by the same column (canResumeFrom).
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

// keepRenamedCursors adds to cursors the previous cursor of each table that is absent because it was renamed. The
// table's rule may follow the rename, and the audit then continues from that cursor. It is used in binlog mode.
func (p *pass) keepRenamedCursors(cursors map[string]*cursor) {
	for _, t := range p.reader.Tables {
		name := t.Name.String()
		// A pass that is catching up has waited for the relay only up to an earlier point. The relay may not have read the
		// rename yet, so any absent table may have been renamed. RenamedTo returns the same name for a table that was not
		// renamed.
		renamed := p.isCatchingUp || p.reader.Renames.RenamedTo(t.Name) != t.Name
		if renamed && p.walkKeys[t.Name].tableIsAbsent && p.previous.Cursors[name] != nil {
			cursors[name] = p.suspendedCursor(t.Name)
		}
	}
}

// keepAbsentCursors adds to cursors, which the next pass will start from, the cursors of the tables that do not exist
// now.
func (p *pass) keepAbsentCursors(cursors map[string]*cursor, now time.Time) {
	// In binlog mode (p.position is set), the binlog shows the rows of a table that comes back, so only a renamed table
	// needs its cursor.
	if p.position != nil {
		p.keepRenamedCursors(cursors)
		return
	}

	for _, name := range slices.Sorted(maps.Keys(p.previous.Cursors)) {
		// Keep only the cursors of absent tables that still have a rule, and that have no new cursor yet.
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

// earliestPublishTime returns the time from which the rows of this pass can have been published. That is the end of the
// previous pass, or earlier if this pass reads a table that was absent or unreadable for a while.
func (p *pass) earliestPublishTime() time.Time {
	since := p.previous.Through
	for _, w := range p.walks {
		if w.from != nil {
			since = earliest(since, w.from.SuspendedAt)
		}
	}
	return since
}
