package audit

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

const (
	// A partition whose offset is unknown is read from firstMargin before the rows, and before an alarm each one is read
	// from secondMargin before them. A row can reach Kafka before SELECT shows it, and clocks differ.
	firstMargin, secondMargin = 10 * time.Second, 15 * time.Minute
	secondLookDelay           = time.Second
	// lateMargin is how long after its goal a pass that is behind looks for the rows of open transactions.
	lateMargin = 2 * time.Minute
	// repairRate is in records per second.
	repairRate = 500
	maxTopics  = 10_000
	// maxSuspects bounds the rows that are looked for in the binlog after a pass.
	maxSuspects = 100_000
	// A possible loss names so many tables, and so many ids of each.
	namedTables, namedIDs = 3, 5
)

// outcome is what a pass has found.
type outcome struct {
	checked, cleared, missing, repaired int64

	keys          map[binlog.TableName]walkKey
	unknown       doubts
	byTable       []tableLoss
	oldest        time.Time         // of the missing rows that have a time
	oldestAbsent  time.Time         // likewise of those and the unknown ones, if they have no INSERT
	pending       map[string][]hole // rows that the next pass reads again, by table
	failed        map[string][]hole // likewise, those that polling has marked as failed
	suspects      map[rowID]bool    // rows that are not delivered, and whose INSERT may be after the pass
	rekeyed       bool              // a row that is not delivered has another key than its INSERT
	outnumbered   bool              // a row that is not delivered has Finding.Outnumbered
	appeared      bool              // a table that is read from its beginning has a row that is not delivered
	earlier       bool              // an earlier pass has an open possible loss
	repairStopped string
}

// tableLoss is the missing and different rows of a table.
type tableLoss struct {
	table, why string
	rows       int64
	ids        []string // the first, for the message
	naming     *naming
}

// judgement is the last step of a pass.
type judgement struct {
	*pass

	report  *verify.Report
	found   *outcome
	later   map[rowID]bool // rows whose INSERT the next pass compares
	updated bool           // the binlog has an UPDATE after the pass
	absent  map[rowID]bool // the only rows without a record since their own times; nil if that is unknown
}

// judge compares the rows with Kafka, reports those that are missing, and repairs them if it may.
func (p *pass) judge(ctx context.Context, ends verify.Offsets) (*outcome, error) {
	j := &judgement{pass: p, later: map[rowID]bool{}}
	defer j.closeReport()
	err := j.lookFirst(ctx, ends)
	if err == nil && p.tail != nil && j.found.needsLaterBinlog() {
		err = j.readAhead(ctx)
	}
	if err == nil && (j.found.missing > 0 || j.found.appeared || j.found.outnumbered) {
		err = j.lookAgain(ctx, secondLookDelay)
	}
	if err == nil {
		err = j.lookAtOwnTimes(ctx)
	}
	if err != nil {
		return nil, err
	}
	earlier := len(p.findings()) > 0
	if j.found.missing > 0 {
		p.update(func() { p.repairing = j.found.missing })
		p.relay.Lost(j.found.loss(p.last.Through, p.began))
		if p.o.Repair && (!earlier || p.last.RepairStopped == "") {
			err = j.repair(ctx, earlier)
		}
	}
	j.found.earlier = earlier
	return j.found, err
}

func (j *judgement) closeReport() {
	if j.report != nil {
		j.report.Close()
	}
}

func (j *judgement) look(ctx context.Context, look verify.Look) error {
	report, err := j.window.Compare(ctx, look)
	if err != nil {
		return err
	}
	j.closeReport()
	j.report = report
	return j.count(ctx)
}

