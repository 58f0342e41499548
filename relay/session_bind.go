package relay

import (
	"context"
	"errors"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// The rules name columns, but a row has its values by position, and an ALTER TABLE can move or rename them at any point
// in the binlog. So the pump "binds" each table definition to the rules before it routes the first row with that
// definition. If the columns do not fit, the relay halts at that row.

// boundTables caches the pump's bindings. A binding matches the columns of one table definition to the rules.
type boundTables struct {
	rules        *rulehistory.Recorder // knows the renamed columns; may be nil
	ruleWarnings *ruleWarnings

	bindings map[*event.Table]*router.Binding
	last     boundTable   // of the previous row
	searched *event.Table // the last table for which the unread binlog was searched for renames
}

// boundTable holds what publishRow needs for a table, so that a row costs no map lookup.
type boundTable struct {
	table     *event.Table
	binding   *router.Binding
	rows      prometheus.Counter
	aloneRows prometheus.Counter // nil unless the rows are from the binlog
}

// bind matches a table's columns to the rules. A source returns the same *Table while its definition is unchanged.
func (p *pump) bind(ctx context.Context, t *event.Table) (err error) {
	b, ok := p.tables.bindings[t]
	if !ok {
		if b, err = p.bindRenamed(ctx, t); err != nil {
			return err
		}
		if len(p.tables.bindings) > 1000 { // the bindings of outdated definitions are not removed otherwise
			clear(p.tables.bindings)
		}
		p.tables.bindings[t] = b
		p.tables.ruleWarnings.logNew(p.log, tableName(t), b.Doubts())
	}

	label := p.metrics.tables.Of(tableName(t))
	p.tables.last = boundTable{table: t, binding: b, rows: p.metrics.rows.WithLabelValues(label)}
	if p.from.batch != nil {
		p.tables.last.rows = p.metrics.snapshotRows.WithLabelValues(tableName(t))
	}
	if p.from.fromBinlog { // in poll mode, a series that stays at 0 would claim that the rows were checked
		p.tables.last.aloneRows = p.metrics.aloneRows.WithLabelValues(label)
	}
	return nil
}

// bindRenamed binds a table whose columns may have other names than the rules use. The rename may still be unread, as
// when a new rule is deployed together with its migration.
func (p *pump) bindRenamed(ctx context.Context, t *event.Table) (*router.Binding, error) {
	b, err := p.tables.rules.Renames().Bind(p.opts.Router, t)
	if p.tables.rules == nil || p.opts.Target.RuleHistory.Unread == nil || !errors.As(err, new(*router.ColumnError)) {
		return b, err
	}

	// Search the unread binlog for a rename, but only once, because an operator may skip many rows of one table.
	if p.tables.searched != t {
		p.activity.enter(phaseWaiting)
		defer p.activity.enter(phaseWorking)
		p.sink.Flush()
		unread := p.opts.Target.RuleHistory.Unread(ctx, p.tracker.Position().Set, p.opts.Tables)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		p.tables.searched = t
		p.tables.rules.Foresee(unread.Columns)
	}
	return p.tables.rules.Renames().Bind(p.opts.Router, t)
}

// haltUnlessSkipped halts at a row whose columns do not fit the rules, unless the operator has skipped it.
func (p *pump) haltUnlessSkipped(err error) error {
	if errors.Is(err, context.Canceled) {
		return err
	}

	e := &columnsError{position: p.position(), table: tableName(p.row.Table), err: err}
	if p.poison.skips.find(e.position, e.table, "") != nil {
		p.poison.onFailed(e.position, "skipped", "skipped: "+err.Error())
		p.poison.onSkipped(e.position)
		return nil
	}
	return &HaltError{Source: e, commitMicros: p.from.commitMicros}
}

func tableName(t *event.Table) string { return t.Schema + "." + t.Name }
