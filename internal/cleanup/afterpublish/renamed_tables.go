package afterpublish

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

// This file finds a table's rows after the table was renamed. The marker reads the binlog behind the relay, so it may
// see an INSERT into "outbox" when the table is already called "events". The relay's own reader is ahead, and provides
// the renames that it has read through the interface Renames.
//
// If a table is missing, the relay may not have read the reason yet. Assuming a DROP would leave the rows of a renamed
// table unmarked. So the marker postpones the table's batches until the relay has read the binlog up to the time at
// which the table was found missing, and then tries again.

// Renames provides the renames of tables and columns that the relay has read. It must be safe for concurrent use.
type Renames interface {
	// RenamedTo returns the new name of a table, or the same name if the table was not renamed. awaited is set if the new
	// name comes from the configured rules, which were changed first. The RENAME TABLE may then not have happened yet.
	RenamedTo(table catalog.TableName) (now catalog.TableName, awaited bool)
	// KnownThrough reports whether the relay has read all renames up to the given time, or will not read any further.
	KnownThrough(time.Time) bool
	// Bind is like Router.Bind, but also finds a renamed column under its other name.
	Bind(*router.Router, *event.Table) (*router.Binding, error)
}

func (o *Options) renamedTo(name catalog.TableName) (now catalog.TableName, awaited bool) {
	if o.Renames == nil {
		return name, false
	}
	return o.Renames.RenamedTo(name)
}

// currentName returns the name that a table has after all known renames.
func (o *Options) currentName(name catalog.TableName) catalog.TableName {
	now, _ := o.renamedTo(name)
	return now
}

// bind binds rules to the columns of t, allowing for renamed columns.
func (o *Options) bind(rules *router.Router, t *event.Table) (*router.Binding, error) {
	if o.Renames == nil {
		return rules.Bind(t)
	}
	return o.Renames.Bind(rules, t)
}

// policyOf returns the after_publish policy for rows that were written under the given table name. If no rule covers
// that name, it uses the table's current name, because the rule may have been changed to follow a rename.
func (o *Options) policyOf(name catalog.TableName, foldCase bool) outbox.Policy {
	policy, watched := o.Rules.PolicyOf(name, foldCase)
	if !watched {
		policy, _ = o.Rules.PolicyOf(o.currentName(name), foldCase)
	}
	return policy
}

// describeCurrentTable reads the definition of the table that now contains the rows that were written under name.
func (w *writer) describeCurrentTable(ctx context.Context, name catalog.TableName) (*Table, error) {
	rules, conn, foldCase := w.o.Rules, w.session.Conn, w.session.FoldCase
	now, awaited := w.o.renamedTo(name)

	// If no rule covers the old name, the rules have followed the rename.
	if _, watched := rules.PolicyOf(name, foldCase); !watched {
		return Describe(ctx, rules, conn, now, foldCase)
	}

	// A rule covers the old name. Use that name unless the table is missing and is known to have been renamed.
	t, missing := Describe(ctx, rules, conn, name, foldCase)
	if now == name || !mysqlconn.TableMissing(missing) {
		return t, missing
	}

	// If a rule names the table exactly, fail so that the rows wait. Either the operator will update the rule, or a copy
	// of the table with the same rows will get the old name, as in an online schema change. If the rename is awaited, the
	// configured rules have the new name already, so there is nothing for the operator to do.
	named := slices.ContainsFunc(rules, func(r outbox.Rule) bool {
		return !r.Table.IsPattern() && r.Covers(name, foldCase)
	})
	if named && !awaited {
		return nil, problem.Wrap(fmt.Errorf("it was renamed to %s", now),
			problem.Do("change the table's name in its rule to the new name, and reload"))
	}

	// Otherwise, apply the rules for the old name to the new name.
	var moved outbox.Rules
	for _, r := range rules {
		if r.Covers(name, foldCase) {
			r.Table = now
			moved = append(moved, r)
		}
	}
	// Return that result, unless access is denied to a new name that the configured rules do not have (not awaited).
	if t, err := Describe(ctx, moved, conn, now, foldCase); awaited || !mysqlconn.Denied(err) {
		return t, err
	}

	// The table was renamed out of its rule's pattern, probably for good, and the relay has no privileges on the new name.
	// Treat the table as dropped.
	return nil, missing
}

// errTableMissing means that a table was not found, and that the relay has yet to read whether it was dropped or
// renamed.
var errTableMissing = errors.New("the table is gone")

// isMissingUnexplained reports whether it is too early to know why a table is missing. That is so until the relay's
// reader has reached the time at which the table was found missing. mu must be held.
func (m *Marker) isMissingUnexplained(table catalog.TableName) bool {
	at, vanished := m.missingSince[table]
	return vanished && !m.o.Renames.KnownThrough(at)
}

// writeBinlogBatch writes a batch of rows from the binlog. The first time that it finds the table missing, it returns
// errTableMissing, so that the caller postpones the batch. If the table is still missing when the batch is retried, the
// rows are left alone and the result is nil.
func (m *Marker) writeBinlogBatch(ctx context.Context, w *writer, b *batch) error {
	exists, err := m.writeBatch(ctx, w, b)
	// There is no reason to wait for an explanation if renames are not tracked, or if the batch has no rows.
	if err != nil || m.o.Renames == nil || len(b.Rows) == 0 {
		return err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	// missingSince has the time at which each table was first found missing. Batches are retried only once
	// isMissingUnexplained is false. So if the table already has an entry, the relay has read the reason.
	switch _, explained := m.missingSince[b.Table]; {
	case exists:
		delete(m.missingSince, b.Table)
	case explained:
		m.abandonIfRenamed(b.Table)
	default:
		if len(m.missingSince) == maxCachedTables {
			clear(m.missingSince)
		}
		m.missingSince[b.Table] = time.Now()
		return errTableMissing
	}
	return nil
}

// abandonIfRenamed reports the rows of a missing table as abandoned if the table was renamed, because they stay
// unmarked under the new name. A dropped table has no rows left, so it is not reported. mu must be held.
func (m *Marker) abandonIfRenamed(table catalog.TableName) {
	// An awaited rename is known only from the rules and may not have happened, so it does not count.
	if now, awaited := m.o.renamedTo(table); now != table && !awaited {
		m.reportAbandoned(reasonChanged, "table", table.String(), "renamed_to", now.String())
	}
}
