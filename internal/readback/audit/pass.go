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

const (
	// walkKeyLifetime is how long the audit relies on the indexes that it has looked up.
	walkKeyLifetime    = 10 * time.Minute
	rowVisibilityDelay = 100 * time.Millisecond
	// columnsTimeout is how long storeColumns may hold a pass up.
	columnsTimeout = 15 * time.Second
)

// pass audits the rows that were committed since the previous one began. DESIGN.md explains the order of its steps.
type pass struct {
	*Auditor
	insertPairing

	previous     state // as the previous pass left it
	reader       *outboxread.Reader
	conn         *mysqlconn.Conn
	window       *verify.Window
	removedRules rulehistory.Rules // see findRemovedRules
	walks        []*tableWalk
	coverage     []relay.AuditTable
	sample       *sample // nil if all rows are read whole

	readFromStart  map[string]bool                // tables that are read from their beginning
	excludedTables map[binlog.TableName]bool      // tables that cannot be read
	resumedTables  map[binlog.TableName]bool      // see prepareResumedTables
	overflowRanges map[binlog.TableName][]idRange // see cursor.Rest

	isCatchingUp      bool      // the pass ends at an earlier goal
	tablesListedAt    time.Time // just before its tables were listed
	began             time.Time // when its ends were noted
	through           time.Time // as in goal
	position          *gtid.Set // the end of this pass in the binlog; nil in poll mode
	columns           json.RawMessage
	executed          *gtid.Set // has every transaction whose rows were read, once awaitRelayCaughtUp has returned
	binlogIncomplete  bool      // a part of the binlog is unknown, and with it INSERTs, UPDATEs and which rows were skipped
	sawColumnMismatch bool      // a row's columns did not fit the rules

	skipped      map[rowID]bool       // on purpose
	schemaErrors map[rowID]error      // rows whose schema cannot be loaded, which is harmless only if they were skipped
	failed       map[string][]idRange // such rows of polled tables, by table
	unchecked    uncheckedRows
}

