package preflight

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/snapshot"
	"outbox-relay/internal/table/misfit"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// tables checks each outbox table against the rules.
func (q *source) tables(ctx context.Context) {
	rules, err := router.New(router.Options{Rules: q.plan.Rules, FoldCase: q.server.FoldCase})
	if err != nil {
		q.add(Unknown, checks.Tables, "the rules cannot be compiled: %v", err)
		return
	}
	seen := map[router.TableName]bool{}
	for _, name := range rules.Tables() {
		if name.IsPattern() {
			q.pattern(ctx, rules, name, seen)
		} else {
			seen[name] = true
			q.table(ctx, rules, name)
		}
	}
}

// pattern checks the tables that match a pattern now, except those already seen.
func (q *source) pattern(ctx context.Context, rules *router.Router, name router.TableName,
	seen map[router.TableName]bool) {
	id := checks.ID{Name: checks.Tables, Subject: name.String()}
	found, err := catalog.MatchingTables(ctx, q.conn.Conn, statementTimeout, catalog.TableName(name), q.server.FoldCase)
	if err != nil {
		q.addFor(id, Unknown, "%v", err)
		return
	}
	hidden := q.hiddenPattern(id, name, len(found))
	if len(found) == 0 {
		if !hidden {
			q.exists(id, name)
		}
		return
	}
	const most = 20
	var names []string
	for _, t := range found[:min(most, len(found))] {
		names = append(names, router.TableName(t).String())
	}
	if len(found) > most {
		names = append(names, "...")
	}
	q.addFor(id, OK, "%d match now: %s", len(found), strings.Join(names, ", "))
	for _, t := range found {
		if one := (router.TableName{Schema: t.Schema, Name: t.Name}); !seen[one] {
			seen[one] = true
			q.table(ctx, rules, one)
		}
	}
}

func (q *source) table(ctx context.Context, rules *router.Router, name router.TableName) {
	id := checks.ID{Name: checks.Table, Subject: name.String()}
	if q.server.FoldCase {
		name = router.TableName{Schema: strings.ToLower(name.Schema), Name: strings.ToLower(name.Name)}
	}
	if !q.exists(id, name) {
		return
	}
	if _, err := q.query("SELECT 1 FROM " + tableGrant(name).On + " LIMIT 0"); err != nil {
		q.unreadable(id, name, err)
		return
	}
	described, engine, err := q.describe(ctx, name)
	if err != nil {
		q.addFor(id, Unknown, "the table's columns cannot be read: %v", err)
		return
	}
	t := &event.Table{
		Schema: name.Schema, Name: name.Name, Columns: described.EventColumns(), HasNames: true, HasSigns: true,
	}
	binding, err := q.bind(id, rules, t)
	if err != nil {
		for _, p := range misfit.Explain(name, err) {
			q.addFor(id, Failed, "%s", p.What).advise(p.Steps...)
		}
		return
	}
	for _, d := range binding.Doubts() {
		state := Warning
		if d.Certain {
			state = Failed
		}
		q.add(state, "rules of "+name.String(), "%s", d).with(Tolerated)
	}
	q.findOmittable(ctx, described, binding)
	q.delay(name, t)
	if !engine.transactional {
		q.addFor(id, Warning, "the table's engine %s has no transactions, so rolled-back rows are published too",
			engine.name).
			do("use InnoDB", "ALTER TABLE "+sqlname.Quote(name.Schema)+"."+sqlname.Quote(name.Name)+" ENGINE=InnoDB;")
		return
	}
	q.addFor(id, OK, "%d columns fit the rules, engine %s", len(t.Columns), engine.name)
}

// bind fits the rules to a table as the relay does. It warns if that needs another name of a renamed column.
func (q *source) bind(id checks.ID, rules *router.Router, t *event.Table) (*router.Binding, error) {
	binding, err := rules.Bind(t)
	missing, ok := errors.AsType[*router.ColumnError](err)
	if !ok || q.plan.stored == nil {
		return binding, err
	}
	binding, unfit := rulehistory.RenamesOf(rulehistory.Decode(q.plan.stored.RuleHistory)).Bind(rules, t)
	if unfit != nil {
		return nil, err
	}
	q.addFor(id, Warning, "the table has the rule's column %s under another name; the relay follows that rename",
		missing.Column).
		do("finish the migration, and use the column's new name in the rule")
	return binding, nil
}

// snapshotEffect tolerates a table that a snapshot could not read, unless the next start would take one.
func (p *plan) snapshotEffect(table string) Effect {
	if c := p.stored; c != nil && !c.Snapshot.Reading() && router.Watches(c.Tables, table) {
		return Tolerated
	}
	return Blocks
}

// delay warns of a column that only poll mode honors.
func (q *source) delay(name router.TableName, t *event.Table) {
	if q.plan.DelayColumn == nil {
		return
	}
	column := q.plan.DelayColumn(name)
	if slices.ContainsFunc(t.Columns, func(c event.Column) bool { return strings.EqualFold(c.Name, column) }) {
		q.add(Warning, "delay "+name.String(), "binlog mode publishes each row as soon as it is committed, and ignores "+
			"the column %s", column).
			do("use source.mode: poll to delay rows, or set poll.available_at to none")
	}
}

