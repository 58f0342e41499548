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
	// A partition whose offset is unknown is read from narrowSearchMargin before the rows, and before an alarm each one is read
	// from wideSearchMargin before them. A row can reach Kafka before SELECT shows it, and clocks differ.
	narrowSearchMargin, wideSearchMargin = 10 * time.Second, 15 * time.Minute
	wideSearchDelay                      = time.Second
	// lateCommitMargin is how long after its goal a pass that is behind looks for the rows of open transactions.
	lateCommitMargin = 2 * time.Minute
	// repairRate is in records per second.
	repairRate = 500
	maxTopics  = 10_000
	// maxRecheckedRows bounds the rows that are looked for in the binlog after a pass.
	maxRecheckedRows = 100_000
	// A possible loss names so many tables, and so many ids of each.
	maxListedTables, maxListedIDs = 3, 5
)

// passResult is what a pass has found.
type passResult struct {
	checked, verifiedByDigest, missing, repaired int64

	walkKeys            map[binlog.TableName]walkKey
	unknown             uncheckedRows
	missingByTable      []missingRows
	oldestMissing       time.Time            // of the missing rows that have a time
	oldestWithoutInsert time.Time            // likewise of those and the unknown ones, if they have no INSERT
	pending             map[string][]idRange // rows that the next pass reads again, by table
	failed              map[string][]idRange // likewise, those that polling has marked as failed
	withoutInsert       map[rowID]bool       // rows that are not delivered, and whose INSERT may be after the pass
	hasChangedKey       bool                 // a row that is not delivered has another key than its INSERT
	hasTooFewRecords    bool                 // a row that is not delivered has Finding.Outnumbered
	hasNewTableRow      bool                 // a table that is read from its beginning has a row that is not delivered
	hasEarlierLoss      bool                 // an earlier pass has an open possible loss
	repairStopped       string
}

// missingRows is the missing and different rows of a table.
type missingRows struct {
	table, why string
	rows       int64
	firstIDs   []string // the first, for the message
	allIDs     *missingIDCollector
}

// passComparison is the last step of a pass.
type passComparison struct {
	*pass

	report         *verify.Report
	result         *passResult
	leftToNextPass map[rowID]bool // rows whose INSERT the next pass compares
	sawLaterUpdate bool           // the binlog has an UPDATE after the pass
	stillAbsent    map[rowID]bool // the only rows without a record since their own times; nil if that is unknown
}

// compareAndRepair compares the rows with Kafka, reports those that are missing, and repairs them if it may.
func (p *pass) compareAndRepair(ctx context.Context, ends verify.Offsets) (*passResult, error) {
	c := &passComparison{pass: p, leftToNextPass: map[rowID]bool{}}
	defer c.closeReport()
	err := c.runFirstSearch(ctx, ends)
	if err == nil && p.tail != nil && c.result.needsReadAhead() {
		err = c.readBinlogAhead(ctx)
	}
	if err == nil && (c.result.missing > 0 || c.result.hasNewTableRow || c.result.hasTooFewRecords) {
		err = c.runWideSearch(ctx, wideSearchDelay)
	}
	if err == nil {
		err = c.searchForOldRows(ctx)
	}
	if err != nil {
		return nil, err
	}
	hasEarlierLoss := len(p.missingRowLosses()) > 0
	if c.result.missing > 0 {
		p.withLock(func() { p.missingInPass = c.result.missing })
		p.relay.Lost(c.result.possibleLoss(p.previous.Through, p.began))
		if p.opts.Repair && (!hasEarlierLoss || p.previous.RepairStopped == "") {
			err = c.repair(ctx, hasEarlierLoss)
		}
	}
	c.result.hasEarlierLoss = hasEarlierLoss
	return c.result, err
}

func (c *passComparison) closeReport() {
	if c.report != nil {
		c.report.Close()
	}
}

func (c *passComparison) search(ctx context.Context, search verify.ReadBounds) error {
	report, err := c.window.Compare(ctx, search)
	if err != nil {
		return err
	}
	c.closeReport()
	c.report = report
	return c.classifyFindings(ctx)
}

