package poll

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/trouble"
)

const (
	// refreshInterval is how often patterns are expanded and the server's role is checked.
	refreshInterval = 5 * time.Second
	// unknownCheckInterval is how often a table is searched for rows in an unknown state.
	unknownCheckInterval = 15 * time.Second
	// minRetry and maxRetry bound the pause after a failed poll or mark.
	minRetry = 50 * time.Millisecond
	maxRetry = 2 * time.Second
)

// Hooks connect a Poller to the relay's session. They must be safe for concurrent use.
type Hooks struct {
	Allowed func() bool           // reports whether this instance is the leader
	Failed  func(position []byte) // is called after a row has been marked as failed
	Strays  Strays                // may be nil
}

// Poller claims the pending rows of a relay's tables, and marks them once they are published. It uses two goroutines,
// each with its own connection:
//   - The writer's goroutine calls Run.
//   - The polling goroutine calls Next, and any other method that is not documented as safe for concurrent use. It
//     owns the fields of Poller, except for the embedded writer, through which the two goroutines share the claims.
type Poller struct {
	*writer

	hooks        Hooks
	keys         *keyFinder
	moveInterval time.Duration // how often addressWatch checks the address
	scanRows     int           // see the constant

	conn         *conn                   // nil while disconnected
	addressWatch *mysqlconn.AddressWatch // notices if conn's address leads to another server; nil while disconnected
	refreshedAt  time.Time               // when tables was last refreshed; zero forces a refresh
	tables       []*table
	failingPolls trouble.Tables // the tables whose last poll failed
	strays       strayWatch
	turn         int  // the index of the table to try first
	reportedIdle bool // Next has just returned no rows, so the next call may sleep
	failures     int  // the number of consecutive failed attempts
}

// New registers the metrics and starts nothing. Rows are marked only while Run is running.
func New(o Options, hooks Hooks, reg prometheus.Registerer) (*Poller, error) {
	keys, err := newKeyFinder(&o)
	if err != nil {
		return nil, err
	}
	w := newWriter(&o, hooks.Failed, newHealth(reg))
	return &Poller{writer: w, hooks: hooks, keys: keys, moveInterval: mysqlconn.MoveInterval, scanRows: scanRows}, nil
}

// Run marks rows and renews leases until ctx ends. Then it marks what is settled and releases the other claims.
func (p *Poller) Run(ctx context.Context) { p.run(ctx) }

// Next blocks until it has claimed rows, which the caller must publish in order and then pass to Settle. It returns
// without rows each time that it runs out of work, so that the caller can note that it has caught up.
//
// A table that cannot be polled is retried later, while the others continue. If no table can be polled, Next returns a
// retryable *binlog.SourceError. It retries all other errors until ctx ends, which also closes the connection.
func (p *Poller) Next(ctx context.Context) ([]Row, error) {
	for {
		rows, err := p.tryNext(ctx)
		if err == nil {
			p.failures = 0
			p.health.recordPoll(p.tables, p.tableProblems(), p.conn.Warning(), mysqlconn.LoginFailure(p.addressWatch))
			// The caller may now wait for Kafka for longer than the session's idle timeout.
			p.conn.pause(ctx)
			return rows, nil
		}

		p.Close()
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}

		p.health.recordPollError(err)
		p.failures++
		if errors.As(err, new(*binlog.SourceError)) {
			return nil, err
		}

		// The warning is repeated at every 30th failure.
		if p.failures%30 == failuresBeforeWarning(err) {
			p.opts.Logger.Warn("cannot poll; retrying", "err", err.Error(), "attempts", p.failures)
		}
		_ = backoff.Sleep(ctx, backoff.Delay(p.failures, minRetry, maxRetry)) // the next attempt sees ctx end
	}
}

// failuresBeforeWarning returns the number of consecutive failures at which err is first logged. A migration routinely
// causes one or two failures, which need no warning.
func failuresBeforeWarning(err error) int {
	if outbox.MetMigration(err) || mysqlconn.HasCode(err, mysqlconn.CodeDeadlock) {
		return 5
	}
	return 1
}

var errNotLeader = errors.New("the leader lease is not held")

