package scaffold

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/config"
	"outbox-relay/internal/adopt/production"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
)

const (
	maxCounted = 100_000
	everyRow   = "TRUE"
	chooseRows = "set source.start to snapshot, and select the rows to publish with each rule's snapshot.where"
)

// rowCount is a number of rows. Counting stops at maxCounted in each table.
type rowCount int

func (n rowCount) String() string {
	switch {
	case n == 1:
		return "1 row"
	case n >= maxCounted:
		return fmt.Sprintf("at least %d rows", int(n))
	}
	return quote.Count(int(n), "row")
}

// backlog describes the rows that a table's previous sender may have left.
type backlog struct {
	sending

	known bool     // unsent selects no row that was sent
	rows  rowCount // that meet unsent
	marks string   // the after_publish that marks rows as the sender did, unless the default does

	noneFailed bool // no row meets the condition failed
}

// TakeOver starts the relay with a snapshot of the unsent rows, if there are any. Where it cannot select them, it adds
// a step for the user. Call it after StartAt, so that every row is either counted or after the position. m follows
// the counting, and may be nil.
func (p *Proposal) TakeOver(ctx context.Context, c *mysqlconn.Conn, m *rowscan.Meter) error {
	backlogs := make([]backlog, len(p.tables))
	for i, t := range p.tables {
		b, err := p.countBacklog(ctx, c, t, m)
		if err != nil {
			return fmt.Errorf("table %s: counting unsent rows: %w; to go on without, add --set source.start=snapshot",
				t.rule.Table, err)
		}
		backlogs[i] = b
	}
	p.takeOver(backlogs)
	return nil
}

// takeOver decides from the counted backlog of each table.
func (p *Proposal) takeOver(backlogs []backlog) {
	waiting, selectable := false, true
	for i, b := range backlogs {
		waiting = waiting || b.known && b.rows > 0
		selectable = selectable && (b.known || b.rows == 0) && p.tables[i].hasKey()
	}
	if waiting && selectable {
		delete(p.notes, "source.start")
		p.note("source.start", "The unsent rows are published first. Stop the old sender before you start the relay.")
		p.Config.Source.Start = config.StartSnapshot
	}
	for i, b := range backlogs {
		p.applyBacklog(p.tables[i], b)
	}
	p.writeRules()
}

func (p *Proposal) countBacklog(
	ctx context.Context, c *mysqlconn.Conn, t *table, m *rowscan.Meter,
) (b backlog, err error) {
	b = t.backlog()
	b.rows, err = t.count(ctx, c, b.unsent, m)
	if err == nil && b.open && b.rows > 0 { // the samples may lack the statuses of these rows
		if err := t.learnStatuses(ctx, c, b.unsent, m); err != nil {
			return b, err
		}
		b = t.backlog()
		b.rows, err = t.count(ctx, c, b.unsent, m)
	}

	if b.rows > 0 {
		b.failed = cmp.Or(b.failed, b.mayFail)
	}
	if err != nil || b.failed == "" {
		return b, err
	}
	failed, err := t.count(ctx, c, b.failed, m)
	b.noneFailed = failed == 0
	if failed > 0 {
		p.ask(t, "the old sender gave up on %s (%s), which the relay leaves out; to publish such rows, "+
			"make them pending and run init again", failed, b.failed)
	}
	return b, err
}

func (p *Proposal) applyBacklog(t *table, b backlog) {
	switch {
	case p.Config.Source.Start == config.StartSnapshot:
		snapshot := &t.rule.Snapshot
		if order := t.snapshotOrder(); order != nil {
			snapshot.OrderBy = order.Name
		}
		if b.unsent != everyRow {
			snapshot.Where = b.toPublish()
		}
		t.snapshotRows = b.rows
	case b.rows == 0:
	case b.known:
		p.ask(t, "%s unsent (%s) would never be published; %s", b.rows, b.unsent, chooseRows)
	case b.unclear && b.unsent != everyRow:
		p.ask(t, "it has %s whose status is unclear (%s); if any are unsent, %s", b.rows, b.unsent, chooseRows)
	case b.unclear:
		p.ask(t, "it has %s, and their status does not show which were sent; if any are unsent, %s", b.rows, chooseRows)
	default:
		t.omittedRows = b.rows
	}
	if b.status != "" {
		t.note("Rows whose %s is %s are taken to be sent, because new ones have %s.",
			b.status, b.assumed.Published, b.assumed.Pending)
	}
	t.cleanupNotes = b.cleanupNotes()
	if !t.hasKey() {
		t.cleanupNotes = []string{"Published rows stay. A cleanup or a snapshot first needs a primary key:", t.addKey()}
	}
}