// quickSearches returns the looks that can prove that all rows are delivered, but nothing else. A pass that is behind
// tries the records of its own time, and then a few more. The first look of a Group uses what others have fetched.
func (p *pass) quickSearches(ends verify.Offsets) []verify.ReadBounds {
	shared := p.opts.Group.fetchedSince(p.delayEnd())
	if p.isCatchingUp {
		since := p.previous.Through.Add(-narrowSearchMargin)
		return []verify.ReadBounds{
			{Since: since, Until: p.began.Add(narrowSearchMargin), Shared: shared},
			{Since: since, Until: p.began.Add(lateCommitMargin), Wide: true},
		}
	}
	if shared == nil {
		return nil
	}

	search := p.firstSearch(ends)
	search.Shared = shared
	return []verify.ReadBounds{search}
}

// runFirstSearch reads the records up to ends, unless a quick look finds all rows.
func (c *passComparison) runFirstSearch(ctx context.Context, ends verify.Offsets) error {
	for _, search := range c.quickSearches(ends) {
		if err := c.search(ctx, search); err != nil || c.result.missing+c.result.unknown.rows == 0 {
			return err
		}
	}
	if c.isCatchingUp {
		if err := c.awaitRelayCaughtUp(ctx); err != nil {
			return err
		}
	}
	return c.search(ctx, c.firstSearch(ends))
}

func (c *passComparison) runWideSearch(ctx context.Context, after time.Duration) error {
	if err := backoff.Sleep(ctx, after); err != nil {
		return err
	}
	return c.search(ctx, verify.ReadBounds{From: c.startOffsets, Since: c.earliestPublishTime().Add(-wideSearchMargin), Wide: true})
}

// searchForOldRows excuses old rows that Kafka has had since they were written, such as those of a restored table. It
// decides nothing else: over so long a time, Kafka's retention would make a missing row look expired.
func (c *passComparison) searchForOldRows(ctx context.Context) error {
	since := c.result.oldestWithoutInsert
	if since.IsZero() || !since.Before(c.earliestPublishTime().Add(narrowSearchMargin-wideSearchMargin)) {
		return nil
	}
	err := c.search(ctx, verify.ReadBounds{From: c.startOffsets, Since: since.Add(-wideSearchMargin), Wide: true})
	if err != nil || c.result.missing+c.result.unknown.rows == 0 {
		return err
	}
	absent := map[rowID]bool{}
	err = c.report.Each(ctx, func(f verify.Finding) error {
		if len(absent) <= maxRecheckedRows && (f.Status != verify.Expired || !c.isInOverflowRange(f)) {
			absent[rowID{f.Table, f.ID}] = true
		}
		return nil
	})
	if err != nil {
		return err
	}
	if len(absent) <= maxRecheckedRows {
		c.stillAbsent = absent
	}
	return c.runWideSearch(ctx, 0)
}

// isDeliveredOldRow reports whether searchForOldRows has found a row.
func (c *passComparison) isDeliveredOldRow(id rowID) bool {
	return c.stillAbsent != nil && !c.stillAbsent[id]
}

// classifyFindings sums up the report.
func (c *passComparison) classifyFindings(ctx context.Context) error {
	var skipsIncomplete bool
	c.withLock(func() {
		skipsIncomplete = !c.skips.overflowedAt.IsZero() || c.binlogIncomplete && len(c.skips.positions) > 0
	})
	c.result = &passResult{
		checked: c.report.Rows, pending: map[string][]idRange{}, failed: map[string][]idRange{}, withoutInsert: map[rowID]bool{},
		walkKeys: c.walkKeys, verifiedByDigest: c.report.MatchedByDigest,
	}
	return c.report.Each(ctx, func(f verify.Finding) error { return c.classify(c.withFallbackTime(f), skipsIncomplete) })
}

// withFallbackTime lets the command of a loss reach a polled row that has no time, and may be far older than the pass: it was
// delayed or had failed, or its whole table was read. verify would leave it out because the rows after it are old.
func (p *pass) withFallbackTime(f verify.Finding) verify.Finding {
	if !f.Written.IsZero() || p.position != nil {
		return f
	}
	for _, w := range p.walks {
		if w.from == nil || router.TableName(w.table.Name).String() != f.Table {
			continue
		}
		if after, _ := w.idBounds(); f.Serial <= after || p.readFromStart[f.Table] {
			f.Written = time.Unix(0, 0)
		}
	}
	return f
}

