package poll

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/trouble"
)

const (
	// maxInFlight bounds the rows that are claimed and not marked, and so the duplicates after a crash.
	maxInFlight = 5000
	// markDelay is how long the writer waits for more acknowledgements, so that one statement marks many rows.
	markDelay = 20 * time.Millisecond
	// stopTimeout bounds the last marks and the release of claims.
	stopTimeout = 4 * time.Second
)

// writer keeps track of the rows in flight. Its goroutine, run, renews their leases, marks them once they are settled,
// and releases the rest when it stops. It has its own connection, so marking and polling do not wait for each other.
type writer struct {
	// These fields never change, or are safe for concurrent use.
	opts         *Options
	token        token
	onFailed     func(position []byte) // see Hooks.Failed
	health       *health
	primaryMoved atomic.Bool // tells the polling goroutine that it may be connected to a former primary

	tableCount   atomic.Int64   // the number of polled tables
	failingMarks trouble.Tables // the tables whose marks are postponed; see postponeMarks

	// These fields belong to the writer's goroutine.
	conn       *conn
	connServer *mysqlconn.Login // the Claim.server for which conn was opened
	refusals   afterpublish.RefusedDeleteLog
	keptRows   int // the number of published rows that could be neither deleted nor marked

	// mu guards the three fields below, and table.draining of every table.
	mu       sync.Mutex
	inFlight map[*Claim]struct{}
	aside    map[*Claim]struct{} // the claims in inFlight that wait for a stalled topic or a postponed mark
	settled  []*Claim            // the claims in inFlight that are ready to be marked, in the order of Settle

	markSignal chan struct{} // wakes the writer's goroutine when there are rows to mark
	roomSignal chan struct{} // wakes the polling goroutine when a claim has ended or was set aside
}

func newWriter(o *Options, failed func([]byte), h *health) *writer {
	return &writer{
		opts: o, token: newToken(o.Name), onFailed: failed, health: h, aside: map[*Claim]struct{}{},
		inFlight: map[*Claim]struct{}{}, markSignal: make(chan struct{}, 1), roomSignal: make(chan struct{}, 1),
	}
}

// track records that newly claimed rows are in flight.
func (w *writer) track(rows []Row) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, row := range rows {
		w.inFlight[row.Claim] = struct{}{}
	}
}

// untrackLocked removes a claim from the rows in flight.
func (w *writer) untrackLocked(c *Claim) {
	delete(w.inFlight, c)
	delete(w.aside, c)
}

// Settle queues a row to be marked as published, or as failed if failure is not empty. It does not block, and is safe
// for concurrent use. If the Poller is read-only or the table cannot record the failure, the row stays as it is, and
// this Poller does not return it again.
func (w *writer) Settle(c *Claim, failure string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	cannotRecordFailure := failure != "" && !c.layout.RecordsFailure()
	if w.opts.ReadOnly || cannotRecordFailure {
		// The claim is not forgotten, so scans go on skipping the row.
		w.untrackLocked(c)
		async.Notify(w.roomSignal)
		return
	}
	c.failure = failure
	w.settled = append(w.settled, c)
	async.Notify(w.markSignal)
}

// Forget ends claims without writing to their rows, and lets scans list those rows again. A row that is still
// unpublished is then polled again. Forget is safe for concurrent use.
func (w *writer) Forget(claims ...*Claim) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range claims {
		c.forgotten.Store(true)
		w.untrackLocked(c)
	}
	w.settled = slices.DeleteFunc(w.settled, func(c *Claim) bool { return c.forgotten.Load() })
	async.Notify(w.roomSignal)
}

// inFlightCount returns the number of rows that count toward maxInFlight, which are those that are not set aside.
func (w *writer) inFlightCount() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.inFlight) - len(w.aside)
}

// awaitInFlight blocks until inFlightCount is at most limit. Only the polling goroutine may call it, because roomSignal
// wakes a single waiter.
func (w *writer) awaitInFlight(ctx context.Context, limit int) error {
	for ctx.Err() == nil && w.inFlightCount() > limit {
		_ = async.Wait(ctx, w.roomSignal)
	}
	return ctx.Err()
}

// Drain blocks until every claimed row is marked. It must not overlap with Next.
func (w *writer) Drain(ctx context.Context) error {
	for ctx.Err() == nil && w.hasClaims() {
		_ = async.Wait(ctx, w.roomSignal)
	}
	return ctx.Err()
}

func (w *writer) hasClaims() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.inFlight) > 0
}

