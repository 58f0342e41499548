package audit

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// A pass is one round of the audit: it checks the rows that were committed since the previous pass began. The Auditor
// calls runPass in a loop. The order of the steps prevents false alarms: a pass chooses its end (its "target"), reads
// the new rows from the tables, waits until the relay has published them, reads their INSERTs from the binlog, and only
// then looks for their records in Kafka. The progress advances last, so a failed pass is repeated.
//
// A tableWalk reads the new rows of one table, in the order of an AUTO_INCREMENT or time column, from the table's
// stored cursor. The cursor also lists ids that the next pass reads again: the id gaps, which an open transaction may
// still fill, and in poll mode the failed rows. A verify.Window collects the rows and compares them with Kafka. If the
// Window gets both a row and its INSERT, it compares the INSERT.
//
// The code distinguishes these kinds of passes, which can be combined:
//   - The first pass (p.previous.Through is zero) checks nothing, and only stores where the next pass starts.
//   - A pass in poll mode (p.reader.Binlog is nil, and so is p.position) reads only the tables.
//   - In the pass after switch-mode (p.previous.ModeSwitched), a row may have been published in either mode.
//   - A pass that is catching up (p.isCatchingUp) ends at an earlier target, so that no pass is too long. The Auditor
//     keeps recording targets while it is behind, for example after an outage (targets.go).
//
// A pass can advance despite two kinds of failures:
//   - A table cannot be read. The pass "excludes" the table, but still compares its INSERTs from the binlog. The first
//     pass that can read the table again "resumes" it from its old cursor, and does not read those INSERTs again. If a
//     step of eachWalk fails, eachWalk excludes the table if it can, and otherwise returns the error.
//   - A row cannot be checked. The pass counts the row as "unknown" in p.unchecked, and advances past it. If the last
//     argument of unchecked.add is true, commitProgress also opens a possible loss, which keeps the cleanup from
//     deleting the row.

const (
	// walkKeyLifetime is how long a table's walk column is cached before its indexes are looked up again.
	walkKeyLifetime = 10 * time.Minute
	// rowVisibilityDelay is the time allowed for a transaction in the binlog to become visible to SELECT.
	rowVisibilityDelay = 100 * time.Millisecond
	// columnsTimeout is how long storeColumns may delay a pass.
	columnsTimeout = 15 * time.Second
)

// pass has the working data of one pass, and only one goroutine uses it. Data that outlives the pass is in the embedded
// Auditor. These parts of the Auditor matter here, and the first two need its lock (withLock):
//   - state is the progress. It has the time Through up to which committed rows have been audited, the audited Position
//     in the binlog, and the tables' Cursors. Its maps and sets are replaced instead of modified, so a copy is safe.
//   - skips has the binlog positions of the rows that the relay deliberately did not publish. Its overflowedAt is set
//     if the list is incomplete. pass.skipped has the ids of such rows, once readBinlog has found their INSERTs.
//   - tail is the audit's own binlog reader, or nil if that is closed.
//   - relay has callbacks into the session, none of which blocks. Lost opens a possible loss, and Settled resolves one.
type pass struct {
	*Auditor
	insertPairing

	previous     state              // the progress at the start of this pass
	reader       *outboxread.Reader // lists and reads the tables; reader.Binlog is nil in poll mode
	conn         *mysqlconn.Conn
	window       *verify.Window
	removedRules rulehistory.Rules  // rules removed since the last pass, whose tables are audited one last time
	walks        []*tableWalk       // one for each table that has a walk column and can be read
	coverage     []relay.AuditTable // one for each of reader.Tables, in the same order
	sample       *sample            // the rows of which only the keys are read; nil if all rows are read in full

	readFromStart  map[string]bool                // polled tables that are new or reuse ids, so all their rows are read
	excludedTables map[binlog.TableName]bool      // tables that this pass cannot read, and leaves to a later pass
	resumedTables  map[binlog.TableName]bool      // tables that earlier passes excluded, and that this pass reads
	overflowRanges map[binlog.TableName][]idRange // the parsed cursor.Overflow of each table

	// The next fields describe the target. findCurrentEnds sets them to the present. If the pass is catching up,
	// chooseTarget then replaces began, through, position and executed with the values of the earlier target.
	isCatchingUp   bool            // the pass ends at a stored, earlier target instead of the present
	tablesListedAt time.Time       // just before the tables were listed
	began          time.Time       // when the ends of the binlog and the tables were read
	through        time.Time       // the next value of state.Through
	position       *gtid.Set       // where this pass ends in the binlog; nil in poll mode
	columns        json.RawMessage // the tables' column layouts at position
	// executed is the server's GTID set, like position, but it is read after the ends of the tables instead of before
	// them. The pass reads the binlog up to position, but waits for the relay up to executed. Once awaitRelayCaughtUp has
	// returned, executed contains the transaction of every row that was read.
	executed *gtid.Set
	// binlogIncomplete is set if part of the binlog could not be read. The pass may then have missed INSERTs and UPDATEs,
	// and cannot tell which rows the relay skipped there.
	binlogIncomplete bool
	// sawColumnMismatch is set if a row's columns did not fit the rules.
	sawColumnMismatch bool

	skipped      map[rowID]bool       // rows that the relay deliberately did not publish
	schemaErrors map[rowID]error      // rows whose schema cannot be loaded; the pass fails unless they were skipped
	failed       map[string][]idRange // polled rows that are marked as failed and whose record cannot be built, by table
	unchecked    uncheckedRows        // the rows that will be reported as unknown
}

