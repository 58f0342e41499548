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
	// keysMemory is how long the audit relies on the indexes that it has looked up.
	keysMemory   = 10 * time.Minute
	visibleDelay = 100 * time.Millisecond
	// columnsTimeout is how long noteColumns may hold a pass up.
	columnsTimeout = 15 * time.Second
)

// pass audits the rows that were committed since the previous one began. DESIGN.md explains the order of its steps.
type pass struct {
	*Auditor
	pairs

	last    state // as the previous pass left it
	rows    *outboxread.Reader
	conn    *mysqlconn.Conn
	window  *verify.Window
	retired rulehistory.Rules // see retiredRules
	walks   []*walk
	covered []relay.AuditTable
	sample  *sample // nil if all rows are read whole

	appeared map[string]bool             // tables that are read from their beginning
	leftOut  map[binlog.TableName]bool   // tables that cannot be read
	returned map[binlog.TableName]bool   // see noteReturned
	rests    map[binlog.TableName][]hole // see cursor.Rest

	behind   bool      // the pass ends at an earlier goal
	listed   time.Time // just before its tables were listed
	began    time.Time // when its ends were noted
	through  time.Time // as in goal
	position *gtid.Set // the end of this pass in the binlog; nil in poll mode
	columns  json.RawMessage
	executed *gtid.Set // has every transaction whose rows were read, once awaitPresent has returned
	partial  bool      // a part of the binlog is unknown, and with it INSERTs, UPDATEs and which rows were skipped
	unfit    bool      // a row's columns did not fit the rules

	skipped map[rowID]bool    // on purpose
	unbuilt map[rowID]error   // rows whose schema cannot be loaded, which is harmless only if they were skipped
	failed  map[string][]hole // such rows of polled tables, by table
	doubts  doubts
}

func (a *Auditor) pass(tailCtx context.Context) (err error) {
	ctx, cancel := context.WithCancel(tailCtx) // closes the connections
	defer cancel()
	p := &pass{
		Auditor: a, skipped: map[rowID]bool{}, unbuilt: map[rowID]error{},
		failed: map[string][]hole{}, pairs: pairs{idColumns: map[string][]string{}, altered: map[string]bool{}},
	}
	a.update(func() { p.last = a.state })
	p.retired = p.retiredRules()
	if len(p.retired) > 0 {
		defer a.closeTail() // it reads their tables too
	}
	a.enter(reachingMySQL)
	if err := p.connect(ctx); err != nil {
		return err
	}
	a.enter(beginning)
	if p.last.Through.IsZero() { // the first start needs no Kafka
		if err := p.chooseRows(ctx); err != nil {
			return err
		}
		p.commit(&outcome{})
		return nil
	}
	if err := p.beginNewTables(ctx); err != nil {
		return err
	}
	p.noteColumns(ctx)
	a.enter(reachingKafka)
	if err := a.kafka.open(tailCtx, a.o.OpenKafka); err != nil {
		return err
	}
	v := a.o.NewVerifier(p.rows, a.kafka.cluster)
	next, err := v.Ends(ctx, a.topics)
	if err != nil {
		return err
	}
	a.enter(reading)
	if err := p.chooseGoal(ctx); err != nil {
		return err
	}
	moved := p.last.Switched || slices.ContainsFunc(p.walks, func(w *walk) bool { return w.renamed || w.hasOtherKey() })
	p.window = v.NewWindow(ctx, moved, p.earlierRules())
	defer p.window.Close()
	p.window.Switched, p.window.Expected = p.last.Switched, a.topics
	p.noteReturned()
	p.noteRests()
	p.sample = p.newSample(v.TempDir)
	defer p.sample.close()
	for _, step := range []func(context.Context) error{p.yieldToBacklog, p.readTables, p.awaitRelay} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	if err := p.relearnRenames(ctx); err != nil {
		return err
	}
	v.Rows.Renames = p.rows.Renames
	if err := p.readBinlog(tailCtx); err != nil {
		return err
	}
	if err := p.completeSample(ctx); err != nil {
		return err
	}
	for id, err := range p.unbuilt {
		if !p.skipped[id] {
			p.update(p.dropGoals) // its INSERT may be after this goal
			return err
		}
	}
	var ends verify.Offsets
	if !p.behind {
		if ends, err = v.Ends(ctx, p.window.Topics()); err != nil {
			return err
		}
	}
	a.enter(judging)
	if err := p.awaitLook(ctx); err != nil {
		return err
	}
	if err := p.findLateRows(ctx); err != nil {
		return err
	}
	found, err := p.judge(ctx, ends)
	if err != nil {
		return err
	}
	if found.missing > 0 { // the addresses may lead to another cluster by now
		a.kafka.close()
	}
	a.topics = p.window.Topics()
	if p.behind || len(a.offsets) > maxTopics {
		clear(a.offsets)
	}
	if !p.behind { // otherwise later rows have records before next
		maps.Copy(a.offsets, next)
	}
	p.commit(found)
	return nil
}

