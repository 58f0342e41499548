package audit

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// This file has the last step of a pass. The pass has collected the new rows in a verify.Window, and compareAndRepair
// now looks for their records in Kafka. Reading Kafka is expensive and a false alarm blocks the cleanup, so the first
// search reads as few records as possible, and wider searches follow only if rows were not found.
//
// After each search, classify sorts the rows that were not delivered into four kinds: absent for a good reason, to be
// read again by the next pass, unknown (the audit cannot tell), and missing. Missing rows are reported as a possible
// loss, and with on_missing: repair they are also published.

const (
	// narrowSearchMargin and wideSearchMargin make a search by time start before the rows were written, because clocks
	// differ and a row can reach Kafka before SELECT shows it. The first search uses narrowSearchMargin, for partitions
	// whose start offset is not known. Before a row is reported as missing, every partition is searched again with
	// wideSearchMargin.
	narrowSearchMargin, wideSearchMargin = 10 * time.Second, 15 * time.Minute
	// wideSearchDelay is the pause before that second search.
	wideSearchDelay = time.Second
	// lateCommitMargin is how far beyond its target a pass that is catching up searches for records. A transaction that
	// was open at the target is published only after it commits.
	lateCommitMargin = 2 * time.Minute
	// repairRate is the most records per second that a repair publishes.
	repairRate = 500
	// maxTopics is the most topics whose start offsets are kept from one pass to the next.
	maxTopics = 10_000
	// maxRecheckedRows limits the sets of row ids that are kept in memory for a further check.
	maxRecheckedRows = 100_000
	// maxListedTables and maxListedIDs limit the tables, and the ids of each table, in the message of a possible loss.
	maxListedTables, maxListedIDs = 3, 5
)

// passResult summarizes the latest search of a pass.
type passResult struct {
	checked, verifiedByDigest, missing, repaired int64 // numbers of rows

	walkKeys            map[catalog.TableName]walkKey // for splitting a row's id into its key columns
	unknown             uncheckedRows
	missingByTable      []missingRows
	oldestMissing       time.Time            // the earliest known time of a missing row
	oldestWithoutInsert time.Time            // the earliest known time of a missing or unknown row without an INSERT
	pending             map[string][]idRange // rows that the next pass reads again, by table
	failed              map[string][]idRange // polled rows marked as failed, which the next pass also reads again
	withoutInsert       map[rowID]bool       // missing or unknown rows whose INSERT this pass has not read
	hasChangedKey       bool                 // a missing or unknown row has another topic or key than its INSERT
	hasTooFewRecords    bool                 // several rows expect equal records, and Kafka has too few of them
	hasNewTableRow      bool                 // a row is unknown because its table is new or reuses ids
	hasEarlierLoss      bool                 // a possible loss from an earlier pass is still open
	repairStopped       string               // why the repair did not succeed; empty otherwise
}

// missingRows describes the rows of one table that are absent from Kafka or whose records differ.
type missingRows struct {
	table, why string
	rows       int64
	firstIDs   []string            // for the message
	allIDs     *missingIDCollector // for the command that repairs the rows
}

// passComparison has the working data of compareAndRepair.
//
// A row can reach the next pass in two ways. If it is in leftToNextPass, that pass finds its INSERT in the binlog. If
// it is in result.pending, that pass reads it from its table by id. A row can be in both. Every search replaces result,
// but keeps leftToNextPass.
type passComparison struct {
	*pass

	report         *verify.Report // the findings of the latest search
	result         *passResult
	leftToNextPass map[rowID]bool // rows whose INSERT is after the end of this pass, so the next pass checks them
	sawLaterUpdate bool           // the binlog has an UPDATE or DDL after the end of this pass
	stillAbsent    map[rowID]bool // the rows that searchForOldRows did not find either; nil if it has no full list
}