func (b *backlog) cleanupNotes() []string {
	notes := []string{"Published rows stay. To delete them after a day, add", "after_publish: {" + b.delayedDelete() + "}"}
	if b.status == "" { // a longer setting has a line of its own, so that it can be copied
		notes = []string{strings.Join(notes, " ")}
	}
	if b.unsent != everyRow {
		notes = append(notes,
			"They look pending until then. If a worker may take over again, mark them instead: docs/run/cleanup.md")
	}
	if b.marks != "" {
		notes = append(notes, "To mark them as the old sender did, add", b.marks)
	}
	return notes
}

// toPublish selects the rows that are unsent when the relay starts. The old sender still runs, so it may claim rows or
// give them up until then. If it has given up some already, the operator is asked instead.
func (b *backlog) toPublish() string {
	where := b.unsent
	if b.mayClaim != "" {
		where += " OR " + b.mayClaim
	}
	if b.noneFailed {
		where += " OR " + b.failed
	}
	return where
}

// delayedDelete returns its settings. They name a numeric status, because the relay recognizes only words.
func (b *backlog) delayedDelete() string {
	usual := "action: delete, retention: " + quote.Duration(production.Retention)
	if b.status == "" {
		return usual
	}
	return fmt.Sprintf("%s, columns: {status: %q}, values: {pending: %q, published: %q}",
		usual, b.status, b.assumed.Pending, b.assumed.Published)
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

// backlog tells unsent rows from the others. It does not count them.
func (t *table) backlog() backlog {
	if t.isQueue {
		return backlog{sending: sending{unsent: everyRow}, known: true}
	}
	b := backlog{sending: t.readSending()}
	b.known = b.unsent != "" && !b.unclear
	b.unsent = cmp.Or(b.unsent, everyRow)

	trial := *t // keeps the settings and notes of polling out of the proposal
	trial.steps = nil
	trial.samples = maps.Clone(t.samples)
	for column, values := range t.samples {
		claimed := func(value string) bool { return meaningOf(column, value) == meansClaimed }
		trial.samples[column] = slices.DeleteFunc(slices.Clone(values), claimed)
	}
	trial.chooseOutcomeColumns()
	if a := &trial.rule.AfterPublish; b.status != "" {
		a.Columns.Status, a.Values = b.status, b.assumed
	} else if !b.known || !trial.chooseStatus() || len(trial.steps) > 0 {
		return b
	}
	if layout, err := trial.markLayout(); err == nil {
		b.marks = marksSetting(layout)
	}
	return b
}

// marksSetting returns backlog.marks.
func marksSetting(l *outbox.Layout) string {
	if l.Status == nil {
		return fmt.Sprintf("after_publish: {action: mark, columns: {published_at: %q}}", l.PublishedAt.Name)
	}
	if l.Status.Name == "status" && l.Values.Pending == "PENDING" && l.Values.Published == "PUBLISHED" {
		return ""
	}
	publishedAt := unusedColumn
	if l.PublishedAt != nil {
		publishedAt = l.PublishedAt.Name
	}
	return fmt.Sprintf("after_publish: {action: mark, columns: {status: %q, published_at: %q}, "+
		"values: {pending: %q, published: %q, failed: %q}}",
		l.Status.Name, publishedAt, l.Values.Pending, l.Values.Published, cmp.Or(l.Values.Failed, "none"))
}

func (t *table) count(ctx context.Context, c *mysqlconn.Conn, where string, m *rowscan.Meter) (rowCount, error) {
	n, err := rowscan.Count(ctx, c, t.described, where, maxCounted, m)
	return rowCount(n), err
}

// FindSender reports whether a table has rows that another sender seems to have published. allUnsent is the
// user's word for the rows of a table without a status.
func (p *Proposal) FindSender(ctx context.Context, c *mysqlconn.Conn, allUnsent bool) (bool, error) {
	for _, t := range p.tables {
		s := t.readSending()
		marked, err := t.hasMarks(ctx, c, s.sent)
		if err != nil {
			return false, fmt.Errorf("table %s: %w", t.rule.Table, err)
		}
		if marked {
			p.warnOfRepeats(t)
		}
		unexplained := s.unsent == "" && t.hasRows()
		if allUnsent && !s.unclear {
			unexplained = false
		}
		if marked || unexplained {
			return true, nil
		}
	}
	return false, nil
}

// warnOfRepeats adds a notice if the first start publishes all rows of a table that has sent ones.
func (p *Proposal) warnOfRepeats(t *table) {
	if s := p.Config.Source; !s.Polls() && s.Start == config.StartSnapshot && t.rule.Snapshot.Where == "" {
		p.Notices = append(p.Notices, fmt.Sprintf("the snapshot will publish the rows of %s AGAIN that are marked as "+
			"sent; to publish only unsent rows, run init without source.start", t.rule.Table))
	}
}

// AdoptPartitioner sets the partitioner that the old sender's records prove.
func (p *Proposal) AdoptPartitioner(name string) {
	p.Config.Kafka.Partitioner = name
	p.note("kafka.partitioner", "It puts each key into the partition that the old sender has used.")
}
