package scaffold

import (
	"cmp"
	"context"
	"fmt"
	"reflect"

	"outbox-relay/config"
	"outbox-relay/internal/adopt/production"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/support/quote"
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

	known  bool     // unsent selects no row that was sent
	rows   rowCount // that meet unsent
	marked bool     // some row meets sent

	noneFailed bool     // no row meets the condition failed
	mayRetry   []string // see table.mayRetry
}

// TakeOver writes the old sender's status into the rules, and starts the relay with a snapshot of the rows that are
// unsent by then. Where it cannot select them, it tells the user. Call it after StartAt, so that every row is either
// counted or after the position. m follows the counting, and may be nil.
func (p *Proposal) TakeOver(ctx context.Context, c *mysqlconn.Conn, m *rowscan.Meter) error {
	const failure = "table %s: counting unsent rows: %w; to go on without, add --set source.start=snapshot"
	for _, t := range p.tables {
		if b := t.backlog(); b.unfinished != "" { // the samples may lack the statuses of these rows
			if err := t.learnStatuses(ctx, c, b.unfinished, m); err != nil {
				return fmt.Errorf(failure, t.rule.Table, err)
			}
		}
	}
	for _, pattern := range p.patterns {
		shareSamples(pattern.tables)
	}

	backlogs := make([]backlog, len(p.tables))
	for i, t := range p.tables {
		b, err := p.countBacklog(ctx, c, t, m)
		if err != nil {
			return fmt.Errorf(failure, t.rule.Table, err)
		}
		backlogs[i] = b
	}
	p.takeOver(backlogs)
	return nil
}