// quickLooks returns the looks that can prove that all rows are delivered, but nothing else. A pass that is behind
// tries the records of its own time, and then a few more. The first look of a Group uses what others have fetched.
func (p *pass) quickLooks(ends verify.Offsets) []verify.Look {
	shared := p.o.Group.fetchedSince(p.due())
	if p.behind {
		since := p.last.Through.Add(-firstMargin)
		return []verify.Look{
			{Since: since, Until: p.began.Add(firstMargin), Shared: shared},
			{Since: since, Until: p.began.Add(lateMargin), Wide: true},
		}
	}
	if shared == nil {
		return nil
	}

	look := p.firstLook(ends)
	look.Shared = shared
	return []verify.Look{look}
}

// lookFirst reads the records up to ends, unless a quick look finds all rows.
func (j *judgement) lookFirst(ctx context.Context, ends verify.Offsets) error {
	for _, look := range j.quickLooks(ends) {
		if err := j.look(ctx, look); err != nil || j.found.missing+j.found.unknown.rows == 0 {
			return err
		}
	}
	if j.behind {
		if err := j.awaitPresent(ctx); err != nil {
			return err
		}
	}
	return j.look(ctx, j.firstLook(ends))
}

func (j *judgement) lookAgain(ctx context.Context, after time.Duration) error {
	if err := backoff.Sleep(ctx, after); err != nil {
		return err
	}
	return j.look(ctx, verify.Look{From: j.offsets, Since: j.recordsSince().Add(-secondMargin), Wide: true})
}

// lookAtOwnTimes excuses old rows that Kafka has had since they were written, such as those of a restored table. It
// decides nothing else: over so long a time, Kafka's retention would make a missing row look expired.
func (j *judgement) lookAtOwnTimes(ctx context.Context) error {
	since := j.found.oldestAbsent
	if since.IsZero() || !since.Before(j.recordsSince().Add(firstMargin-secondMargin)) {
		return nil
	}
	err := j.look(ctx, verify.Look{From: j.offsets, Since: since.Add(-secondMargin), Wide: true})
	if err != nil || j.found.missing+j.found.unknown.rows == 0 {
		return err
	}
	absent := map[rowID]bool{}
	err = j.report.Each(ctx, func(f verify.Finding) error {
		if len(absent) <= maxSuspects && (f.Status != verify.Expired || !j.isInRest(f)) {
			absent[rowID{f.Table, f.ID}] = true
		}
		return nil
	})
	if err != nil {
		return err
	}
	if len(absent) <= maxSuspects {
		j.absent = absent
	}
	return j.lookAgain(ctx, 0)
}

// isDelivered reports whether lookAtOwnTimes has found a row.
func (j *judgement) isDelivered(id rowID) bool { return j.absent != nil && !j.absent[id] }

// count sums up the report.
func (j *judgement) count(ctx context.Context) error {
	var skipsAreCut bool
	j.update(func() { skipsAreCut = !j.skips.overflow.IsZero() || j.partial && len(j.skips.positions) > 0 })
	j.found = &outcome{
		checked: j.report.Rows, pending: map[string][]hole{}, failed: map[string][]hole{}, suspects: map[rowID]bool{},
		keys: j.keys, cleared: j.report.Cleared,
	}
	return j.report.Each(ctx, func(f verify.Finding) error { return j.classify(j.dated(f), skipsAreCut) })
}

// dated lets the command of a loss reach a polled row that has no time, and may be far older than the pass: it was
// delayed or had failed, or its whole table was read. verify would leave it out because the rows after it are old.
func (p *pass) dated(f verify.Finding) verify.Finding {
	if !f.Written.IsZero() || p.position != nil {
		return f
	}
	for _, w := range p.walks {
		if w.from == nil || router.TableName(w.table.Name).String() != f.Table {
			continue
		}
		if after, _ := w.bounds(); f.Serial <= after || p.appeared[f.Table] {
			f.Written = time.Unix(0, 0)
		}
	}
	return f
}