// snapshot checks the tables that may need a snapshot.
func (q *source) snapshot(ctx context.Context) {
	if len(q.plan.Snapshot) == 0 {
		return
	}
	var tables []snapshot.Table
	for _, t := range q.plan.Snapshot {
		if !t.Name.IsPattern() {
			tables = append(tables, t)
			continue
		}
		matching, err := catalog.MatchingTables(ctx, q.conn.Conn, statementTimeout, t.Name, q.server.FoldCase)
		if err != nil {
			q.add(Unknown, "snapshot of "+t.Name.String(), "%v", err)
		}
		for _, name := range matching {
			t.Name, t.ID = name, ""
			tables = append(tables, t)
		}
	}
	found, err := snapshot.Check(ctx, q.login, tables)
	if err != nil {
		q.add(Unknown, "snapshot", "cannot check the tables: %v", err)
		return
	}
	for _, f := range found {
		id := checks.ID{Name: checks.SnapshotOf, Subject: f.Table}
		var fault *snapshot.Fault
		switch {
		case errors.As(f.Err, &fault):
			q.addFor(id, Failed, "the table %s", fault.What).with(q.plan.snapshotEffect(f.Table)).do(fault.Advice)
		case !f.Exists: // the item of the table itself says so
		case !f.Ordered:
			q.addFor(id, Warning, "the table's rows are published in the order of %s, which is not AUTO_INCREMENT "+
				"and may differ from commit order", strings.Join(f.Key, ", ")).
				do("add an AUTO_INCREMENT column, or set snapshot.order_by to a column that follows commit order")
		default:
			q.addFor(id, OK, "the table's rows are read in the order of %s", strings.Join(f.Key, ", "))
		}
	}
}

// exists reports whether the table, or a table of the pattern, is there. If not, it adds the item that says so.
func (q *source) exists(id checks.ID, name router.TableName) bool {
	f, similar, err := q.report.CheckTable(q.query, servercheck.Table(name))
	state := Failed
	effect := Tolerated // a relay only warns of a table that it cannot find yet
	switch {
	case err != nil:
		q.addFor(id, Unknown, "cannot check it: %v", err)
		return false
	case f.Severity == servercheck.Passed:
		return true
	case f.Severity == servercheck.Unusable && !q.wasRenamed(name): // after a rename, a view counts as a missing table
		effect = Blocks
	case name.IsPattern():
		state = Warning
	case f.Name == servercheck.TableHidden:
		var result string
		state, result = q.withoutSelect()
		f.Detail += "; " + result
		if state == Unknown && len(similar) > 0 {
			state = Warning
		}
	}
	q.addFor(id, state, "%s", f.Detail).with(effect).do(f.Remedy, f.Commands...)
	return false
}

// wasRenamed reports whether the checkpoint has recorded that a table of this name was renamed.
func (q *source) wasRenamed(name router.TableName) bool {
	c := q.plan.stored
	return c != nil && rulehistory.RenamesOf(rulehistory.Decode(c.RuleHistory)).NameNow(name, 0) != name
}

// withoutSelect returns what follows if the user may not read a table.
func (q *source) withoutSelect() (State, string) {
	if q.server.RowMetadata != "FULL" {
		return Failed, "the relay needs SELECT on it to look up column names"
	}
	return Unknown, "its columns cannot be compared with the rules"
}

func (q *source) unreadable(id checks.ID, name router.TableName, err error) {
	if !mysqlconn.TableDenied(err) {
		q.addFor(id, Unknown, "cannot read it: %v", err)
		return
	}
	state, effect := q.withoutSelect()
	q.addFor(id, state, "user %q may not read this table; %s", q.login.User, effect).
		do("grant access", tableGrant(name).SQL(q.report.Account))
}

// tableEngine is what information_schema says of a table as a whole.
type tableEngine struct {
	name          string
	transactional bool
}

// describe looks up a table's definition and engine.
func (q *source) describe(ctx context.Context, name router.TableName) (*catalog.Table, tableEngine, error) {
	var engine tableEngine
	where := fmt.Sprintf("TABLE_SCHEMA = %s AND TABLE_NAME = %s", sqlname.Literal(name.Schema), sqlname.Literal(name.Name))
	rows, err := q.ask(ctx, "SELECT ENGINE, (SELECT TRANSACTIONS FROM information_schema.ENGINES e "+
		"WHERE e.ENGINE = t.ENGINE) FROM information_schema.TABLES t WHERE "+where)
	if err != nil {
		return nil, engine, err
	}
	if len(rows) == 0 {
		return nil, engine, errors.New("information_schema does not list the table")
	}
	engine = tableEngine{name: rows[0][0], transactional: rows[0][1] == "YES"}
	t, err := catalog.Describe(ctx, q.conn.Conn, statementTimeout, catalog.TableName(name))
	return t, engine, err
}