// compareAndRepair compares the rows with Kafka, reports the missing rows, and repairs them if that is enabled. ends
// are the offsets by which the relay had published the rows, or nil if the pass is catching up.
func (p *pass) compareAndRepair(ctx context.Context, ends verify.Offsets) (*passResult, error) {
	c := &passComparison{pass: p, leftToNextPass: map[rowID]bool{}}
	defer c.closeReport()

	err := c.runFirstSearch(ctx, ends)
	// A row may look missing only because it was inserted or updated after the end of the pass. readBinlogAhead looks for
	// such changes, sets leftToNextPass and sawLaterUpdate, and classifies the same findings again.
	if err == nil && p.tail != nil && c.result.needsReadAhead() {
		err = c.readBinlogAhead(ctx)
	}
	// The first search may have started too late. Search further back if more records could change the result: for a
	// missing row, for an undelivered row of a new table, or for equal rows that have too few records.
	if err == nil && (c.result.missing > 0 || c.result.hasNewTableRow || c.result.hasTooFewRecords) {
		err = c.runWideSearch(ctx, wideSearchDelay)
	}
	if err == nil {
		err = c.searchForOldRows(ctx)
	}
	if err != nil {
		return nil, err
	}

	// Look for an earlier possible loss before relay.Lost opens the one for this pass.
	hasEarlierLoss := len(p.missingRowLosses()) > 0
	if c.result.missing > 0 {
		// The status shows these rows during the repair, before the audit's state counts them.
		p.withLock(func() { p.missingInPass = c.result.missing })
		p.relay.Lost(c.result.possibleLoss(p.previous.Through, p.began))
		// After a repair has failed, which RepairStopped records, no other is attempted until the possible loss is resolved.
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

// search reads the records within the given bounds, and replaces c.report and c.result. The report lists only rows
// whose delivery the search has not confirmed.
func (c *passComparison) search(ctx context.Context, search verify.ReadBounds) error {
	report, err := c.window.Compare(ctx, search)
	if err != nil {
		return err
	}

	c.closeReport()
	c.report = report
	return c.classifyFindings(ctx)
}

// quickSearches returns the cheap searches to try first. They may overlook records, so their result counts only if they
// find every row.
//
// A pass that is catching up first reads only the records from its own period, and then lateCommitMargin more. If the
// process has several audits, the first search uses the records that the other audits have already fetched.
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

// runFirstSearch tries the quick searches. If none of them finds every row, it runs firstSearch.
func (c *passComparison) runFirstSearch(ctx context.Context, ends verify.Offsets) error {
	for _, search := range c.quickSearches(ends) {
		if err := c.search(ctx, search); err != nil || c.result.missing+c.result.unknown.rows == 0 {
			return err
		}
	}

	// So far this pass has waited for the relay only up to its target, but it may have read rows that committed later.
	if c.isCatchingUp {
		if err := c.awaitRelayCaughtUp(ctx); err != nil {
			return err
		}
	}
	return c.search(ctx, c.firstSearch(ends))
}

// runWideSearch sleeps for the given time, and then reads the topics from wideSearchMargin before the rows to their
// ends.
func (c *passComparison) runWideSearch(ctx context.Context, after time.Duration) error {
	if err := backoff.Sleep(ctx, after); err != nil {
		return err
	}
	return c.search(ctx, verify.ReadBounds{From: c.startOffsets,
		Since: c.earliestPublishTime().Add(-wideSearchMargin), Wide: true})
}

// searchForOldRows handles rows that are new to the audit but were written and published long ago, such as the rows of
// a restored table. It searches Kafka from the time of the oldest such row, and the rows that it finds count as
// delivered.
//
// That search must not classify the other rows. It reaches so far back that Kafka's retention may have removed records,
// and a missing row would then look as if its record had merely expired. So the wide search is repeated for the final
// result.
func (c *passComparison) searchForOldRows(ctx context.Context) error {
	since := c.result.oldestWithoutInsert
	// The wide search has already covered a row that was written at least narrowSearchMargin after that search's start.
	if since.IsZero() || !since.Before(c.earliestPublishTime().Add(narrowSearchMargin-wideSearchMargin)) {
		return nil
	}

	err := c.search(ctx, verify.ReadBounds{From: c.startOffsets, Since: since.Add(-wideSearchMargin), Wide: true})
	if err != nil || c.result.missing+c.result.unknown.rows == 0 {
		return err
	}

	// Collect the rows that this search has not found either. A row in an overflow range may have been audited before. If
	// its record has expired since, it does not count as absent.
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
	// isDeliveredOldRow takes every row that is not in the set as delivered, so an incomplete set must not be used.
	if len(absent) <= maxRecheckedRows {
		c.stillAbsent = absent
	}

	return c.runWideSearch(ctx, 0)
}

// isDeliveredOldRow reports whether searchForOldRows has accounted for a row: it has found the row's record, or the row
// is in an overflow range and its record has expired.
func (c *passComparison) isDeliveredOldRow(id rowID) bool {
	return c.stillAbsent != nil && !c.stillAbsent[id]
}

// classifyFindings builds a new c.result from c.report.
func (c *passComparison) classifyFindings(ctx context.Context) error {
	// The relay reports the rows that it deliberately skips by their binlog positions. The pass cannot identify all those
	// rows if the list has overflowed, or if the list has entries and a part of the binlog was unreadable.
	var skipsIncomplete bool
	c.withLock(func() {
		skipsIncomplete = !c.skips.incompleteAt.IsZero() || c.binlogIncomplete && len(c.skips.positions) > 0
	})

	c.result = &passResult{
		checked: c.report.Rows, pending: map[string][]idRange{}, failed: map[string][]idRange{},
		withoutInsert: map[rowID]bool{},
		walkKeys:      c.walkKeys, verifiedByDigest: c.report.MatchedByDigest,
	}
	return c.report.Each(ctx, func(f verify.Finding) error {
		return c.classify(c.withFallbackTime(f),
			skipsIncomplete)
	})
}

// withFallbackTime dates a polled row at the Unix epoch if the row has no time and may be much older than the pass.
// That is the case if its whole table was read. It is also the case if its id (f.Serial) is at or before the table's
// cursor (w.from), as for a row that was pending or failed in an earlier pass.
//
// The verify command that is printed for a possible loss selects rows by time. With the period of the pass, that
// command would leave the row out, because the rows with higher ids are older than the period.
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

// classify adds the finding for a row that was not delivered to c.result. skipsIncomplete is set if the audit does not
// have the full list of rows that the relay deliberately skipped.
//
// The first case that applies decides. The cases form these groups, so that a row is reported only as a last resort:
//  1. The absence is explained, or the next pass checks the row. The row is not reported.
//  2. Kafka has denied access to the topic, so Status is meaningless. The pass fails.
//  3. The comparison is inconclusive, or a harmless explanation is possible. The row is unknown.
//  4. Otherwise the row is missing.
//
// For example, row 7 commits just after the pass's end in the binlog, but before its table is read. The row has no
// INSERT and no record, so it first counts as missing. readBinlogAhead then finds the INSERT, adds the row to
// leftToNextPass and classifies again, which puts the row into group 1.
func (c *passComparison) classify(f verify.Finding, skipsIncomplete bool) error {
	r, id := c.result, rowID{f.Table, f.ID}

	// Equal rows are interchangeable, so the row that was really lost may be another one. Leaving this row to the next
	// pass would hide that loss. readBinlogAhead has an example.
	if f.EqualRecordsAreTaken {
		delete(c.leftToNextPass, id)
	}
	// If a row's INSERT is after the end of this pass, the next pass reads the row again, together with that INSERT. A row
	// is InFlight if the relay has not finished publishing it.
	isLeftToNextPass := f.HasNoInsert && c.leftToNextPass[id]
	isPending := isLeftToNextPass || f.Status == verify.InFlight

	switch {
	// The relay deliberately did not publish the row, or an earlier search has found its record.
	case c.skipped[id], c.isDeliveredOldRow(id):
		return nil
	case f.Status == verify.Skipped: // polling has marked the row as failed
		r.checked--
		r.failed[f.Table] = addFailedID(r.failed[f.Table], f.Serial)
		return nil
	// Remember the row's id, so that the next pass reads the row again. That needs an id and room in the list.
	case isPending && f.Serial > 0 && len(r.pending[f.Table]) < maxIDGaps:
		r.checked--
		r.pending[f.Table] = addPendingID(r.pending[f.Table], f.Serial)
		return nil
	// The next pass checks a row in leftToNextPass through its INSERT, even if its id could not be remembered above. An
	// UPDATE after the end of the pass can explain a changed topic or key. The relay itself reports a row that it lists as
	// updated.
	case isLeftToNextPass, f.TopicOrKeyChanged && c.sawLaterUpdate, c.isListedAsUpdated(f):
		r.checked--
		return nil
	// The table has lost its last rule, and is audited one last time. Report only its rows that are certainly missing.
	case len(c.removedRules) > 0 && c.hasNoRule(f.Table) && f.Status != verify.Missing: // the topic may be deleted too
		r.checked--
		return nil
	case f.Denied != nil:
		// The audit is not allowed to read the row's topic. That is harmless if the relay skipped the row, which only its
		// INSERT can show. The INSERT may be after this pass's target, so drop that target to make the retry end later.
		c.withLock(c.dropReachedTargets)
		return f.Denied
	// The comparison itself is inconclusive, for example because the record may have expired. In all the later cases, the
	// row looks missing or different, but is counted as unknown if there may be a harmless explanation.
	case f.Status != verify.Missing && f.Status != verify.Different:
		r.unknown.addFinding(f)
	case c.readFromStart[f.Table]: // the table may have been renamed, with rows that were published long ago
		f.Detail = "its table is new to the audit or reuses its ids, and Kafka has no recent record of the row"
		r.unknown.addFinding(f)
		r.hasNewTableRow = true
	// After a restart the whole overflow range is read again, including rows that were audited long ago.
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
	// The row's INSERT and a later UPDATE may both be in the unreadable part of the binlog.
	case c.binlogIncomplete && f.HasNoInsert && f.Status == verify.Different:
		f.Detail += ", but it may have been updated"
		r.unknown.addFinding(f)
	default:
		r.addMissing(f)
	}

	// The row is missing or unknown. Record which further checks could still explain it. A row without an INSERT, which
	// includes every polled row, may have been published long ago. searchForOldRows needs its real time, so the epoch from
	// withFallbackTime does not count.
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

// isListedAsUpdated reports whether a missing row without an INSERT is already in the relay's list of updated rows, as
// after a REPLACE. Reporting it as a possible loss too would make the operator publish it twice. The result is false if
// the audit repairs rows, because the audit then publishes the row itself.
func (c *passComparison) isListedAsUpdated(f verify.Finding) bool {
	if !f.HasNoInsert || f.Status != verify.Missing || c.opts.Repair || c.relay.Updated == nil {
		return false
	}

	rowList := c.relay.Updated().Of(f.Table)
	// Of can fall back to the list of another name, so check the name. The ids are comparable only if the list uses the
	// same key columns. IDs has a positive number for each listed id.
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

// possibleLoss describes the missing rows of a pass that covered the commits between from and to.
//
// The loss starts earlier than from if a missing row has an earlier time, because the verify command selects rows by
// their own times. Even a time in the binlog can be before from: it comes from the server's clock, and may be the start
// of the statement instead of the commit.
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

// repair publishes the missing rows, waits for audit.delay, and searches for them again. If all are found, it resolves
// their possible loss, unless hasEarlierLoss is set: the loss may then also cover rows of an earlier pass. If rows are
// still absent, it sets repairStopped, which is also where an error from publishing goes. It returns an error only if
// ctx ends or the search fails.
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

	// If Kafka has already removed a repaired record again, its row is now unknown instead of missing. It is still absent.
	r := c.result
	absent := r.missing + max(r.unknown.rows-unknown, 0)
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

// onlyMissingRows wraps visit so that a repair does not publish three kinds of rows that c.report can list as missing:
// rows that the relay skipped, rows that are left to the next pass, and delivered old rows. It does not filter out the
// rows that classify counted as unknown.
func (c *passComparison) onlyMissingRows(visit func(*outboxread.Row) error) func(*outboxread.Row) error {
	return func(row *outboxread.Row) error {
		if id := c.idOf(row); c.skipped[id] || c.leftToNextPass[id] || c.isDeliveredOldRow(id) {
			return nil
		}
		return visit(row)
	}
}

// readBinlogForRepair reads the INSERTs of the pass again, because the comparison keeps only hashes of the rows.
func (c *passComparison) readBinlogForRepair(ctx context.Context, visit func(*outboxread.Row) error) error {
	c.closeTail() // the two binlog readers would connect with the same replica identity
	tail, err := c.reader.OpenTail(ctx, c.previous.Position, c.previous.Columns)
	if err != nil {
		return err
	}
	defer tail.Close()
	return tail.ReadThrough(c.position, c.onlyMissingRows(visit))
}

// readTablesForRepair reads the new rows again, from the tables that have missing rows.
func (c *passComparison) readTablesForRepair(ctx context.Context,
	how outboxread.Scan, visit func(*outboxread.Row) error) error {
	how.ChunkRows = cmp.Or(how.ChunkRows, 2*repairRate)
	for _, w := range c.walks {
		name := router.TableName(w.table.Name).String()
		if slices.ContainsFunc(c.result.missingByTable, func(t missingRows) bool { return t.table == name }) {
			// Leave out the rows that had failed in earlier passes, because an operator may have chosen to discard them.
			if err := w.withoutFailed().eachNewRow(ctx, c.reader, how, c.onlyMissingRows(visit)); err != nil {
				return err
			}
		}
	}
	return nil
}