// classify adds a row that is not delivered to the outcome.
func (j *judgement) classify(f verify.Finding, skipsAreCut bool) error {
	o, id := j.found, rowID{f.Table, f.ID}
	if f.Outnumbered { // see readAhead
		delete(j.later, id)
	}
	later := f.Unlogged && j.later[id] // the next pass reads the row again, to compare it with its INSERT
	isPending := later || f.Status == verify.InFlight
	switch {
	case j.skipped[id], j.isDelivered(id):
		return nil
	case f.Status == verify.Skipped:
		o.checked--
		o.failed[f.Table] = addFailed(o.failed[f.Table], f.Serial)
		return nil
	case isPending && f.Serial > 0 && len(o.pending[f.Table]) < maxHoles:
		o.checked--
		o.pending[f.Table] = addPending(o.pending[f.Table], f.Serial)
		return nil
	case later, f.Rekeyed && j.updated, j.namedAsUpdated(f):
		o.checked--
		return nil
	case len(j.retired) > 0 && j.isRetired(f.Table) && f.Status != verify.Missing: // its topic may be gone too
		o.checked--
		return nil
	case f.Denied != nil:
		j.update(j.dropGoals) // the row may have been skipped, with an INSERT after this goal
		return f.Denied
	case f.Status != verify.Missing && f.Status != verify.Different:
		o.unknown.addFinding(f)
	case j.appeared[f.Table]: // it may have been renamed, with rows that were published long ago
		f.Detail = "its table is new to the audit or reuses its ids, and Kafka has no recent record of the row"
		o.unknown.addFinding(f)
		o.appeared = true
	case f.Written.Unix() <= 0 && j.isInRest(f):
		f.Detail = "the row has no time of creation and no recent record in Kafka, so it may have been audited " +
			"before a restart"
		o.unknown.addFinding(f)
	case j.altered[f.Table]:
		f.Detail = "the id column or primary key of its table has just changed, so its record may have been matched to " +
			"another version of the row"
		o.unknown.addFinding(f)
	case skipsAreCut:
		f.Detail = "it is not in Kafka, and the audit cannot tell whether the relay has skipped it"
		o.unknown.addFinding(f)
	case j.partial && f.Unlogged && f.Status == verify.Different:
		f.Detail += ", but it may have been updated"
		o.unknown.addFinding(f)
	default:
		o.addMissing(f)
	}
	if f.Written.Unix() > 0 && (f.Unlogged || j.position == nil) {
		o.oldestAbsent = earliest(o.oldestAbsent, f.Written)
	}
	o.rekeyed = o.rekeyed || f.Rekeyed
	o.outnumbered = o.outnumbered || f.Outnumbered
	if f.Unlogged && len(o.suspects) < maxSuspects {
		o.suspects[id] = true
	}
	return nil
}

// namedAsUpdated reports whether the relay already warns of a row that has no INSERT, as after a REPLACE. The command
// of a possible loss would publish it a second time. An audit that repairs leaves no such row to the operator.
func (j *judgement) namedAsUpdated(f verify.Finding) bool {
	if !f.Unlogged || f.Status != verify.Missing || j.o.Repair || j.relay.Updated == nil {
		return false
	}
	notice := j.relay.Updated().Of(f.Table)
	if notice == nil || notice.Table != f.Table {
		return false
	}
	key, values := splitCompositeID(f.ID, extraKeyColumnsOf(f.Table, j.keys))
	return slices.Equal(key, notice.Key) && notice.IDs[loss.ID(values...)] > 0
}

func (o *outcome) addMissing(f verify.Finding) {
	o.missing, o.oldest = o.missing+1, earliest(o.oldest, f.Written)
	i := slices.IndexFunc(o.byTable, func(t tableLoss) bool { return t.table == f.Table })
	if i < 0 {
		why := "not in Kafka"
		if f.Status == verify.Different {
			why = "different in Kafka: " + f.Detail
		}
		i = len(o.byTable)
		collector := newNaming(f.Table, extraKeyColumnsOf(f.Table, o.keys))
		o.byTable = append(o.byTable, tableLoss{table: f.Table, why: why, naming: collector})
	}
	t := &o.byTable[i]
	t.rows++
	t.naming.add(f)
	if len(t.ids) < namedIDs {
		t.ids = append(t.ids, shownID(f))
	}
}