// run is the writer's goroutine. See Poller.Run.
func (w *writer) run(ctx context.Context) {
	if w.opts.ReadOnly {
		return
	}

	// Statements may run for stopTimeout after ctx has ended, because every row that is marked then saves a duplicate.
	writing, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(stopTimeout, cancel) })()
	renewal := time.NewTicker(w.opts.Lease / 4)
	defer renewal.Stop()

	for failures := 0; ctx.Err() == nil; {
		// A postponed mark must be retried even if no further row is settled.
		var retry <-chan time.Time
		if w.failingMarks.Len() > 0 {
			retry = time.After(minRetry)
		}
		select {
		case <-ctx.Done():
		case <-retry:
			async.Notify(w.markSignal)
		case <-renewal.C:
			if err := w.renewLeases(writing); err != nil {
				w.opts.Logger.Warn("cannot renew the leases of claimed rows; retrying", "err", err.Error())
			}
		case <-w.markSignal:
			// With many rows in flight, the delay is skipped, because polling may soon have to wait for these marks.
			if w.inFlightCount() < 2*batchRows {
				_ = backoff.Sleep(ctx, markDelay)
			}
			err := w.markSettled(writing)
			w.health.recordMark(err)
			if err == nil {
				failures = 0
				continue
			}

			failures++
			if failures%30 == 1 {
				w.opts.Logger.Warn("cannot mark polled rows; retrying", "err", err.Error(), "attempts", failures)
			}
			async.Notify(w.markSignal)
			_ = backoff.Sleep(ctx, backoff.Delay(failures, minRetry, maxRetry))
		}
	}

	err := w.markSettled(writing)
	if err == nil {
		err = cmp.Or(w.releaseLeases(writing), w.failingMarks.Err(1))
	}
	if err != nil {
		w.opts.Logger.Warn("stopping with claimed rows; the next run publishes them again", "err", err.Error())
	}
}

// markSettled marks the settled rows, one batch per transaction. An error that affects only one table postpones that
// table's marks. Any other error is returned, and the remaining rows stay settled for the next call.
func (w *writer) markSettled(ctx context.Context) error {
	defer w.setAsidePostponed()
	claims := w.settledToMark()
	slices.SortStableFunc(claims, markingOrder)

	failed := map[*table]bool{}
	for _, batch := range batches(claims, func(c *Claim) string { return c.failure }) {
		t := batch[0].table
		// After a failed batch, the table's later batches wait too. Otherwise a crash could leave the earlier rows of a key
		// unmarked and its later rows marked, and the key would end on an earlier row when those are published again.
		if failed[t] {
			continue
		}
		if err := w.markBatch(ctx, batch); err != nil {
			if !w.postponeMarks(t, err) {
				return err
			}
			failed[t] = true
		}
	}

	for _, c := range claims {
		if !failed[c.table] && w.failingMarks.Recovered(c.table.name) {
			w.opts.Logger.Info("marking the rows of a table again", "table", c.table.name.String())
		}
	}
	return nil
}

// markingOrder sorts failed rows first, and then older claims before newer ones. With a stable sort, rows that were
// claimed together keep the order of their acknowledgements. A crash between two batches therefore leaves the latest
// rows of each key unmarked, and publishing those again keeps the key's order.
//
// Sorting by age also puts a claim from before a reconnect or an ALTER into an earlier batch than any claim from after
// it. If the old claim's row must be published again, its key is then already draining when the writer reaches the
// key's newer claims, so those stay unmarked too.
func markingOrder(a, b *Claim) int {
	return cmp.Or(strings.Compare(b.failure, a.failure), a.claimedAt.Compare(b.claimedAt))
}

// renewLeases extends the leases of the rows that are still in flight, to keep other workers away from them.
func (w *writer) renewLeases(ctx context.Context) error {
	for _, batch := range w.leasedBatches(w.opts.Lease / 4) {
		l := batch[0].layout
		var renewed versions
		err := w.transaction(ctx, batch[0], func(c *conn) error {
			// A row that has changed is not renewed. Its claim would get the new checksum, and the unpublished change would then
			// be marked as published.
			now, err := l.lockUnpublished(ctx, c, idsOf(batch))
			same := slices.DeleteFunc(slices.Clone(batch), func(c *Claim) bool { return now[c.id] != c.checksum })
			if err == nil && len(same) > 0 {
				renewed, err = l.writeLease(ctx, c, idsOf(same), l.Assign(l.setExpiry(w.opts.Lease)))
			}
			return err
		})
		if err != nil {
			return ignoreMoved(err)
		}

		// A trigger may have changed other columns during the renewal.
		for _, c := range batch {
			c.checksum = cmp.Or(renewed[c.id], c.checksum)
		}
	}
	return nil
}