func (a *Auditor) runPass(tailCtx context.Context) (err error) {
	ctx, cancel := context.WithCancel(tailCtx) // closes the connections
	defer cancel()
	p := &pass{
		Auditor: a, skipped: map[rowID]bool{}, schemaErrors: map[rowID]error{},
		failed: map[string][]idRange{}, insertPairing: insertPairing{idColumns: map[string][]string{}, idColumnsChanged: map[string]bool{}},
	}
	a.withLock(func() { p.previous = a.state })
	p.removedRules = p.findRemovedRules()
	if len(p.removedRules) > 0 {
		defer a.closeTail() // it reads their tables too
	}
	a.enterStage(stageConnectMySQL)
	if err := p.connect(ctx); err != nil {
		return err
	}
	a.enterStage(stageInit)
	if p.previous.Through.IsZero() { // the first start needs no Kafka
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
	a.enterStage(stageConnectKafka)
	if err := a.kafka.open(tailCtx, a.opts.OpenKafka); err != nil {
		return err
	}
	v := a.opts.NewVerifier(p.reader, a.kafka.cluster)
	nextStartOffsets, err := v.EndOffsets(ctx, a.topics)
	if err != nil {
		return err
	}
	a.enterStage(stageRead)
	if err := p.chooseTarget(ctx); err != nil {
		return err
	}
	positionsChanged := p.previous.ModeSwitched || slices.ContainsFunc(p.walks, func(w *tableWalk) bool { return w.renamed || w.primaryKeyChanged() })
	p.window = v.NewWindow(ctx, positionsChanged, p.relevantRuleHistory())
	defer p.window.Close()
	p.window.ModeSwitched, p.window.ExpectedTopics = p.previous.ModeSwitched, a.topics
	p.prepareResumedTables()
	p.loadOverflowRanges()
	p.sample = p.newSample(v.TempDir)
	defer p.sample.close()
	for _, step := range []func(context.Context) error{p.awaitLargeBacklog, p.readTables, p.awaitRelay} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	if err := p.reloadRenames(ctx); err != nil {
		return err
	}
	v.Rows.Renames = p.reader.Renames
	if err := p.readBinlog(tailCtx); err != nil {
		return err
	}
	if err := p.completeSample(ctx); err != nil {
		return err
	}
	for id, err := range p.schemaErrors {
		if !p.skipped[id] {
			p.withLock(p.dropReachedTargets) // its INSERT may be after this goal
			return err
		}
	}
	var ends verify.Offsets
	if !p.isCatchingUp {
		if ends, err = v.EndOffsets(ctx, p.window.Topics()); err != nil {
			return err
		}
	}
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
	if result.missing > 0 { // the addresses may lead to another cluster by now
		a.kafka.close()
	}
	a.topics = p.window.Topics()
	if p.isCatchingUp || len(a.startOffsets) > maxTopics {
		clear(a.startOffsets)
	}
	if !p.isCatchingUp { // otherwise later rows have records before next
		maps.Copy(a.startOffsets, nextStartOffsets)
	}
	p.commitProgress(result)
	return nil
}

// storeColumns stores the columns that the tables have at the stored position. If that waited for the end of a pass, a
// restart would have to look them up again, which a migration can make impossible. It leaves errors to readBinlog.
func (p *pass) storeColumns(ctx context.Context) {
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

// findCurrentEnds finds the present end of the binlog, and then of each table.
func (p *pass) findCurrentEnds(ctx context.Context) (err error) {
	p.began = time.Now()
	if p.reader.Binlog != nil {
		if p.position, err = p.reader.Executed(ctx); err != nil {
			return err
		}
		if p.reader.Replica && p.previous.Position != nil && !p.position.ContainsSet(p.previous.Position) {
			return fmt.Errorf("the replica at %s lacks transactions that were audited", p.reader.Login.At())
		}
		if !p.previous.Through.IsZero() { // the binlog can have a transaction a moment before SELECT shows its rows
			if err := backoff.Sleep(ctx, rowVisibilityDelay); err != nil {
				return err
			}
		}
	}
	known := p.walkKeys
	p.walkKeys = map[binlog.TableName]walkKey{}
	for _, t := range p.reader.Tables {
		p.walkKeys[t.Name] = known[t.Name]
	}
	p.readFromStart, p.excludedTables = map[string]bool{}, map[binlog.TableName]bool{}
	idle := p.findIdleWalks(ctx)
	for _, t := range p.reader.Tables {
		w := idle[t.Name]
		if w == nil {
			if w, err = p.planWalk(ctx, t); err != nil {
				if err := p.tryExcludeTable(ctx, t.Name, wrapTableError(t.Name, err)); err != nil {
					return err
				}
				p.coverage = append(p.coverage, relay.AuditTable{Table: t.Name.String(), Covered: true, Coverage: coverageUnreadable})
				continue
			}
		}
		p.coverage = append(p.coverage, w.coverage(t.Name, p.reader))
		if w.column != "" {
			p.walks = append(p.walks, w)
		}
	}
	p.through = p.began
	if p.position == nil && !p.previous.Through.IsZero() { // no binlog shows the rows of a table that has appeared since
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
	coverageUnreadable = "its new rows wait until it can be read"
	whyBinlogPurged    = "it was purged before the audit had read it, so rows that were deleted since cannot be checked"
)

// planWalk finds the key of a table, and its rows since the last pass. Without a key the walk has no column.
func (p *pass) planWalk(ctx context.Context, t outboxread.Table) (w *tableWalk, err error) {
	w = &tableWalk{table: t, walkKey: p.walkKeys[t.Name]}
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
	if err == nil && w.column != "" {
		err = p.findWalkStart(ctx, w)
	}
	return w, err
}

// addRow passes a row on to the comparison.
func (p *pass) addRow(row *outboxread.Row) error {
	if p.wasAudited(row) || p.isFromResumedTable(row) && row.State == outboxread.Failed {
		return nil
	}
	name := p.reader.TableOf(row)
	// Nothing shows what was published of a polled row that was updated. But if the ids may have begun again, a record
	// with another value may be that of an earlier row.
	mayHaveNoInsert := p.reader.Binlog == nil || p.previous.ModeSwitched || p.isFromResumedTable(row)
	maybeUpdated := mayHaveNoInsert && (len(p.readFromStart) == 0 || !p.readFromStart[router.TableName(name).String()])
	if p.reader.Binlog != nil {
		p.trackInsertPairing(row)
	}
	isKeyOnly, err := p.matchInsert(row)
	if err != nil {
		return err
	}
	err = p.window.Add(p.withCompositeID(p.withoutFailedStatus(row)), verify.AddOptions{MaybeUpdated: maybeUpdated, InsertOnly: isKeyOnly})
	isColumnMismatch := errors.Is(err, verify.ErrColumnMismatch)
	if !isColumnMismatch && !errors.Is(err, verify.ErrNoSchema) {
		return err
	}
	var skips int
	var skipsIncomplete bool
	p.withLock(func() { skips, skipsIncomplete = len(p.skips.positions), !p.skips.overflowedAt.IsZero() })
	switch id := p.idOf(row); {
	case row.State == outboxread.Failed && p.reader.Binlog == nil:
		p.failed[id.table] = addFailedID(p.failed[id.table], row.Serial)
	case p.skipped[id], row.State == outboxread.Failed:
	case isColumnMismatch && p.reader.Binlog == nil: // polling waits for the rule too
		return err
	case isColumnMismatch, skipsIncomplete:
		p.sawColumnMismatch = p.sawColumnMismatch || isColumnMismatch
		p.unchecked.add(1, fmt.Sprintf("a row of %s: %v", name, err), true)
	case len(p.schemaErrors) < skips:
		p.schemaErrors[id] = err
	default:
		return err
	}
	return nil
}

// withoutFailedStatus returns a row without its failed status if the relay's skips are known. Binlog mode publishes a row
// whatever its status, and the application may have written that one. A row that keeps it is unknown if it is absent.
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

func (p *pass) readTables(ctx context.Context) error {
	var connCache outboxread.ConnCache
	defer connCache.Close()
	ended := time.Now()
	narrow := p.comparesInserts()
	return p.eachWalk(ctx, func(w *tableWalk) error {
		if !w.isAutoIncrement && len(w.rangeConditions()) > 0 { // more rows may come in the same second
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

// addTableRow is add, but tells the errors of the comparison from those of the table.
func (p *pass) addTableRow(row *outboxread.Row) error {
	err := p.addRow(row)
	if err == nil || errors.Is(err, verify.ErrColumnMismatch) { // that is the table's own
		return err
	}
	return comparisonError{err}
}

// tolerateMalformed takes the result of reading a table. A value that cannot be read makes its rows unknown, since it
// would fail for ever.
func (p *pass) tolerateMalformed(w *tableWalk, err error) error {
	if !errors.Is(err, value.ErrMalformed) {
		return err
	}
	p.unchecked.add(1, "a table: "+err.Error(), true)
	w.idGaps = idGapFinder{}
	return nil
}

// awaitCommits waits while an open transaction has rows in the range of a walk along a time. Unlike ids, times leave no
// gap by which a later pass could find them.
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

// awaitRelay waits until the relay is done with the rows of the pass.
func (p *pass) awaitRelay(ctx context.Context) error {
	if p.isCatchingUp {
		return p.awaitRelayAtTarget(ctx)
	}
	return p.awaitRelayCaughtUp(ctx)
}

// awaitRelayCaughtUp waits until the relay is done with every row that was read, even if it was committed after the goal.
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

func (p *pass) awaitRelayAtTarget(ctx context.Context) error {
	var unaudited *gtid.Set
	if p.position != nil {
		unaudited = gtid.Minus(p.executed, cmp.Or(p.previous.Position, p.position))
		if p.previous.CatchUp != nil {
			unaudited.AddSet(gtid.Intersect(p.previous.CatchUp, p.executed))
		}
	}
	p.setWaiting("the relay to publish the rows")
	defer p.setWaiting("")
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

// checkServerHasTransactions returns an error if the source is known to lack some transactions. After a failover that has lost
// them, the relay would never be done with them.
func (p *pass) checkServerHasTransactions(ctx context.Context, transactions *gtid.Set) error {
	ctx, cancel := context.WithCancel(ctx) // closes the connection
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

// readBinlog adds the INSERTs since the previous pass. ctx must outlive this one.
func (p *pass) readBinlog(ctx context.Context) (err error) {
	if p.position == nil || p.previous.Position == nil {
		return nil
	}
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
		if l.Reason == loss.Purged { // its own text is about the relay's reader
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
	if halt, ok := errors.AsType[*binlog.SourceError](err); ok { // the relay has been led past it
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
	p.window.HasUpdates = p.tail.Updated()
	if p.unchecked.rows == 0 { // otherwise the binlog may be another
		p.window.Transactions = gtid.Minus(p.executed, p.previous.Position)
		p.window.Transactions.AddSet(&p.earlierTransactions)
	}
	p.position, p.columns, err = p.tail.Position()
	return err
}

// findLateRows looks for rows that have appeared behind the walks since they were read.
func (p *pass) findLateRows(ctx context.Context) error {
	return p.eachWalk(ctx, func(w *tableWalk) error {
		if !w.isAutoIncrement {
			return nil
		}
		return wrapTableError(w.table.Name, w.findRowsInIDGaps(ctx, p.reader.Login))
	})
}

// commitProgress records the outcome, and moves the progress past the rows.
func (p *pass) commitProgress(result *passResult) {
	s, now := p.previous, time.Now()
	s.Through = p.through
	s.Position = p.position
	s.Columns = p.columns
	s.ModeSwitched = false
	s.CatchUp = nil
	if !p.isCatchingUp || p.began.After(p.created) { // rows after an earlier goal may have been published under other rules
		s.Rules = p.opts.Rules
	}
	s.Cursors = map[string]*cursor{}
	room, failedRoom := maxIDGaps, uint64(maxFailedRows)
	for _, w := range p.walks {
		name := router.TableName(w.table.Name).String()
		idGaps, lost := pruneIDGaps(sortedRanges(w.idGaps.found, result.pending[name]), room, now)
		room = max(room-len(idGaps), 0)
		if lost > 0 {
			p.unchecked.add(lost, whyTooManyIDGaps, p.position == nil) // otherwise the binlog has them
		}
		failed := keepNewestFailed(sortedRanges(p.failed[name], result.failed[name]), &failedRoom)
		if p.isCatchingUp && w.primaryKeyChanged() { // it may have changed after this goal
			w.primaryKey = w.from.PrimaryKey
		}
		c := w.endCursor()
		c.Failed, c.idGaps = formatRanges(failed), idGaps
		s.Cursors[w.table.Name.String()] = c
	}
	p.keepExcludedCursors(s.Cursors)
	p.keepAbsentCursors(s.Cursors, now)
	s.UncoveredTables, s.FirstStartFailedAt = p.uncoveredTables(), time.Time{}
	p.recordLateStart()
	p.recordUnreadTables()
	if !p.previous.Through.IsZero() {
		s.Passes++
	}
	p.unchecked.merge(result.unknown)
	s.Unknown = p.reportableUnknown(s.Unknown, now)
	isDismissed := p.isPeriodDismissed(earliest(p.previous.Through, p.unchecked.oldest), s.Through)
	if p.unchecked.rows > 0 && !isDismissed {
		s.Unknown.add(p.unchecked.rows, p.unchecked.firstReason, earliest(p.previous.Through, p.unchecked.oldest), now)
		p.opts.Logger.Warn("the audit could not check some rows", "rows", p.unchecked.rows, "detail", p.unchecked.firstReason)
	}
	p.unchecked.blockingReason = cmp.Or(p.unchecked.blockingReason, s.forgottenReason)
	s.forgottenReason = ""
	if p.unchecked.blockingReason != "" && p.opts.Deletes && !isDismissed {
		p.relay.Lost(p.unchecked.possibleLoss(p.previous.Through, p.began))
	}
	if s.Since.IsZero() || p.unchecked.rows+result.missing > 0 {
		s.Since = s.Through
	}
	if !result.hasEarlierLoss {
		s.Missing, s.RepairStopped = 0, ""
	}
	s.Checked += result.checked
	s.Missing += result.missing
	s.Repaired += result.repaired
	s.RepairStopped = cmp.Or(s.RepairStopped, result.repairStopped)
	p.withLock(func() {
		p.state, p.missingInPass = s, 0
		p.verifiedByDigest += result.verifiedByDigest
		if result.checked > 0 {
			p.sampling = p.sample.keyOnlyCount() > 0
		}
		p.skips.dropAudited(s.Position, p.began)
		p.dropReachedTargets()
	})
	p.resolveSkipLosses(&s)
	p.relay.Save()
}

// resolveSkipLosses ends the possible losses of skipped transactions, if all rows of their time were found.
func (p *pass) resolveSkipLosses(s *state) {
	if p.reader.Replica || len(p.walks) < len(p.reader.Tables) {
		return
	}
	for _, l := range p.relay.Losses() {
		if l.Reason == loss.Skipped && !l.From.Before(s.Since) && l.EndedBefore(s.Through) {
			p.opts.Logger.Info("the audit has found all rows of a possible loss", "id", l.ID)
			p.relay.Settled(l.ID)
		}
	}
}