// classify adds a row that is not delivered to the outcome.
func (c *passComparison) classify(f verify.Finding, skipsIncomplete bool) error {
	r, id := c.result, rowID{f.Table, f.ID}
	if f.EqualRecordsAreTaken { // see readBinlogAhead
		delete(c.leftToNextPass, id)
	}
	isLeftToNextPass := f.HasNoInsert && c.leftToNextPass[id] // the next pass reads the row again, to compare it with its INSERT
	isPending := isLeftToNextPass || f.Status == verify.InFlight
	switch {
	case c.skipped[id], c.isDeliveredOldRow(id):
		return nil
	case f.Status == verify.Skipped:
		r.checked--
		r.failed[f.Table] = addFailedID(r.failed[f.Table], f.Serial)
		return nil
	case isPending && f.Serial > 0 && len(r.pending[f.Table]) < maxIDGaps:
		r.checked--
		r.pending[f.Table] = addPendingID(r.pending[f.Table], f.Serial)
		return nil
	case isLeftToNextPass, f.TopicOrKeyChanged && c.sawLaterUpdate, c.isListedAsUpdated(f):
		r.checked--
		return nil
	case len(c.removedRules) > 0 && c.hasNoRule(f.Table) && f.Status != verify.Missing: // its topic may be gone too
		r.checked--
		return nil
	case f.Denied != nil:
		c.withLock(c.dropReachedTargets) // the row may have been skipped, with an INSERT after this goal
		return f.Denied
	case f.Status != verify.Missing && f.Status != verify.Different:
		r.unknown.addFinding(f)
	case c.readFromStart[f.Table]: // it may have been renamed, with rows that were published long ago
		f.Detail = "its table is new to the audit or reuses its ids, and Kafka has no recent record of the row"
		r.unknown.addFinding(f)
		r.hasNewTableRow = true
	case f.Written.Unix() <= 0 && c.isInOverflowRange(f):
		f.Detail = "the row has no time of creation and no recent record in Kafka, so it may have been audited " +
			"before a restart"
		r.unknown.addFinding(f)
	case c.idColumnsChanged[f.Table]:
		f.Detail = "the id column or primary key of its table has just changed, so its record may have been matched to " +
			"another version of the row"
		r.unknown.addFinding(f)
	case skipsIncomplete:
		f.Detail = "it is not in Kafka, and the audit cannot tell whether the relay has skipped it"
		r.unknown.addFinding(f)
	case c.binlogIncomplete && f.HasNoInsert && f.Status == verify.Different:
		f.Detail += ", but it may have been updated"
		r.unknown.addFinding(f)
	default:
		r.addMissing(f)
	}
	if f.Written.Unix() > 0 && (f.HasNoInsert || c.position == nil) {
		r.oldestWithoutInsert = earliest(r.oldestWithoutInsert, f.Written)
	}
	r.hasChangedKey = r.hasChangedKey || f.TopicOrKeyChanged
	r.hasTooFewRecords = r.hasTooFewRecords || f.EqualRecordsAreTaken
	if f.HasNoInsert && len(r.withoutInsert) < maxRecheckedRows {
		r.withoutInsert[id] = true
	}
	return nil
}

// isListedAsUpdated reports whether the relay already warns of a row that has no INSERT, as after a REPLACE. The command
// of a possible loss would publish it a second time. An audit that repairs leaves no such row to the operator.
func (c *passComparison) isListedAsUpdated(f verify.Finding) bool {
	if !f.HasNoInsert || f.Status != verify.Missing || c.opts.Repair || c.relay.Updated == nil {
		return false
	}
	rowList := c.relay.Updated().Of(f.Table)
	if rowList == nil || rowList.Table != f.Table {
		return false
	}
	key, values := splitCompositeID(f.ID, extraKeyColumnsOf(f.Table, c.walkKeys))
	return slices.Equal(key, rowList.Key) && rowList.IDs[loss.ID(values...)] > 0
}

func (r *passResult) addMissing(f verify.Finding) {
	r.missing, r.oldestMissing = r.missing+1, earliest(r.oldestMissing, f.Written)
	i := slices.IndexFunc(r.missingByTable, func(t missingRows) bool { return t.table == f.Table })
	if i < 0 {
		why := "not in Kafka"
		if f.Status == verify.Different {
			why = "different in Kafka: " + f.Detail
		}
		i = len(r.missingByTable)
		collector := newMissingIDCollector(f.Table, extraKeyColumnsOf(f.Table, r.walkKeys))
		r.missingByTable = append(r.missingByTable, missingRows{table: f.Table, why: why, allIDs: collector})
	}
	t := &r.missingByTable[i]
	t.rows++
	t.allIDs.add(f)
	if len(t.firstIDs) < maxListedIDs {
		t.firstIDs = append(t.firstIDs, displayID(f))
	}
}