// noteColumns stores the columns that the tables have at the stored position. If that waited for the end of a pass, a
// restart would have to look them up again, which a migration can make impossible. It leaves errors to readBinlog.
func (p *pass) noteColumns(ctx context.Context) {
	if p.columnsNoted || p.tail != nil || p.rows.Binlog == nil || p.last.Position == nil {
		return
	}
	p.columnsNoted = true
	ctx, cancel := context.WithTimeout(ctx, columnsTimeout)
	defer cancel()
	columns, err := p.rows.ColumnsAt(ctx, p.last.Position, p.last.Columns)
	if err != nil {
		p.o.Logger.Debug("the audit cannot look up columns yet", "err", err)
		return
	}
	p.last.Columns = columns
	p.update(func() { p.state.Columns = columns })
	p.relay.Save()
}

// chooseRows finds the present end of the binlog, and then of each table.
func (p *pass) chooseRows(ctx context.Context) (err error) {
	p.began = time.Now()
	if p.rows.Binlog != nil {
		if p.position, err = p.rows.Executed(ctx); err != nil {
			return err
		}
		if p.rows.Replica && p.last.Position != nil && !p.position.ContainsSet(p.last.Position) {
			return fmt.Errorf("the replica at %s lacks transactions that were audited", p.rows.Login.At())
		}
		if !p.last.Through.IsZero() { // the binlog can have a transaction a moment before SELECT shows its rows
			if err := backoff.Sleep(ctx, visibleDelay); err != nil {
				return err
			}
		}
	}
	known := p.keys
	p.keys = map[binlog.TableName]walkKey{}
	for _, t := range p.rows.Tables {
		p.keys[t.Name] = known[t.Name]
	}
	p.appeared, p.leftOut = map[string]bool{}, map[binlog.TableName]bool{}
	idle := p.idleWalks(ctx)
	for _, t := range p.rows.Tables {
		w := idle[t.Name]
		if w == nil {
			if w, err = p.chooseWalk(ctx, t); err != nil {
				if err := p.leaveOut(ctx, t.Name, ofTable(t.Name, err)); err != nil {
					return err
				}
				p.covered = append(p.covered, relay.AuditTable{Table: t.Name.String(), Covered: true, Coverage: unreadable})
				continue
			}
		}
		p.covered = append(p.covered, w.coverage(t.Name, p.rows))
		if w.column != "" {
			p.walks = append(p.walks, w)
		}
	}
	p.through = p.began
	if p.position == nil && !p.last.Through.IsZero() { // no binlog shows the rows of a table that has appeared since
		p.through = p.listed
	}
	if p.rows.Replica {
		p.through = p.through.Add(-p.relay.ReplicaDelay())
	}
	if p.position != nil {
		if p.executed, err = p.rows.Executed(ctx); err != nil {
			return err
		}
	}
	p.update(func() { p.tables, p.foldCase = p.covered, p.rows.FoldCase })
	return nil
}

const (
	unreadable      = "its new rows wait until it can be read"
	purgedUnaudited = "it was purged before the audit had read it, so rows that were deleted since cannot be checked"
)