// tryNext polls the tables in turn until it has rows. It returns the errors that require a new connection or a halt.
func (p *Poller) tryNext(ctx context.Context) ([]Row, error) {
	for started := time.Now(); ; {
		if err := p.prepare(ctx); err != nil {
			return nil, err
		}

		// Return without rows once before each sleep, and after a second of polls that found nothing. The caller can update
		// its lag only between two calls.
		t, wait := p.nextTable()
		idle := t == nil || time.Since(started) > time.Second
		if idle && !p.reportedIdle {
			p.reportedIdle = true
			return nil, nil
		}
		p.reportedIdle = false
		if t == nil {
			p.conn.pause(ctx)
			if err := backoff.Sleep(ctx, wait); err != nil {
				return nil, err
			}
			started = time.Now()
			continue
		}

		fresh := t.layout == nil
		rows, err := p.poll(ctx, t)
		if err != nil {
			if err := p.handlePollError(ctx, t, err, fresh); err != nil {
				return nil, err
			}
			continue
		}

		t.failedDefinition, t.halt, t.failsWhileEmpty = nil, nil, false
		if p.failingPolls.Recovered(t.name) {
			p.opts.Logger.Info("polling a table again", "table", t.name.String())
		}
		p.turn++ // one batch per turn, so that a busy table does not starve the others
		if len(rows) > 0 {
			return rows, nil
		}
	}
}

// prepare waits until another batch fits under maxInFlight, and then brings the connection and the list of tables up to
// date.
func (p *Poller) prepare(ctx context.Context) (err error) {
	p.conn.pause(ctx)
	err = p.awaitInFlight(ctx, maxInFlight-batchRows)
	p.conn.resume()
	if err != nil {
		return err
	}

	if !p.hooks.Allowed() {
		return errNotLeader
	}

	if p.addressWatch != nil && p.addressWatch.Moved() {
		p.opts.Logger.Warn("the address now leads to another server; reconnecting", "address", p.conn.Login.Address)
		p.Close()
	}
	// The writer has found the primary at another address.
	if p.primaryMoved.Swap(false) && p.conn != nil {
		p.Close()
	}
	if p.conn == nil {
		if err := p.reconnect(ctx); err != nil {
			return err
		}
	}

	if time.Since(p.refreshedAt) < refreshInterval {
		return nil
	}
	return p.refreshTables(ctx)
}

// refreshTables confirms that the server is still the primary, and expands the rules' patterns again. A table that is
// still listed keeps its state.
func (p *Poller) refreshTables(ctx context.Context) error {
	if err := p.conn.Confirm(ctx); err != nil {
		return err
	}
	names, visible, err := p.opts.listTables(ctx, p.conn)
	if err != nil {
		return err
	}
	if err := p.reviewStrays(ctx, visible); err != nil {
		return err
	}

	known := map[catalog.TableName]*table{}
	for _, t := range p.tables {
		known[t.name] = t
	}
	p.tables = nil
	p.refreshedAt = time.Now()
	p.tableCount.Store(int64(len(names)))
	p.failingPolls.Keep(func(name catalog.TableName) bool { return slices.Contains(names, name) })
	for _, name := range names {
		if known[name] == nil {
			known[name] = newTable(name)
		}
		p.tables = append(p.tables, known[name])
	}
	return p.conn.adaptLockWait(ctx, len(names))
}

// reconnect opens the polling connection, and discards what the Poller knows about individual rows. It blocks until the
// rows in flight have ended, except for those that are set aside.
func (p *Poller) reconnect(ctx context.Context) (err error) {
	if p.conn, err = p.opts.connectReader(ctx); err != nil {
		return err
	}
	instance, err := p.conn.Instance(ctx)
	if err != nil {
		return err
	}
	p.addressWatch = mysqlconn.WatchAddress(ctx, p.conn.Login, instance, p.moveInterval)

	p.health.connected(p.conn.Login)
	if p.failures == 0 {
		p.opts.Logger.Info("polling connected", "address", p.conn.Login.At(), "version", p.conn.GetServerVersion())
	}
	if warning := p.conn.Warning(); warning != "" && p.failures%30 == 0 {
		p.opts.Logger.Warn("polling a server that may be a replica", "reason", warning)
	}

	// After a failover or a restart, the IDs that are cached or in flight may belong to other rows.
	p.refreshedAt = time.Time{}
	p.keys.invalidateCache()
	for _, t := range p.tables {
		t.rivalsCheckedAt = time.Time{} // the user-level locks ended with the old connection
	}

	// Scans skip claimed IDs, so an old claim could hide a new row. A stall can last for hours, so the claims that are set
	// aside are disowned instead of awaited.
	err = p.awaitInFlight(ctx, 0)
	p.disownAside()
	return err
}

// nextTable returns the next table in turn whose poll is due. If there is none, it returns how long to wait.
func (p *Poller) nextTable() (*table, time.Duration) {
	now, wait := time.Now(), refreshInterval
	for range p.tables {
		p.turn %= len(p.tables)
		t := p.tables[p.turn]
		// Further rows of a table whose marks fail could not be marked either, so its poll is put off.
		if !t.nextScan.After(now) && p.failingMarks.Has(t.name) {
			t.nextScan = now.Add(p.opts.Interval)
			t.caughtUp = false
		}
		wait = min(wait, t.nextScan.Sub(now))
		if wait <= 0 {
			return t, 0
		}
		p.turn++
	}
	return nil, wait
}