// runPass runs one pass. tailCtx must outlive the pass, because the binlog reader (the tail) and the Kafka connections
// stay open for the next pass.
func (a *Auditor) runPass(tailCtx context.Context) (err error) {
	ctx, cancel := context.WithCancel(tailCtx) // cancel closes the other MySQL connections of this pass
	defer cancel()
	p := &pass{
		Auditor: a, skipped: map[rowID]bool{}, schemaErrors: map[rowID]error{},
		failed:        map[string][]idRange{},
		insertPairing: insertPairing{idColumns: map[string][]string{}, idColumnsChanged: map[string]bool{}},
	}
	a.withLock(func() { p.previous = a.state })
	p.removedRules = p.findRemovedRules()
	if len(p.removedRules) > 0 {
		defer a.closeTail() // the next pass must not read the tables of the removed rules
	}

	a.enterStage(stageConnectMySQL)
	if err := p.connect(ctx); err != nil {
		return err
	}

	// The first pass needs no Kafka, because it only stores the current ends as the starting point.
	a.enterStage(stageInit)
	if p.previous.Through.IsZero() {
		if err := p.findCurrentEnds(ctx); err != nil {
			return err
		}
		p.commitProgress(&passResult{})
		return nil
	}
	if err := p.initNewTables(ctx); err != nil {
		return err
	}
	p.storeColumns(ctx)

	// Read the end offsets of the topics before choosing the rows. A row that is not visible yet cannot have a record
	// before these offsets, so the next pass can start reading Kafka there.
	a.enterStage(stageConnectKafka)
	if err := a.kafka.open(tailCtx, a.opts.OpenKafka); err != nil {
		return err
	}
	verifier := a.opts.NewVerifier(p.reader, a.kafka.cluster)
	nextStartOffsets, err := verifier.EndOffsets(ctx, a.topics)
	if err != nil {
		return err
	}

	// Choose the end of the pass, and prepare the comparison.
	a.enterStage(stageRead)
	if err := p.chooseTarget(ctx); err != nil {
		return err
	}
	// A record's position header identifies its row, unless the mode, the table's name or its primary key has changed.
	positionsChanged := p.previous.ModeSwitched ||
		slices.ContainsFunc(p.walks, func(w *tableWalk) bool { return w.renamed || w.primaryKeyChanged() })
	p.window = verifier.NewWindow(ctx, positionsChanged, p.relevantRuleHistory())
	defer p.window.Close()
	// The topics of the last pass are only a hint, which lets the Window fetch their settings together.
	p.window.ModeSwitched, p.window.ExpectedTopics = p.previous.ModeSwitched, a.topics
	p.prepareResumedTables()
	p.loadOverflowRanges()
	p.sample = p.newSample(verifier.TempDir)
	defer p.sample.close()

	// Read the tables, wait until the relay has published their rows, and then read the binlog. A large pass also waits
	// before it reads the tables. reloadRenames fails the pass if a newly known rename may explain a column mismatch.
	for _, step := range []func(context.Context) error{p.awaitLargeBacklog, p.readTables, p.awaitRelay} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	if err := p.reloadRenames(ctx); err != nil {
		return err
	}
	verifier.Rows.Renames = p.reader.Renames
	if err := p.readBinlog(tailCtx); err != nil {
		return err
	}
	// If only the keys of some rows were read, read in full those for which the binlog had no INSERT.
	if err := p.completeSample(ctx); err != nil {
		return err
	}

	// The binlog has now shown which rows the relay skipped. Any other row must have a schema.
	for id, err := range p.schemaErrors {
		if !p.skipped[id] {
			// The row may have been skipped, with its INSERT after this target. Make the retry end later.
			p.withLock(p.dropReachedTargets)
			return err
		}
	}

	// The relay has published the rows, so their records are before the current end offsets. A pass that is catching up
	// limits its search by time instead.
	var ends verify.Offsets
	if !p.isCatchingUp {
		if ends, err = verifier.EndOffsets(ctx, p.window.Topics()); err != nil {
			return err
		}
	}

	// Wait for audit.delay, because a row counts as delivered only if Kafka still has its record after that time.
	a.enterStage(stageCompare)
	if err := p.awaitDelay(ctx); err != nil {
		return err
	}
	if err := p.findLateRows(ctx); err != nil {
		return err
	}

	result, err := p.compareAndRepair(ctx, ends)
	if err != nil {
		return err
	}
	if result.missing > 0 { // reconnect, in case the brokers' addresses now lead to another cluster
		a.kafka.close()
	}

	// Remember where the next pass starts to read Kafka. After a pass that is catching up, nextStartOffsets are too late:
	// the rows between its target and the present have records before those offsets.
	a.topics = p.window.Topics()
	if p.isCatchingUp || len(a.startOffsets) > maxTopics {
		clear(a.startOffsets)
	}
	if !p.isCatchingUp {
		maps.Copy(a.startOffsets, nextStartOffsets)
	}
	p.commitProgress(result)
	return nil
}