// chooseWalk finds the key of a table, and its rows since the last pass. Without a key the walk has no column.
func (p *pass) chooseWalk(ctx context.Context, t outboxread.Table) (w *walk, err error) {
	w = &walk{table: t, walkKey: p.keys[t.Name]}
	if w.column == "" || time.Since(w.found) > keysMemory || p.failing.Has(t.Name) {
		if w.walkKey, err = findKey(ctx, p.conn, &t, p.rows.Binlog == nil, len(p.walks)); err != nil {
			return nil, err
		}
		w.found = time.Now()
		p.keys[t.Name] = w.walkKey
	}
	if w.column != "" {
		err = w.findEnd(ctx, p.conn)
	}
	if err == nil && w.column != "" {
		err = p.findStart(ctx, w)
	}
	return w, err
}

// add passes a row on to the comparison.
func (p *pass) add(row *outboxread.Row) error {
	if p.wasAudited(row) || p.isReturned(row) && row.State == outboxread.Failed {
		return nil
	}
	name := p.rows.TableOf(row)
	// Nothing shows what was published of a polled row that was updated. But if the ids may have begun again, a record
	// with another value may be that of an earlier row.
	mayHaveNoInsert := p.rows.Binlog == nil || p.last.Switched || p.isReturned(row)
	maybeUpdated := mayHaveNoInsert && (len(p.appeared) == 0 || !p.appeared[router.TableName(name).String()])
	if p.rows.Binlog != nil {
		p.notePair(row)
	}
	skimmed, err := p.matchInsert(row)
	if err != nil {
		return err
	}
	err = p.window.Add(p.keyed(p.withoutFailure(row)), verify.Adding{MaybeUpdated: maybeUpdated, Alone: skimmed})
	unfit := errors.Is(err, verify.ErrUnfit)
	if !unfit && !errors.Is(err, verify.ErrNoSchema) {
		return err
	}
	var skips int
	var skipsAreCut bool
	p.update(func() { skips, skipsAreCut = len(p.skips.positions), !p.skips.overflow.IsZero() })
	switch id := p.idOf(row); {
	case row.State == outboxread.Failed && p.rows.Binlog == nil:
		p.failed[id.table] = addFailed(p.failed[id.table], row.Serial)
	case p.skipped[id], row.State == outboxread.Failed:
	case unfit && p.rows.Binlog == nil: // polling waits for the rule too
		return err
	case unfit, skipsAreCut:
		p.unfit = p.unfit || unfit
		p.doubts.add(1, fmt.Sprintf("a row of %s: %v", name, err), true)
	case len(p.unbuilt) < skips:
		p.unbuilt[id] = err
	default:
		return err
	}
	return nil
}