// poll claims at most one batch of a table's rows. If the table's queue is empty, a scan fills it first.
func (p *Poller) poll(ctx context.Context, t *table) (rows []Row, err error) {
	// The writer sets outdated when a mark shows that the table was altered.
	if t.outdated.Swap(false) || t.layout == nil {
		if err := p.open(ctx, t); err != nil {
			return nil, err
		}
	}

	if len(t.queue) == 0 {
		if err := p.checkForMissedRows(ctx, t); err != nil {
			return nil, err
		}
		if err := p.scan(ctx, t); err != nil {
			return nil, err
		}
	}

	if len(t.queue) > 0 {
		if rows, err = p.claim(ctx, t); err != nil {
			return nil, err
		}
	}
	// The rows stay unpublished in the table until they are marked, so later scans must know to skip them.
	for _, row := range rows {
		t.claimed[row.Claim.id] = row.Claim
	}
	p.track(rows)

	if len(t.queue) == 0 {
		t.finishQueue()
	}
	return rows, nil
}

// open describes a table, for its first poll or after an error or a migration.
func (p *Poller) open(ctx context.Context, t *table) error {
	warned := t.indexProblem != nil
	if err := t.open(ctx, p.opts, p.conn, p.keys.router); err != nil {
		return err
	}
	if t.indexProblem != nil && !warned {
		p.opts.Logger.Warn("a polled table lacks an index", "reason", t.indexProblem.What, "see", "outbox-relay status")
	}

	// Before the table's first scan, the lag starts from the age of its oldest row, so that a restart does not reset it.
	if !t.started.IsZero() {
		return nil
	}
	age, _, err := p.opts.oldestAge(ctx, p.conn, t.layout)
	t.caughtUpAt = time.Now().Add(-age)
	return err
}

// checkForMissedRows looks, from time to time, for rows that this Poller would never publish: those that a rival takes,
// and those in an unknown state. It returns an error if a rival takes rows to another destination.
func (p *Poller) checkForMissedRows(ctx context.Context, t *table) error {
	// First look for a rival; see rivals.go. A read-only run takes no rows from anyone.
	if !p.opts.ReadOnly && t.announcedOn != p.conn && time.Since(t.rivalsCheckedAt) > refreshInterval {
		alone, err := t.layout.announce(ctx, p.opts, p.conn)
		if err != nil {
			return err
		}
		r, err := t.layout.findRival(ctx, p.opts, p.conn)
		if err != nil {
			return err
		}
		if r.sharesRows() || t.rival.sharesRows() {
			if err := t.layout.announceSharing(ctx, p.conn, r.sharesRows()); err != nil {
				return err
			}
		}

		if detail, remedy := r.describe(); r.splitsRows() {
			return errors.New(detail + "; " + remedy)
		}
		if r != t.rival {
			r.warn(p.opts, t.name)
		}
		t.rival, t.rivalsCheckedAt = r, time.Now()
		// Once this connection holds all the locks, the check is not repeated. A rival that starts later finds the locks
		// taken, and reports the conflict itself.
		if alone && !r.sharesRows() {
			t.announcedOn = p.conn
		}
	}

	// Then look for rows in an unknown state. A search that times out is tried again later.
	began := time.Now()
	if began.Before(t.nextUnknownCheck) {
		return nil
	}
	f, err := t.layout.unknownFinding(ctx, p.conn)
	if err != nil && !mysqlconn.TimedOut(err) {
		return err
	}

	warned := t.unknownRows != nil
	t.nextUnknownCheck = began.Add(max(unknownCheckInterval, restFactor*time.Since(began)))
	t.unknownRows = nil
	if f != nil {
		t.unknownRows = new(tableWarning(f))
		if !warned {
			p.opts.Logger.Warn("a polled table has rows in an unknown state", "reason", t.unknownRows.What,
				"see", "outbox-relay status")
		}
	}
	return nil
}