// storeColumns looks up the tables' column layouts at the stored position, and saves them in the checkpoint. They are
// needed to decode a binlog that does not name columns. They are saved before the pass instead of at its end, because a
// restart would otherwise have to look them up again, which can be impossible after a migration.
//
// A failure is only logged. readBinlog reports the error if it persists.
func (p *pass) storeColumns(ctx context.Context) {
	// The lookup is needed only once, and not if the binlog reader is open, because that already has the layouts. In poll
	// mode, or without a stored position, there is no binlog to decode.
	if p.columnsStored || p.tail != nil || p.reader.Binlog == nil || p.previous.Position == nil {
		return
	}

	p.columnsStored = true
	ctx, cancel := context.WithTimeout(ctx, columnsTimeout)
	defer cancel()
	columns, err := p.reader.ColumnsAt(ctx, p.previous.Position, p.previous.Columns)
	if err != nil {
		p.opts.Logger.Debug("the audit cannot look up columns yet", "err", err)
		return
	}

	p.previous.Columns = columns
	p.withLock(func() { p.state.Columns = columns })
	p.relay.Save()
}

// findCurrentEnds makes the present the end of the pass, and plans the walk of each table. It reads the end of the
// binlog before the ends of the tables, so that the pass never reads an INSERT whose row it is too early to see.
func (p *pass) findCurrentEnds(ctx context.Context) (err error) {
	p.began = time.Now()
	if p.reader.Binlog != nil {
		if p.position, err = p.reader.Executed(ctx); err != nil {
			return err
		}
		// A replica that is behind the audited position would move the progress backwards.
		if p.reader.Replica && p.previous.Position != nil && !p.position.ContainsSet(p.previous.Position) {
			return fmt.Errorf("the replica at %s lacks transactions that were audited", p.reader.Login.At())
		}
		if !p.previous.Through.IsZero() { // the binlog can have a transaction a moment before SELECT shows its rows
			if err := backoff.Sleep(ctx, rowVisibilityDelay); err != nil {
				return err
			}
		}
	}

	// Keep the cached walk columns only for the tables that are still listed.
	known := p.walkKeys
	p.walkKeys = map[binlog.TableName]walkKey{}
	for _, t := range p.reader.Tables {
		p.walkKeys[t.Name] = known[t.Name]
	}

	p.readFromStart, p.excludedTables = map[string]bool{}, map[binlog.TableName]bool{}
	// Tables without new rows are found in bulk. A table that fails here is left to a later pass, if possible.
	idle := p.findIdleWalks(ctx)
	for _, t := range p.reader.Tables {
		w := idle[t.Name]
		if w == nil {
			if w, err = p.planWalk(ctx, t); err != nil {
				if err := p.tryExcludeTable(ctx, t.Name, wrapTableError(t.Name, err)); err != nil {
					return err
				}
				p.coverage = append(p.coverage,
					relay.AuditTable{Table: t.Name.String(), Covered: true, Coverage: coverageUnreadable})
				continue
			}
		}
		p.coverage = append(p.coverage, w.coverage(t.Name, p.reader))
		if w.column != "" {
			p.walks = append(p.walks, w)
		}
	}

	// In poll mode, nothing shows the rows of a table that was created after the tables were listed, so the pass is
	// complete only up to that time. The first pass is exempt, because it only sets the starting point. A replica does not
	// have the rows that it has not applied yet.
	p.through = p.began
	if p.position == nil && !p.previous.Through.IsZero() {
		p.through = p.tablesListedAt
	}
	if p.reader.Replica {
		p.through = p.through.Add(-p.relay.ReplicaDelay())
	}

	if p.position != nil {
		if p.executed, err = p.reader.Executed(ctx); err != nil {
			return err
		}
	}
	p.withLock(func() { p.tables, p.foldCase = p.coverage, p.reader.FoldCase })
	return nil
}

