package afterpublish

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

// Renames is what the relay knows of renamed tables and columns. It must be safe for concurrent use.
type Renames interface {
	// RenamedTo returns the name that a table has got, or else its argument. awaited means that the configured rules
	// have that name already. The rename may then be still to come.
	RenamedTo(binlog.TableName) (now binlog.TableName, awaited bool)
	// KnownThrough reports whether the relay has read the renames up to a time, or will read no more.
	KnownThrough(time.Time) bool
	// Bind is Router.Bind, but also finds columns under their other names.
	Bind(*router.Router, *event.Table) (*router.Binding, error)
}

func (o *Options) renamedTo(name binlog.TableName) (now binlog.TableName, awaited bool) {
	if o.Renames == nil {
		return name, false
	}
	return o.Renames.RenamedTo(name)
}

// currentName is binlog.Options.RenamedTo.
func (o *Options) currentName(name binlog.TableName) binlog.TableName {
	now, _ := o.renamedTo(name)
	return now
}

func (o *Options) bind(rules *router.Router, t *event.Table) (*router.Binding, error) {
	if o.Renames == nil {
		return rules.Bind(t)
	}
	return o.Renames.Bind(rules, t)
}

// policyOf returns the policy for rows that a table had under a name. Its rules may have followed it to another.
func (o *Options) policyOf(name binlog.TableName, foldCase bool) outbox.Policy {
	policy, watched := o.Rules.PolicyOf(name, foldCase)
	if !watched {
		policy, _ = o.Rules.PolicyOf(o.currentName(name), foldCase)
	}
	return policy
}

// describeCurrentTable is Rules.Describe for the table that now has the rows which were written under a name.
func (w *writer) describeCurrentTable(ctx context.Context, name binlog.TableName) (*Table, error) {
	rules, conn, foldCase := w.o.Rules, w.session.Conn, w.session.FoldCase
	now, awaited := w.o.renamedTo(name)
	if _, watched := rules.PolicyOf(name, foldCase); !watched {
		return Describe(ctx, rules, conn, now, foldCase)
	}
	t, missing := Describe(ctx, rules, conn, name, foldCase)
	if now == name || !mysqlconn.TableMissing(missing) {
		return t, missing
	}
	named := slices.ContainsFunc(rules, func(r outbox.Rule) bool {
		return !r.Table.IsPattern() && r.Covers(name, foldCase)
	})
	if named && !awaited { // the rule will follow, or a copy with these rows will get the name
		return nil, problem.Wrap(fmt.Errorf("it was renamed to %s", now),
			problem.Do("change the table's name in its rule to the new name, and reload"))
	}
	var moved outbox.Rules
	for _, r := range rules {
		if r.Covers(name, foldCase) {
			r.Table = now
			moved = append(moved, r)
		}
	}
	if t, err := Describe(ctx, moved, conn, now, foldCase); awaited || !mysqlconn.Denied(err) {
		return t, err
	}
	return nil, missing // it has left its pattern, probably for good
}

// errTableMissing is the error of a table that is gone, until the relay has read whether it was dropped or renamed.
var errTableMissing = errors.New("the table is gone")

// isMissingUnexplained reports whether a table has vanished, and the relay has yet to read why. mu must be held.
func (m *Marker) isMissingUnexplained(table binlog.TableName) bool {
	at, vanished := m.missingSince[table]
	return vanished && !m.o.Renames.KnownThrough(at)
}

// writeBinlogBatch is write for rows of the binlog. It returns errTableMissing if their table may have another name.
func (m *Marker) writeBinlogBatch(ctx context.Context, w *writer, b *batch) error {
	exists, err := m.writeBatch(ctx, w, b)
	if err != nil || m.o.Renames == nil || len(b.Rows) == 0 {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	switch _, explained := m.missingSince[b.Table]; { // its batches have waited for that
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

// abandonIfRenamed counts the rows of a table that cannot be found. If it was dropped, no row is left to mark. mu must
// be held.
func (m *Marker) abandonIfRenamed(table binlog.TableName) {
	if now, awaited := m.o.renamedTo(table); now != table && !awaited {
		m.reportAbandoned(reasonChanged, "table", table.String(), "renamed_to", now.String())
	}
}