// scan replaces the table's queue.
func (p *Poller) scan(ctx context.Context, t *table) error {
	// The order of these two calls matters. Suppose that it were reversed, and the last claim of a draining key ended
	// between them. The key would stop draining, but that claim would still be in t.claimed. The scan would skip the
	// claim's row, and queue the later rows of the key ahead of it.
	stillDraining := p.resumeDrainedKeys(t)
	t.dropForgottenClaims()

	// The rows of a key that has begun to drain must be listed again, and the lookahead would delay that.
	if stillDraining != nil {
		t.discardLookahead()
	}
	if t.ahead.rows > 0 {
		result, err := t.lastScan.resume(ctx)
		if err != nil {
			return err
		}
		if len(result.queue) > 0 {
			t.startQueue(result, p.opts.Interval)
			return nil
		}
	}

	// A read-only run marks nothing, so its claims stay in t.claimed. To bound their memory, later scans start after the
	// printed rows, at the price of missing a row that commits late.
	if p.opts.ReadOnly && len(t.claimed) >= scanRows {
		t.printedUpTo = t.lastSortKey
		clear(t.claimed)
	}

	s := &scanner{
		conn: p.conn, table: t, keys: p.keys, stillDraining: stillDraining,
		wantRows:   max(p.scanRows/len(p.tables), 100),
		listsAhead: !t.layout.index.inOrder && !p.opts.ReadOnly, tempDir: p.opts.TempDir,
	}
	s.aside, s.disowned = p.asideClaims(t)
	result, err := p.runInZone(ctx, s)
	if err != nil {
		return err
	}

	if t.lastScan = nil; t.ahead.rows > 0 {
		t.lastScan = s
	}
	t.startQueue(result, p.opts.Interval)
	p.health.polls.Inc()
	return nil
}

// runInZone runs a scan, and repeats it if its rows have shown that the table's clock must change; see zone.go.
func (p *Poller) runInZone(ctx context.Context, s *scanner) (result scanResult, err error) {
	t, l := s.table, s.table.layout
	for again := true; again; {
		s.availabilitySQL = l.availabilitySQL(p.token, t.zone.behind)
		if s.times.clock, err = l.readClock(ctx, p.conn); err != nil {
			return result, err
		}
		if result, err = s.run(ctx); err != nil {
			return result, err
		}
		again = t.zone.observe(result.times, !result.hasMore)
	}

	warned := t.wrongZone != nil
	t.wrongZone = nil
	if contradiction := t.zone.contradiction(result.times); contradiction != "" {
		t.wrongZone = new(l.zoneProblem(result.times.clock, contradiction))
		if !warned {
			p.opts.Logger.Warn("a polled table has rows from another time zone", "reason", t.wrongZone.What,
				"see", "outbox-relay status")
		}
	}
	return result, nil
}

// CaughtUp returns a time such that every row that was due by then has been claimed. It also reports whether each table
// has caught up, in the sense of table.caughtUp. Both results leave out the failing tables, which WaitingSince covers.
func (p *Poller) CaughtUp() (at time.Time, all bool) {
	at, all = time.Now(), true
	anyFailing := p.failingPolls.Len()+p.failingMarks.Len() > 0
	for _, t := range p.tables {
		if anyFailing && p.isFailing(t) {
			continue
		}
		all = all && t.caughtUp
		if claimed := cmp.Or(t.stalledSince, t.caughtUpAt); claimed.Before(at) {
			at = claimed
		}
	}
	return at, all
}

// Finish waits until every claimed row is marked, and reports whether polling is complete. It returns false if rows
// must be published again, or wait for a stalled topic or a lock. For a table that cannot be polled, it returns a
// *binlog.SourceError.
func (p *Poller) Finish(ctx context.Context) (bool, error) {
	err := p.Drain(ctx)
	if failing := p.failingTables(); len(failing) > 0 {
		return false, cmp.Or(err, failing[0].halt)
	}

	// A table whose marks have just recovered was not polled while they failed, so it may have further rows.
	if _, caughtUp := p.CaughtUp(); !caughtUp {
		return false, err
	}
	draining := slices.ContainsFunc(p.tables, func(t *table) bool { return len(p.drainingKeys(t)) > 0 })
	return !draining && p.keys.isStalled == nil, err
}

// Held returns the number of rows that the last scans held back, because they or earlier rows of their keys were
// delayed, leased or locked. A row that has become due still counts until its table has caught up again, because it may
// not have been claimed yet.
func (p *Poller) Held() (n int) {
	for _, t := range p.tables {
		n += max(t.heldBack, t.heldBackAtCatchUp)
	}
	return n
}

// Status returns the state of polling and marking. It is safe for concurrent use.
func (p *Poller) Status() binlog.Status { return p.health.status() }

// Close closes the polling connection, and never fails. A later call of Next connects again.
func (p *Poller) Close() error {
	if p.addressWatch != nil {
		p.addressWatch.Stop()
	}
	p.conn.close()
	p.conn, p.addressWatch = nil, nil
	for _, t := range p.tables {
		t.discardQueue() // the next connection may reach a server on which the IDs belong to other rows
	}
	p.health.disconnected()
	return nil
}