const (
	// coverageUnreadable is the coverage that the status shows for a table that cannot be read.
	coverageUnreadable = "its new rows wait until it can be read"
	// whyBinlogPurged completes the message about a part of the binlog that the audit could not read.
	whyBinlogPurged = "it was purged before the audit had read it, so rows that were deleted since cannot be checked"
)

// planWalk chooses the column by which a table is read, and finds the range of rows that are new since the last pass.
// If the table has no suitable column, the walk's column is empty.
func (p *pass) planWalk(ctx context.Context, t outboxread.Table) (w *tableWalk, err error) {
	w = &tableWalk{table: t, walkKey: p.walkKeys[t.Name]}
	// Look the column up again if none is cached, if the cached one is old, or if the table failed in the last pass.
	if w.column == "" || time.Since(w.lookedUpAt) > walkKeyLifetime || p.failingTables.Has(t.Name) {
		if w.walkKey, err = findWalkKey(ctx, p.conn, &t, p.reader.Binlog == nil, len(p.walks)); err != nil {
			return nil, err
		}
		w.lookedUpAt = time.Now()
		p.walkKeys[t.Name] = w.walkKey
	}

	if w.column != "" {
		err = w.findEnd(ctx, p.conn)
	}
	if err == nil && w.column != "" { // findEnd can clear the column
		err = p.findWalkStart(ctx, w)
	}
	return w, err
}