// loss describes the missing rows of a pass over the commits between two times. verify selects rows by their own times,
// and even one in the binlog can be earlier: it is from another clock, and may be the start of its statement.
func (o *outcome) loss(from, to time.Time) loss.Loss {
	l := loss.Loss{Reason: loss.Audit, From: earliest(from, o.oldest), To: to}
	var parts []string
	for _, t := range o.byTable {
		l.Tables = append(l.Tables, t.table)
		l.Rows = append(l.Rows, t.naming.rows())
		if len(parts) == namedTables {
			continue
		}
		text := t.table + " id " + strings.Join(t.ids, ", ")
		if more := t.rows - int64(len(t.ids)); more > 0 {
			text += fmt.Sprintf(" and %d more", more)
		}
		parts = append(parts, text+" "+t.why)
	}
	l.Detail = "the audit found " + strings.Join(parts, "; ")
	return l
}

// repair publishes the missing rows, and looks for them again after the delay. If they are there, and no earlier
// possible loss has merged with theirs, it ends that loss.
func (j *judgement) repair(ctx context.Context, earlier bool) error {
	unknown := j.found.unknown.rows
	rows := verify.Rows{Binlog: j.binlogRows, Tables: j.tableRows}
	repaired, err := j.report.RepairFrom(ctx, outlast(ctx), rows, repairRate)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if j.report.MarkErr != nil {
		j.o.Logger.Warn("cannot mark the repaired rows as published", "err", j.report.MarkErr.Error())
	}
	if repaired > 0 {
		j.o.Logger.Warn("the audit has published missing rows, out of order", "rows", repaired)
		if err := j.lookAgain(ctx, j.o.Delay); err != nil {
			return err
		}
	}
	o := j.found
	absent := o.missing + max(o.unknown.rows-unknown, 0) // a record that Kafka has removed again makes its row unknown
	o.repaired = repaired
	switch {
	case absent == 0 && !earlier:
		for _, l := range j.findings() {
			j.o.Logger.Info("the audit has found all rows of a possible loss", "id", l.ID)
			j.relay.Settled(l.ID)
		}
	case absent == 0:
	case err != nil:
		o.repairStopped = err.Error()
	case repaired > 0:
		o.repairStopped = fmt.Sprintf("%s still missing after %d were published",
			quote.Counted(absent, "row is", "rows are"), repaired)
	default:
		o.repairStopped = "it cannot publish the missing rows by itself; follow the steps of the possible loss"
	}
	return nil
}

// unexcused leaves out the rows that the report lists although they are not missing.
func (j *judgement) unexcused(visit func(*outboxread.Row) error) func(*outboxread.Row) error {
	return func(row *outboxread.Row) error {
		if id := j.idOf(row); j.skipped[id] || j.later[id] || j.isDelivered(id) {
			return nil
		}
		return visit(row)
	}
}

func (j *judgement) binlogRows(ctx context.Context, visit func(*outboxread.Row) error) error {
	j.closeTail() // both would have one replica identity
	tail, err := j.rows.OpenTail(ctx, j.last.Position, j.last.Columns)
	if err != nil {
		return err
	}
	defer tail.Close()
	return tail.ReadThrough(j.position, j.unexcused(visit))
}

func (j *judgement) tableRows(ctx context.Context, how outboxread.Scan, visit func(*outboxread.Row) error) error {
	how.Chunk = cmp.Or(how.Chunk, 2*repairRate)
	for _, w := range j.walks {
		name := router.TableName(w.table.Name).String()
		if slices.ContainsFunc(j.found.byTable, func(t tableLoss) bool { return t.table == name }) {
			if err := w.withoutFailed().each(ctx, j.rows, how, j.unexcused(visit)); err != nil {
				return err
			}
		}
	}
	return nil
}