// withoutFailure returns a row without its failed status if the relay's skips are known. Binlog mode publishes a row
// whatever its status, and the application may have written that one. A row that keeps it is unknown if it is absent.
func (p *pass) withoutFailure(row *outboxread.Row) *outboxread.Row {
	if row.State != outboxread.Failed || p.rows.Binlog == nil || p.last.Switched {
		return row
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.skips.overflow.IsZero() {
		row = new(*row)
		row.State = outboxread.Unmarked
	}
	return row
}

func (p *pass) readTables(ctx context.Context) error {
	var session outboxread.Session
	defer session.Close()
	ended := time.Now()
	narrow := p.comparesInserts()
	return p.eachWalk(ctx, func(w *walk) error {
		if !w.serial && len(w.ranges()) > 0 { // more rows may come in the same second
			if err := backoff.Sleep(ctx, time.Second-time.Since(ended)); err != nil {
				return err
			}
			if err := p.awaitCommits(ctx, w); err != nil {
				return ofTable(w.table.Name, err)
			}
		}
		how := outboxread.Scan{Session: &session, Narrow: narrow, Also: w.others}
		return p.tolerateMalformed(w, p.readSampled(ctx, w, how))
	})
}

// addTableRow is add, but tells the errors of the comparison from those of the table.
func (p *pass) addTableRow(row *outboxread.Row) error {
	err := p.add(row)
	if err == nil || errors.Is(err, verify.ErrUnfit) { // that is the table's own
		return err
	}
	return rowError{err}
}

// tolerateMalformed takes the result of reading a table. A value that cannot be read makes its rows unknown, since it
// would fail for ever.
func (p *pass) tolerateMalformed(w *walk, err error) error {
	if !errors.Is(err, value.ErrMalformed) {
		return err
	}
	p.doubts.add(1, "a table: "+err.Error(), true)
	w.gaps = gaps{}
	return nil
}

// awaitCommits waits while an open transaction has rows in the range of a walk along a time. Unlike ids, times leave no
// gap by which a later pass could find them.
func (p *pass) awaitCommits(ctx context.Context, w *walk) (err error) {
	p.setWaiting("a transaction that is open in table " + w.table.Name.String())
	defer p.setWaiting("")
	ended := await(ctx, func() bool {
		var open bool
		open, err = w.hasUncommitted(ctx, p.conn)
		return !open || err != nil
	})
	return cmp.Or(ended, err)
}

// awaitRelay waits until the relay is done with the rows of the pass.
func (p *pass) awaitRelay(ctx context.Context) error {
	if p.behind {
		return p.awaitExecuted(ctx)
	}
	return p.awaitPresent(ctx)
}

// awaitPresent waits until the relay is done with every row that was read, even if it was committed after the goal.
func (p *pass) awaitPresent(ctx context.Context) (err error) {
	if p.position != nil {
		if err := backoff.Sleep(ctx, outboxread.CommitDelay); err != nil {
			return err
		}
		if p.executed, err = p.rows.Executed(ctx); err != nil {
			return err
		}
	}
	return p.awaitExecuted(ctx)
}

func (p *pass) awaitExecuted(ctx context.Context) error {
	var unaudited *gtid.Set
	if p.position != nil {
		unaudited = gtid.Minus(p.executed, cmp.Or(p.last.Position, p.position))
		if p.last.CatchUp != nil {
			unaudited.AddSet(gtid.Intersect(p.last.CatchUp, p.executed))
		}
	}
	p.setWaiting("the relay to publish the rows")
	defer p.setWaiting("")
	var lost error
	asked := time.Now()
	err := await(ctx, func() bool {
		if unaudited != nil && time.Since(asked) > maxRetry {
			lost, asked = p.checkServerHas(ctx, unaudited), time.Now()
		}
		return lost != nil || p.relay.Done(unaudited, p.began)
	})
	return cmp.Or(err, lost)
}

// checkServerHas returns an error if the source is known to lack some transactions. After a failover that has lost
// them, the relay would never be done with them.
func (p *pass) checkServerHas(ctx context.Context, transactions *gtid.Set) error {
	ctx, cancel := context.WithCancel(ctx) // closes the connection
	defer cancel()
	rows, err := p.o.OpenRows(ctx, nil)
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
	if p.position == nil || p.last.Position == nil {
		return nil
	}
	p.noteReplacedBinlog()
	if p.relay.Servers != nil {
		p.rows.Excuse(p.relay.Servers())
	}

	if p.tail == nil || p.tailAt != p.rows.Login.At() {
		p.closeTail()
		if p.tail, err = p.rows.OpenTail(ctx, p.last.Position, p.last.Columns); err != nil {
			return err
		}
		p.tailAt = p.rows.Login.At()
	}
	var skipped map[string]bool
	p.update(func() { skipped = maps.Clone(p.skips.positions) })
	p.tail.Unread = func(l loss.Loss) {
		if l.Reason == loss.Purged { // its own text is about the relay's reader
			l.Detail = purgedUnaudited
		}
		p.binlogUnread(l.Detail)
	}
	err = p.tail.ReadThrough(p.position, func(row *outboxread.Row) error {
		if len(skipped) > 0 && skipped[positionOf(row)] {
			p.skipped[p.idOf(row)] = true
		}
		return p.add(row)
	})
	if halt, ok := errors.AsType[*binlog.SourceError](err); ok { // the relay has been led past it
		why := halt.Detail
		if halt.Reason == binlog.ReasonPurged {
			why = purgedUnaudited
		}
		p.binlogUnread(why)
		p.window.Updated = true
		p.columnsNoted = false
		p.closeTail()
		return nil
	} else if err != nil {
		return err
	}
	p.window.Updated = p.tail.Updated()
	if p.doubts.rows == 0 { // otherwise the binlog may be another
		p.window.Transactions = gtid.Minus(p.executed, p.last.Position)
		p.window.Transactions.AddSet(&p.early)
	}
	p.position, p.columns, err = p.tail.Position()
	return err
}

// findLateRows looks for rows that have appeared behind the walks since they were read.
func (p *pass) findLateRows(ctx context.Context) error {
	return p.eachWalk(ctx, func(w *walk) error {
		if !w.serial {
			return nil
		}
		return ofTable(w.table.Name, w.findOccupied(ctx, p.rows.Login))
	})
}

// commit records the outcome, and moves the progress past the rows.
func (p *pass) commit(found *outcome) {
	s, now := p.last, time.Now()
	s.Through = p.through
	s.Position = p.position
	s.Columns = p.columns
	s.Switched = false
	s.CatchUp = nil
	if !p.behind || p.began.After(p.created) { // rows after an earlier goal may have been published under other rules
		s.Rules = p.o.Rules
	}
	s.Cursors = map[string]*cursor{}
	room, failedRoom := maxHoles, uint64(maxFailed)
	for _, w := range p.walks {
		name := router.TableName(w.table.Name).String()
		holes, lost := keepHoles(sortedHoles(w.gaps.behind, found.pending[name]), room, now)
		room = max(room-len(holes), 0)
		if lost > 0 {
			p.doubts.add(lost, whyTooManyHoles, p.position == nil) // otherwise the binlog has them
		}
		failed := keepFailed(sortedHoles(p.failed[name], found.failed[name]), &failedRoom)
		if p.behind && w.hasOtherKey() { // it may have changed after this goal
			w.key = w.from.Key
		}
		c := w.end()
		c.Failed, c.holes = formatHoles(failed), holes
		s.Cursors[w.table.Name.String()] = c
	}
	p.keepLeftOut(s.Cursors)
	p.keepAwayCursors(s.Cursors, now)
	s.Unwalked, s.Unbegun = p.unwalked(), time.Time{}
	p.noteLateBeginning()
	p.noteUnreadTables()
	if !p.last.Through.IsZero() {
		s.Passes++
	}
	p.doubts.merge(found.unknown)
	s.Unknown = p.undismissed(s.Unknown, now)
	settled := p.dismissedPeriod(earliest(p.last.Through, p.doubts.oldest), s.Through)
	if p.doubts.rows > 0 && !settled {
		s.Unknown.add(p.doubts.rows, p.doubts.why, earliest(p.last.Through, p.doubts.oldest), now)
		p.o.Logger.Warn("the audit could not check some rows", "rows", p.doubts.rows, "detail", p.doubts.why)
	}
	p.doubts.held = cmp.Or(p.doubts.held, s.forgotten)
	s.forgotten = ""
	if p.doubts.held != "" && p.o.Deletes && !settled {
		p.relay.Lost(p.doubts.loss(p.last.Through, p.began))
	}
	if s.Since.IsZero() || p.doubts.rows+found.missing > 0 {
		s.Since = s.Through
	}
	if !found.earlier {
		s.Missing, s.RepairStopped = 0, ""
	}
	s.Checked += found.checked
	s.Missing += found.missing
	s.Repaired += found.repaired
	s.RepairStopped = cmp.Or(s.RepairStopped, found.repairStopped)
	p.update(func() {
		p.state, p.repairing = s, 0
		p.cleared += found.cleared
		if found.checked > 0 {
			p.sampling = p.sample.skimmed() > 0
		}
		p.skips.drop(s.Position, p.began)
		p.dropGoals()
	})
	p.settleSkipped(&s)
	p.relay.Save()
}

// settleSkipped ends the possible losses of skipped transactions, if all rows of their time were found.
func (p *pass) settleSkipped(s *state) {
	if p.rows.Replica || len(p.walks) < len(p.rows.Tables) {
		return
	}
	for _, l := range p.relay.Losses() {
		if l.Reason == loss.Skipped && !l.From.Before(s.Since) && l.EndedBefore(s.Through) {
			p.o.Logger.Info("the audit has found all rows of a possible loss", "id", l.ID)
			p.relay.Settled(l.ID)
		}
	}
}