// releaseLeases sets the rows in flight back to pending, so that nobody has to wait for their leases to expire.
func (w *writer) releaseLeases(ctx context.Context) error {
	for _, batch := range w.leasedBatches(0) {
		err := w.transaction(ctx, batch[0], func(c *conn) error { return w.unlease(ctx, c, batch) })
		if err != nil {
			return ignoreMoved(err)
		}
	}
	return nil
}

// unlease releases the rows of one batch, except those that someone else has finished or taken over.
func (w *writer) unlease(ctx context.Context, c *conn, batch []*Claim) error {
	l := batch[0].layout
	where := l.unpublishedAmong(idsOf(batch)) + " AND " + l.ownTokenSQL(w.token)
	return c.Exec(ctx, l.updateSQL(where, l.Assign(l.setReleased()...)))
}

// leasedBatches returns the leased rows that have been in flight for at least age. It leaves out the tables whose marks
// fail.
func (w *writer) leasedBatches(age time.Duration) [][]*Claim {
	w.mu.Lock()
	defer w.mu.Unlock()
	var claims []*Claim
	for c := range w.inFlight {
		if c.layout.hasLeases() && time.Since(c.claimedAt) >= age && !w.failingMarks.Has(c.table.name) {
			claims = append(claims, c)
		}
	}
	return batches(claims, func(*Claim) string { return "" })
}

// errMoved means that claims come from a former primary. They must not be marked on the new primary, where their IDs
// may belong to other rows.
var errMoved = errors.New("the server on which they were claimed is no longer the primary")

func ignoreMoved(err error) error {
	if errors.Is(err, errMoved) {
		return nil
	}
	return err
}

// transaction runs f in a transaction on the server where claim was made. It returns errMoved if the primary has
// another address by now. An error of f is wrapped in a tableError.
func (w *writer) transaction(ctx context.Context, claim *Claim, f func(*conn) error) (err error) {
	// The connection is paused between transactions, so that the server does not close it as idle.
	w.conn.resume()
	defer func() { w.conn.pause(ctx) }()

	// Each reconnect of the polling goroutine gives its claims a new server pointer. The writer then reconnects too,
	// because the same address may lead to another server.
	if w.conn == nil || w.connServer != claim.server {
		w.conn.close()
		w.conn, err = connectTo(ctx, w.opts.Primary.Preferring(*claim.server))
		w.connServer = claim.server
		if err == nil && w.conn.Login.At() != claim.server.At() {
			w.connServer = nil
			w.primaryMoved.Store(true)
			return errMoved
		}
		if err == nil {
			err = w.conn.BeginImplicitly(ctx)
		}
	}

	if err == nil {
		err = w.conn.adaptLockWait(ctx, int(w.tableCount.Load()))
	}
	if err == nil {
		err = w.conn.UseImage(ctx, claim.layout.Policy.MinimalRowImage)
	}
	if err == nil {
		err = w.conn.Batch(ctx, func() error {
			if err := f(w.conn); err != nil {
				return tableError{err}
			}
			return nil
		})
	}
	if err == nil {
		return nil
	}

	if w.conn != nil {
		err = w.opts.Grants.Advise(w.conn.Conn, err, claim.layout.Name)
	}
	// If the server only refused a row, the session is still good, and the caller may retry with fewer rows.
	if !mysqlconn.RowRefused(err) {
		w.conn.close()
		w.conn = nil
	}
	w.opts.Marked.Failures.Inc()
	return fmt.Errorf("table %s: %w", claim.layout.Name, err)
}

// batches groups claims by layout, server and kind, into batches of at most batchRows. The claims of a group keep their
// order, and the batches are in the order of their first claims.
func batches(claims []*Claim, kind func(*Claim) string) (out [][]*Claim) {
	type group struct {
		layout *layout
		server *mysqlconn.Login
		kind   string
	}
	open := map[group]int{} // the index in out of each group's last batch
	for _, c := range claims {
		g := group{c.layout, c.server, kind(c)}
		i, ok := open[g]
		if !ok || len(out[i]) == batchRows {
			i, out = len(out), append(out, nil)
			open[g] = i
		}
		out[i] = append(out[i], c)
	}
	return out
}
