package scaffold

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"outbox-relay/binlog/event"
	"outbox-relay/config"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/mark"
)

const (
	maxCounted = 100_000
	everyRow   = "TRUE"
	chooseRows = "set source.start to snapshot, and select the rows to publish with each rule's snapshot.where"
)

// rowCount is a number of rows, up to maxCounted.
type rowCount int

func (n rowCount) String() string {
	switch n {
	case 1:
		return "1 row"
	case maxCounted:
		return fmt.Sprintf("at least %d rows", int(n))
	}
	return fmt.Sprintf("%d rows", int(n))
}

// backlog describes the rows that a table's previous sender may have left.
type backlog struct {
	unsent  string   // their condition in SQL
	failed  string   // the condition of rows that the sender gave up, if it records that
	known   bool     // unsent selects no row that was sent
	unclear bool     // the table has a status that init does not understand
	rows    rowCount // that meet unsent
}

// TakeOver starts the relay with a snapshot of the unsent rows, if there are any. Where it cannot select them, it adds
// a step for the user. Call it after StartAt, so that every row is either counted or after the position.
func (p *Proposal) TakeOver(ctx context.Context, c *mysqlconn.Conn) error {
	backlogs := make([]backlog, len(p.tables))
	waiting, selectable := false, true
	for i, t := range p.tables {
		b, err := p.countBacklog(ctx, c, t)
		if err != nil {
			return fmt.Errorf("table %s: counting unsent rows: %w; to go on without, add --set source.start=snapshot",
				t.rule.Table, err)
		}
		backlogs[i] = b
		waiting = waiting || b.known && b.rows > 0
		selectable = selectable && (b.known || b.rows == 0) && len(t.all(isKey)) > 0
	}
	if waiting && selectable {
		delete(p.notes, "source.start")
		p.note("source.start", "The unsent rows are published first. Stop the old sender before you start the relay.")
		p.Config.Source.Start = config.StartSnapshot
	}
	for i, b := range backlogs {
		p.applyBacklog(i, b)
	}
	return nil
}

func (p *Proposal) countBacklog(ctx context.Context, c *mysqlconn.Conn, t *table) (b backlog, err error) {
	b = t.backlog()
	b.rows, err = t.count(ctx, c, b.unsent)
	if err != nil || b.failed == "" {
		return b, err
	}
	failed, err := t.count(ctx, c, b.failed)
	if failed > 0 {
		p.ask(t, "the old sender gave up on %s (%s), which the relay leaves out; to publish such rows, "+
			"make them pending and run init again", failed, b.failed)
	}
	return b, err
}

func (p *Proposal) applyBacklog(i int, b backlog) {
	t, path := p.tables[i], fmt.Sprintf("tables.%d", i)
	switch {
	case p.Config.Source.Start == config.StartSnapshot:
		snapshot := &p.Config.Tables[i].Snapshot
		if order := t.snapshotOrder(); order != nil {
			snapshot.OrderBy = order.Name
		}
		if b.unsent != everyRow {
			snapshot.Where = b.unsent
		}
		p.note(path, "The snapshot would now publish %s.", b.rows)
	case b.rows == 0:
	case b.known:
		p.ask(t, "%s unsent (%s) would never be published; %s", b.rows, b.unsent, chooseRows)
	case b.unclear:
		p.ask(t, "it has %s, and their status does not show which were sent; if any are unsent, %s", b.rows, chooseRows)
	default:
		p.note(path, "Not published: %s from before init. No column shows whether a row was sent.", b.rows)
	}
	if b.unsent != everyRow {
		p.note(path, "Published rows stay pending in the table. To mark them, add after_publish: docs/run/cleanup.md")
	}
}

func (p *Proposal) ask(t *table, format string, args ...any) {
	p.Steps = append(p.Steps, t.step(format, args...))
}

// snapshotOrder returns the column by which polling would sort, if a snapshot can do so too, or nil.
func (t *table) snapshotOrder() *event.Column {
	trial := *t // keeps the settings and notes of polling out of the proposal
	trial.chooseOrder()
	if order := t.find(trial.rule.Poll.OrderBy); order != nil && !order.Nullable {
		return order
	}
	return nil
}

// backlog tells unsent rows from the others as polling would. It does not count them.
func (t *table) backlog() backlog {
	trial := *t // keeps the settings and notes of polling out of the proposal
	b := backlog{unsent: everyRow, known: t.isQueue}
	if t.isQueue {
		return b
	}
	trial.steps = nil
	trial.samples = maps.Clone(t.samples)
	for column, values := range t.samples {
		trial.samples[column] = slices.DeleteFunc(slices.Clone(values), isClaimed)
	}
	trial.chooseOutcomeColumns()
	if !trial.chooseStatus() || len(trial.steps) > 0 {
		b.unclear = true
		return b
	}
	layout, err := trial.markLayout()
	if err != nil {
		b.unclear = len(t.sentColumns()) > 0
		return b
	}
	if layout.Status != nil && !isNumber(layout.Status) && !among(layout.Values.Pending, pendingValues) {
		b.unclear = true // only the column's default suggests that this status is the pending one
		return b
	}
	layout.LastError = nil // a pending row with an error is still unsent
	b.unsent, b.known = layout.Pending(), true
	if layout.Status == nil {
		b.unsent += " OR NOT (" + layout.Published() + ")" // some applications write a zero time for NULL
		return b
	}
	b.unsent = statusIs(layout, layout.Values.Pending)
	statuses := slices.Concat(layout.Status.Members, t.samples[layout.Status])
	slices.Sort(statuses)
	for _, status := range slices.Compact(statuses) {
		if isClaimed(status) {
			b.unsent += " OR " + statusIs(layout, status)
		}
	}
	if trial.rule.AfterPublish.Values.Failed != "" {
		b.failed = statusIs(layout, layout.Values.Failed)
	}
	return b
}

// isClaimed reports whether a status means that the old sender has taken the row, and may not have sent it.
func isClaimed(status string) bool {
	return among(status, claimedValues+" retry retrying")
}

// statusIs is Layout.StatusIs with a readable literal, where that needs no escapes.
func statusIs(l *mark.Layout, status string) string {
	if !plainName.MatchString(status) {
		return l.StatusIs(status)
	}
	return sqlname.Quote(l.Status.Name) + " = '" + status + "'"
}

func (t *table) count(ctx context.Context, c *mysqlconn.Conn, where string) (rowCount, error) {
	rows, err := c.Rows(ctx, statementTimeout,
		fmt.Sprintf("SELECT COUNT(*) FROM (SELECT 1 FROM %s WHERE %s LIMIT %d) t", t.quotedName(), where, maxCounted))
	if err != nil {
		return 0, err
	}
	n, err := strconv.Atoi(rows[0][0])
	return rowCount(n), err
}