// possibleLoss describes the missing rows of a pass over the commits between two times. verify selects rows by their own times,
// and even one in the binlog can be earlier: it is from another clock, and may be the start of its statement.
func (r *passResult) possibleLoss(from, to time.Time) loss.Loss {
	l := loss.Loss{Reason: loss.Audit, From: earliest(from, r.oldestMissing), To: to}
	var parts []string
	for _, t := range r.missingByTable {
		l.Tables = append(l.Tables, t.table)
		l.Rows = append(l.Rows, t.allIDs.result())
		if len(parts) == maxListedTables {
			continue
		}
		text := t.table + " id " + strings.Join(t.firstIDs, ", ")
		if more := t.rows - int64(len(t.firstIDs)); more > 0 {
			text += fmt.Sprintf(" and %d more", more)
		}
		parts = append(parts, text+" "+t.why)
	}
	l.Detail = "the audit found " + strings.Join(parts, "; ")
	return l
}

// repair publishes the missing rows, and looks for them again after the delay. If they are there, and no earlier
// possible loss has merged with theirs, it ends that loss.
func (c *passComparison) repair(ctx context.Context, hasEarlierLoss bool) error {
	unknown := c.result.unknown.rows
	rows := verify.RowReaders{Binlog: c.readBinlogForRepair, Tables: c.readTablesForRepair}
	repaired, err := c.report.RepairFrom(ctx, withGracePeriod(ctx), rows, repairRate)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if c.report.MarkErr != nil {
		c.opts.Logger.Warn("cannot mark the repaired rows as published", "err", c.report.MarkErr.Error())
	}
	if repaired > 0 {
		c.opts.Logger.Warn("the audit has published missing rows, out of order", "rows", repaired)
		if err := c.runWideSearch(ctx, c.opts.Delay); err != nil {
			return err
		}
	}
	r := c.result
	absent := r.missing + max(r.unknown.rows-unknown, 0) // a record that Kafka has removed again makes its row unknown
	r.repaired = repaired
	switch {
	case absent == 0 && !hasEarlierLoss:
		for _, l := range c.missingRowLosses() {
			c.opts.Logger.Info("the audit has found all rows of a possible loss", "id", l.ID)
			c.relay.Settled(l.ID)
		}
	case absent == 0:
	case err != nil:
		r.repairStopped = err.Error()
	case repaired > 0:
		r.repairStopped = fmt.Sprintf("%s still missing after %d were published",
			quote.Counted(absent, "row is", "rows are"), repaired)
	default:
		r.repairStopped = "it cannot publish the missing rows by itself; follow the steps of the possible loss"
	}
	return nil
}

// onlyMissingRows leaves out the rows that the report lists although they are not missing.
func (c *passComparison) onlyMissingRows(visit func(*outboxread.Row) error) func(*outboxread.Row) error {
	return func(row *outboxread.Row) error {
		if id := c.idOf(row); c.skipped[id] || c.leftToNextPass[id] || c.isDeliveredOldRow(id) {
			return nil
		}
		return visit(row)
	}
}

func (c *passComparison) readBinlogForRepair(ctx context.Context, visit func(*outboxread.Row) error) error {
	c.closeTail() // both would have one replica identity
	tail, err := c.reader.OpenTail(ctx, c.previous.Position, c.previous.Columns)
	if err != nil {
		return err
	}
	defer tail.Close()
	return tail.ReadThrough(c.position, c.onlyMissingRows(visit))
}

func (c *passComparison) readTablesForRepair(ctx context.Context, how outboxread.Scan, visit func(*outboxread.Row) error) error {
	how.ChunkRows = cmp.Or(how.ChunkRows, 2*repairRate)
	for _, w := range c.walks {
		name := router.TableName(w.table.Name).String()
		if slices.ContainsFunc(c.result.missingByTable, func(t missingRows) bool { return t.table == name }) {
			if err := w.withoutFailed().eachNewRow(ctx, c.reader, how, c.onlyMissingRows(visit)); err != nil {
				return err
			}
		}
	}
	return nil
}