// takeOver decides from the counted backlog of each table.
//
// A position repeats all that the old sender sends after init. A snapshot does not, but it misses the rows that the
// application deletes at once. So it needs a sign that rows stay until they are sent, which an empty table lacks.
func (p *Proposal) takeOver(backlogs []backlog) {
	waiting, worked, allKnown, selectable := false, false, true, true
	for i, b := range backlogs {
		t := p.tables[i]
		drainedQueue := t.isQueue && t.hasRecords
		waiting = waiting || b.known && b.rows > 0
		worked = worked || b.marked || drainedQueue || t.pending != ""
		allKnown = allKnown && (b.known || b.marked)
		selectable = selectable && (b.known || b.rows == 0 || b.proved) && t.hasKey()
	}

	keepsUp := worked && allKnown
	if selectable && (waiting || keepsUp) {
		delete(p.notes, "source.start")
		p.note("source.start",
			"The unsent rows are published first. Stop the existing publisher before you start the relay.")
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
	if b.marked, err = t.hasMarks(ctx, c, b.sent); err != nil {
		return b, err
	}
	senderDeletes := t.recorded.Gone && p.Config.Source.Start == config.StartSnapshot // see askWhoDeletes
	if senderDeletes && !b.marked && t.pending == "" {
		b = backlog{unsent: everyRow, status: b.status, values: b.values, known: true}
	}
	b.rows, err = t.count(ctx, c, b.unsent, m)

	if b.rows > 0 && b.unfinished == "" {
		b.failed = cmp.Or(b.failed, b.mayFail)
	}
	if err != nil || b.failed == "" {
		return b, err
	}
	failed, err := t.count(ctx, c, b.failed, m)
	b.noneFailed = failed == 0
	if failed > 0 {
		p.ask(t, "the existing publisher gave up on %s (%s), which the relay leaves out; to publish such rows, "+
			"make them pending before you start the relay", failed, b.failed)
	}
	return b, err
}

func (p *Proposal) applyBacklog(t *table, b backlog) {
	switch {
	case p.Config.Source.Start == config.StartSnapshot:
		snapshot := &t.rule.Snapshot
		t.orderSnapshot()
		if b.unsent != everyRow {
			snapshot.Where = b.toPublish()
		}
		t.snapshotRows = b.rows
		if b.unclear && b.rows > 0 {
			p.ask(t, "it has %s whose status is unclear (%s), which the relay publishes first; if any of them were sent "+
				"or must not be, leave their status out in snapshot.where", b.rows, b.unsent)
		} else if b.marked && (b.open || b.unclear) {
			p.ask(t, "the status of a new row is not known; make sure that new rows meet snapshot.where (%s), "+
				"and set after_publish.values.pending to their status", snapshot.Where)
		}
	case t.recorded.Gone && !b.marked:
		p.askWhoDeletes(t)
	case b.rows == 0:
		if b.marked || t.hasRecords {
			t.warn("the relay will duplicate what the existing publisher sends from now on; if rows stay in the table "+
				"until they are sent, set source.start to snapshot, and snapshot.where to %q", b.toPublish())
		}
	case b.known:
		p.ask(t, "%s unsent (%s) would never be published; %s", b.rows, b.unsent, chooseRows)
	case b.unclear && b.unsent != everyRow:
		p.ask(t, "it has %s whose status is unclear (%s); if any are unsent, %s", b.rows, b.unsent, chooseRows)
	case b.unclear:
		p.ask(t, "it has %s, and their status does not show which were sent; if any are unsent, %s", b.rows, chooseRows)
	default:
		t.omittedRows = b.rows
	}
	if t.hasRecords && b.rows > 0 && !t.recorded.Gone && p.Config.Source.Start != config.StartSnapshot {
		t.warn("without a snapshot, the relay will duplicate everything that the existing publisher sends from now on")
	}
	if b.assumed {
		t.note("Rows whose %s is %s are taken to be sent, because new ones have %s.",
			b.status, b.values.Published, b.values.Pending)
	}

	t.rule.AfterPublish = t.marks(b.sending)
	t.markByFlag(&t.rule.AfterPublish)
	t.cleanupNotes = b.cleanupNotes(t.rule.AfterPublish)
	if !t.hasKey() {
		t.cleanupNotes = []string{"Published rows stay. A cleanup or a snapshot first needs a primary key:", t.addKey()}
	}
}

func (b *backlog) cleanupNotes(marks config.AfterPublish) []string {
	advice := "after_publish: {action: delete, retention: %s}"
	if marks != (config.AfterPublish{}) {
		advice = `"action: delete" and "retention: %s" to after_publish.`
	}
	advice = fmt.Sprintf(advice, quote.Duration(production.Retention))

	notes := []string{"Published rows stay. To delete them after a day, add " + advice}
	if b.unsent != everyRow {
		notes = append(notes,
			"They look pending until then. If a worker may take over again, mark them instead: docs/run/cleanup.md")
	}
	return notes
}

// toPublish selects the rows that are unsent when the relay starts. The old sender still runs, so it may claim rows or
// give them up until then. If it has given up some already, the operator is asked instead.
func (b *backlog) toPublish() string {
	if b.unfinished != "" {
		return b.unfinished
	}

	where := anyOf(append([]string{b.unsent}, b.mayRetry...))
	if b.mayClaim != "" {
		where += " OR " + b.mayClaim
	}
	if b.noneFailed {
		where += " OR " + b.failed
	}
	return where
}

func (p *Proposal) ask(t *table, format string, args ...any) {
	p.Steps = append(p.Steps, t.step(format, args...))
}

// orderSnapshot makes a snapshot follow the inserts, or says that it cannot.
func (t *table) orderSnapshot() {
	t.rule.Snapshot.OrderBy = t.orderBy()
	if t.rule.Snapshot.OrderBy == "" && t.defaultOrder() == "" && t.autoIncrement == "" && t.hasKey() && t.hasRecords {
		t.warn("the backlog is published in the order of the primary key; if that is random, set snapshot.order_by " +
			"to a column that follows the inserts, or let the existing publisher finish its backlog")
	}
}

// backlog tells unsent rows from the others. It does not count them.
func (t *table) backlog() backlog {
	if t.isQueue && t.pending == "" {
		return backlog{unsent: everyRow, known: true}
	}
	b := backlog{sending: t.readSending()}
	if t.pending != "" {
		b.sending = sending{sent: notTrue(t.pending), unsent: t.pending, status: b.status, values: b.values}
	}
	b.mayRetry = t.mayRetry
	b.known = b.unsent != "" && !b.unclear
	b.unsent = cmp.Or(b.unsent, everyRow)
	return b
}

// marks returns the columns and values of after_publish for a reading, without an action. It is empty if the defaults
// say the same, or if a rule cannot express the reading.
func (t *table) marks(s sending) (none config.AfterPublish) {
	byDate := s.status == "" && s.sent != "" && !s.unclear
	if s.status == "" && !byDate {
		return none
	}

	trial := *t // keeps the steps of polling out of the proposal
	trial.steps = nil
	usual, usualErr := trial.markLayout()

	trial.chooseOutcomeColumns()
	a := &trial.rule.AfterPublish
	a.Columns.Status, a.Values = s.status, s.values
	own, err := trial.markLayout()
	switch {
	case err != nil, len(trial.steps) > 0, byDate && own.Status != nil:
		return none
	case usualErr == nil && reflect.DeepEqual(own, usual):
		return none
	}

	// The cleanup takes a failed row for one that the relay has reported. Those of the old sender must still be listed.
	if own.Values.Failed != "" && own.Status != t.find("status") {
		a.Values.Failed = unusedColumn
	}
	return *a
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
	p.note("kafka.partitioner", "It puts each key into the partition that the existing publisher has used.")
}