// addRow adds a row, from a table or from the binlog, to the comparison.
//
// Window.Add leaves the row out if it cannot build the row's expected record. It then returns ErrColumnMismatch if the
// row cannot be routed, and otherwise ErrNoSchema. The first of these cases applies to such a row:
//  1. The relay did not publish the row either, because the row is skipped or marked as failed. Nothing is reported.
//  2. The columns do not fit the rules in poll mode. The error is returned, and a later pass reads the row again.
//  3. The columns do not fit in binlog mode, or the list of skips is incomplete. The row is unknown.
//  4. The schema cannot be loaded, but the relay may have skipped the row. p.skipped cannot show that before readBinlog
//     has run, so runPass decides later.
//  5. The schema cannot be loaded for more rows than the relay has skipped. The error is returned.
func (p *pass) addRow(row *outboxread.Row) error {
	// Leave out two kinds of rows that earlier passes have dealt with. The first was audited before a restart, and is only
	// read again as part of a wider id range. The second is marked as failed in a table that those passes could not read.
	// They have compared its INSERT instead.
	if p.wasAudited(row) || p.isFromResumedTable(row) && row.State == outboxread.Failed {
		return nil
	}

	// Without its INSERT, nothing shows what a row contained when it was published. The pass may have no INSERT in poll
	// mode, after switch-mode, and for a resumed table. Such a row may have been updated since, so a record with the same
	// id and key but another value is accepted. That is not safe in a table that is read from its start: the table may
	// reuse ids, so such a record may belong to an earlier row.
	name := p.reader.TableOf(row)
	mayHaveNoInsert := p.reader.Binlog == nil || p.previous.ModeSwitched || p.isFromResumedTable(row)
	maybeUpdated := mayHaveNoInsert && (len(p.readFromStart) == 0 || !p.readFromStart[router.TableName(name).String()])

	if p.reader.Binlog != nil {
		// Fill earlierTransactions, the transactions whose INSERTs an earlier pass has read and whose rows this pass reads.
		p.trackInsertPairing(row)
	}
	// matchInsert records the INSERT for the sample. isKeyOnly is set if its row is not also read from the table.
	isKeyOnly, err := p.matchInsert(row)
	if err != nil {
		return err
	}
	err = p.window.Add(p.withCompositeID(p.withoutFailedStatus(row)),
		verify.AddOptions{MaybeUpdated: maybeUpdated, InsertOnly: isKeyOnly})
	isColumnMismatch := errors.Is(err, verify.ErrColumnMismatch)
	if !isColumnMismatch && !errors.Is(err, verify.ErrNoSchema) {
		return err
	}

	// The row's expected record cannot be built, so apply the five cases above.
	var skips int
	var skipsIncomplete bool
	p.withLock(func() { skips, skipsIncomplete = len(p.skips.positions), !p.skips.overflowedAt.IsZero() })
	switch id := p.idOf(row); {
	case row.State == outboxread.Failed && p.reader.Binlog == nil: // an operator may set it back to pending
		p.failed[id.table] = addFailedID(p.failed[id.table], row.Serial)
	case p.skipped[id], row.State == outboxread.Failed: // no record is expected
	case isColumnMismatch && p.reader.Binlog == nil: // the poller also waits until the rule fits the table
		return err
	// A retry would not help: the row does not fit the rules, or nothing can show whether it was skipped. Report one
	// unknown row, and block the cleanup (true).
	case isColumnMismatch, skipsIncomplete:
		p.sawColumnMismatch = p.sawColumnMismatch || isColumnMismatch
		p.unchecked.add(1, fmt.Sprintf("a row of %s: %v", name, err), true)
	case len(p.schemaErrors) < skips: // the row may be one of the skipped rows; runPass checks that later
		p.schemaErrors[id] = err
	default:
		return err
	}
	return nil
}

// withoutFailedStatus returns a copy of a failed row with its status cleared, so that the row counts as missing if it
// has no record. Binlog mode publishes a row whatever its status, and the application may have written the failed
// status.
//
// The row is returned unchanged if the relay may have set the status: in poll mode, after switch-mode, or if the list
// of skipped rows is incomplete. In binlog mode, a row that keeps the status and has no record is unknown.
func (p *pass) withoutFailedStatus(row *outboxread.Row) *outboxread.Row {
	if row.State != outboxread.Failed || p.reader.Binlog == nil || p.previous.ModeSwitched {
		return row
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if p.skips.overflowedAt.IsZero() {
		row = new(*row)
		row.State = outboxread.Unmarked
	}
	return row
}

// readTables adds the new rows of each table to the comparison.
func (p *pass) readTables(ctx context.Context) error {
	var connCache outboxread.ConnCache
	defer connCache.Close()

	ended := time.Now()
	// If every row is compared in the version of its INSERT, the SELECT does not need all columns.
	narrow := p.comparesInserts()
	return p.eachWalk(ctx, func(w *tableWalk) error {
		// A walk by time ends at the newest time in the table, but more rows may get that same time. Wait until that second
		// is over, and until the transactions with rows in the range have ended. A walk without conditions has no rows, and
		// need not wait.
		if !w.isAutoIncrement && len(w.rangeConditions()) > 0 {
			if err := backoff.Sleep(ctx, time.Second-time.Since(ended)); err != nil {
				return err
			}
			if err := p.awaitCommits(ctx, w); err != nil {
				return wrapTableError(w.table.Name, err)
			}
		}

		how := outboxread.Scan{ConnCache: &connCache, OnlyNeededColumns: narrow, ExtraColumns: w.extraKeyColumns}
		return p.tolerateMalformed(w, p.readSampled(ctx, w, how))
	})
}

// addTableRow is addRow for a row that was read from a table. It wraps errors in comparisonError, so that a failure of
// the comparison is not blamed on the table. A column mismatch is the table's fault, so it is not wrapped.
func (p *pass) addTableRow(row *outboxread.Row) error {
	err := p.addRow(row)
	if err == nil || errors.Is(err, verify.ErrColumnMismatch) {
		return err
	}
	return comparisonError{err}
}

// tolerateMalformed filters the error from reading a table. A value that cannot be decoded would make every retry fail,
// so the table's new rows are reported as unknown and the pass continues. Any other error is returned.
func (p *pass) tolerateMalformed(w *tableWalk, err error) error {
	if !errors.Is(err, value.ErrMalformed) {
		return err
	}

	// The number of rows is not known, so count one, and block the cleanup (true). The ids that the walk did not reach
	// must not become id gaps, or the next pass would read them again.
	p.unchecked.add(1, "a table: "+err.Error(), true)
	w.idGaps = idGapFinder{}
	return nil
}

// awaitCommits waits until no open transaction has rows in the range of a walk by time. An uncommitted row with an
// AUTO_INCREMENT id leaves an id gap that a later pass can read again. Times have no such gaps, so the cursor would
// move past the row for good.
func (p *pass) awaitCommits(ctx context.Context, w *tableWalk) (err error) {
	p.setWaiting("a transaction that is open in table " + w.table.Name.String())
	defer p.setWaiting("")

	ended := waitUntil(ctx, func() bool {
		var open bool
		open, err = w.hasUncommitted(ctx, p.conn)
		return !open || err != nil
	})
	return cmp.Or(ended, err)
}

// awaitRelay waits until the relay has published or skipped the rows of the pass. A pass that is catching up waits only
// up to its earlier target.
func (p *pass) awaitRelay(ctx context.Context) error {
	if p.isCatchingUp {
		return p.awaitRelayAtTarget(ctx)
	}
	return p.awaitRelayCaughtUp(ctx)
}

// awaitRelayCaughtUp waits until the relay has published or skipped every row that was read, including rows that were
// committed after the target. To include their transactions, it reads p.executed again. It sleeps first, because MySQL
// makes a row visible a moment before it lists the transaction as executed.
func (p *pass) awaitRelayCaughtUp(ctx context.Context) (err error) {
	if p.position != nil {
		if err := backoff.Sleep(ctx, outboxread.CommitDelay); err != nil {
			return err
		}
		if p.executed, err = p.reader.Executed(ctx); err != nil {
			return err
		}
	}
	return p.awaitRelayAtTarget(ctx)
}

// awaitRelayAtTarget waits until the relay's stored checkpoint contains the unaudited transactions of p.executed. In
// poll mode, it waits until the relay has published the rows that were due at p.began.
func (p *pass) awaitRelayAtTarget(ctx context.Context) error {
	// Without a previous position, the pass reads no INSERTs, and waits only for the transactions after its own position.
	// CatchUp has the transactions that the relay reads again for a renamed table. They count as unaudited even if the
	// previous position includes them.
	var unaudited *gtid.Set
	if p.position != nil {
		unaudited = gtid.Minus(p.executed, cmp.Or(p.previous.Position, p.position))
		if p.previous.CatchUp != nil {
			unaudited.AddSet(gtid.Intersect(p.previous.CatchUp, p.executed))
		}
	}

	p.setWaiting("the relay to publish the rows")
	defer p.setWaiting("")

	// waitUntil polls, and fails only if ctx ends. During a long wait, check that the transactions still exist.
	var lost error
	asked := time.Now()
	err := waitUntil(ctx, func() bool {
		if unaudited != nil && time.Since(asked) > maxRetryDelay {
			lost, asked = p.checkServerHasTransactions(ctx, unaudited), time.Now()
		}
		return lost != nil || p.relay.Done(unaudited, p.began)
	})
	return cmp.Or(err, lost)
}

// checkServerHasTransactions returns an error if the server definitely does not have all the given transactions. A
// failover can lose transactions, and the pass would then wait for the relay forever. If the server cannot be asked,
// the result is nil.
func (p *pass) checkServerHasTransactions(ctx context.Context, transactions *gtid.Set) error {
	ctx, cancel := context.WithCancel(ctx) // cancel closes the connection
	defer cancel()

	rows, err := p.opts.OpenRows(ctx, nil)
	if err != nil {
		return nil
	}
	if executed, err := rows.Executed(ctx); err != nil || executed.ContainsSet(transactions) {
		return nil
	}
	return fmt.Errorf("the server at %s lacks transactions that the audit has seen", rows.Login.At())
}

// readBinlog adds the INSERTs between the previous pass and p.position to the comparison. ctx must outlive the pass,
// because the binlog reader stays open for the next pass.
func (p *pass) readBinlog(ctx context.Context) (err error) {
	// There is nothing to read in poll mode, or if the previous pass stored no position to start from.
	if p.position == nil || p.previous.Position == nil {
		return nil
	}

	// Count the rows that a reset of the binlog may hide. Then let the binlog reader start on a server that no longer has
	// certain transactions, which the relay knows to contain no outbox rows.
	p.recordReplacedBinlog()
	if p.relay.Servers != nil {
		p.reader.AllowForgottenTransactions(p.relay.Servers())
	}

	if p.tail == nil || p.tailAddress != p.reader.Login.At() {
		p.closeTail()
		if p.tail, err = p.reader.OpenTail(ctx, p.previous.Position, p.previous.Columns); err != nil {
			return err
		}
		p.tailAddress = p.reader.Login.At()
	}

	var skipped map[string]bool
	p.withLock(func() { skipped = maps.Clone(p.skips.positions) })
	p.tail.OnUnreadable = func(l loss.Loss) {
		if l.Reason == loss.Purged { // the original text describes the relay's reader, not the audit's
			l.Detail = whyBinlogPurged
		}
		p.recordUnreadBinlog(l.Detail)
	}
	err = p.tail.ReadThrough(p.position, func(row *outboxread.Row) error {
		if len(skipped) > 0 && skipped[positionOf(row)] {
			p.skipped[p.idOf(row)] = true
		}
		return p.addRow(row)
	})

	// A SourceError means that a part of the binlog is unreadable, and would halt a relay. The relay has already moved
	// past that part, for example after an operator's skip, so a retry would not help. Report the part as unknown, and
	// assume that it may contain UPDATEs.
	if halt, ok := errors.AsType[*binlog.SourceError](err); ok {
		why := halt.Detail
		if halt.Reason == binlog.ReasonPurged {
			why = whyBinlogPurged
		}
		p.recordUnreadBinlog(why)
		p.window.HasUpdates = true
		p.columnsStored = false
		p.closeTail()
		return nil
	} else if err != nil {
		return err
	}

	// Updated reports whether the part that was just read has an UPDATE or DDL for an outbox table, and resets that fact.
	p.window.HasUpdates = p.tail.Updated()
	// A record without an id is attributed to a row by its GTID, so list the transactions of this pass. If anything is
	// unchecked, the binlog may have been replaced and its GTIDs reused, so the list is left unset. No such record then
	// counts as proof of delivery.
	if p.unchecked.rows == 0 {
		p.window.Transactions = gtid.Minus(p.executed, p.previous.Position)
		p.window.Transactions.AddSet(&p.earlierTransactions)
	}
	// Store the position at which the binlog reader now is, together with the column layouts that belong to it.
	p.position, p.columns, err = p.tail.Position()
	return err
}

// findLateRows checks which id gaps have a row by now, committed or not. Such a row belongs to a transaction that was
// still open when the table was read. Its id gap is kept, so that a later pass reads the row.
func (p *pass) findLateRows(ctx context.Context) error {
	return p.eachWalk(ctx, func(w *tableWalk) error {
		if !w.isAutoIncrement {
			return nil
		}
		return wrapTableError(w.table.Name, w.findRowsInIDGaps(ctx, p.reader.Login))
	})
}

// commitProgress ends a successful pass. It advances the progress past the rows, reports the rows that could not be
// checked, updates the counters, and asks the relay to save a checkpoint.
func (p *pass) commitProgress(result *passResult) {
	next, now := p.previous, time.Now()
	next.Through = p.through
	next.Position = p.position
	next.Columns = p.columns
	next.ModeSwitched = false
	next.CatchUp = nil
	// next.Rules has fingerprints of the rules under which the unaudited rows were published. Keep the old fingerprints if
	// the target is from before this session began (p.created), because an earlier session may have published later rows.
	if !p.isCatchingUp || p.began.After(p.created) {
		next.Rules = p.opts.Rules
	}

	// Move each cursor to the end of its walk, and remember the ids before it that must be read again. All tables share
	// the limits room and failedRoom. lost counts the id gaps that contain a row but did not fit.
	next.Cursors = map[string]*cursor{}
	room, failedRoom := maxIDGaps, uint64(maxFailedRows)
	for _, w := range p.walks {
		name := router.TableName(w.table.Name).String()
		idGaps, lost := pruneIDGaps(sortedRanges(w.idGaps.found, result.pending[name]), room, now)
		room = max(room-len(idGaps), 0)
		if lost > 0 {
			// Only poll mode blocks the cleanup for this. Binlog mode still audits the rows through their INSERTs.
			p.unchecked.add(lost, whyTooManyIDGaps, p.position == nil)
		}
		failed := keepNewestFailed(sortedRanges(p.failed[name], result.failed[name]), &failedRoom)
		// The key may have changed after this target, so the next pass must notice the change too. Keep the old primary key
		// in the cursor for that.
		if p.isCatchingUp && w.primaryKeyChanged() {
			w.primaryKey = w.from.PrimaryKey
		}
		c := w.endCursor()
		c.Failed, c.idGaps = formatRanges(failed), idGaps
		next.Cursors[w.table.Name.String()] = c
	}
	p.keepExcludedCursors(next.Cursors)
	p.keepAbsentCursors(next.Cursors, now)
	next.UncoveredTables, next.FirstStartFailedAt = p.uncoveredTables(), time.Time{}

	// Report the rows that could not be checked, unless an operator has already dismissed their period. Their possible
	// loss is opened before the progress advances, so that the cleanup never sees the progress without the loss.
	p.recordLateStart()
	p.recordUnreadTables()
	if !p.previous.Through.IsZero() {
		next.Passes++
	}
	p.unchecked.merge(result.unknown)
	next.Unknown = p.reportableUnknown(next.Unknown, now)
	isDismissed := p.isPeriodDismissed(earliest(p.previous.Through, p.unchecked.oldest), next.Through)
	if p.unchecked.rows > 0 && !isDismissed {
		next.Unknown.add(p.unchecked.rows, p.unchecked.firstReason, earliest(p.previous.Through, p.unchecked.oldest), now)
		next.Unknown.UnreadParts += p.unchecked.unreadParts
		p.opts.Logger.Warn("the audit could not check some rows", "rows", p.unchecked.rows-p.unchecked.unreadParts,
			"detail", p.unchecked.firstReason)
	}
	// Open a possible loss if some unchecked rows must not be deleted, and the cleanup does delete rows. forgottenReason
	// is set if the checkpoint from which this session started did not identify all unaudited rows.
	p.unchecked.blockingReason = cmp.Or(p.unchecked.blockingReason, next.forgottenReason)
	next.forgottenReason = ""
	if p.unchecked.blockingReason != "" && p.opts.Deletes && !isDismissed {
		p.relay.Lost(p.unchecked.possibleLoss(p.previous.Through, p.began))
	}

	// Since starts the period in which no row was missing or unknown, so any such row restarts that period.
	if next.Since.IsZero() || p.unchecked.rows+result.missing > 0 {
		next.Since = next.Through
	}
	// These two fields describe the audit's open possible losses. If the earlier ones are resolved, start afresh.
	if !result.hasEarlierLoss {
		next.Missing, next.RepairStopped = 0, ""
	}
	next.Checked += result.checked
	next.Missing += result.missing
	next.Repaired += result.repaired
	next.RepairStopped = cmp.Or(next.RepairStopped, result.repairStopped)

	p.withLock(func() {
		p.state, p.missingInPass = next, 0
		p.verifiedByDigest += result.verifiedByDigest
		if result.checked > 0 {
			p.sampling = p.sample.keyOnlyCount() > 0
		}
		p.skips.dropAudited(next.Position, p.began)
		p.dropReachedTargets()
	})

	p.resolveSkipLosses(&next)
	p.relay.Save()
}

// resolveSkipLosses resolves the possible loss of a skipped transaction if the audit has found every row of the loss's
// period in Kafka. That conclusion requires that every table was read directly, and on the primary.
func (p *pass) resolveSkipLosses(next *state) {
	if p.reader.Replica || len(p.walks) < len(p.reader.Tables) {
		return
	}

	for _, l := range p.relay.Losses() {
		// No row between next.Since and next.Through was missing or unknown, so the loss's period must lie between them.
		if l.Reason == loss.Skipped && !l.From.Before(next.Since) && l.EndedBefore(next.Through) {
			p.opts.Logger.Info("the audit has found all rows of a possible loss", "id", l.ID)
			p.relay.Settled(l.ID)
		}
	}
}
