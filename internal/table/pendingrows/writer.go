package pendingrows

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
	// markDelay lets acknowledgements gather into one statement.
	markDelay = 20 * time.Millisecond
	// stopTimeout bounds the last marks and the release of claims.
	stopTimeout = 4 * time.Second
)

// writer owns claims from when they are taken: it renews, marks and releases them.
type writer struct {
	opts         *Options
	token        token
	onFailed     func(position []byte)
	health       *health
	primaryMoved atomic.Bool // Next may be connected to a former primary

	tableCount   atomic.Int64   // how many tables are polled
	failingMarks trouble.Tables // those whose settled claims are set aside, because their marks fail

	// These belong to run.
	conn       *conn
	connServer *mysqlconn.Login // the Claim.server for which conn was opened
	refusals   afterpublish.RefusedDeleteLog
	keptRows   int // published rows that could be neither deleted nor marked

	mu         sync.Mutex
	inFlight   map[*Claim]struct{}
	aside      map[*Claim]struct{} // the part of inFlight that waits for stalled topics or for unmarked
	settled    []*Claim            // in the order of their acknowledgements
	markSignal chan struct{}
	roomSignal chan struct{}
}

func newWriter(o *Options, failed func([]byte), h *health) *writer {
	return &writer{
		opts: o, token: newToken(o.Name), onFailed: failed, health: h, aside: map[*Claim]struct{}{},
		inFlight: map[*Claim]struct{}{}, markSignal: make(chan struct{}, 1), roomSignal: make(chan struct{}, 1),
	}
}

func (w *writer) track(rows []Row) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, row := range rows {
		w.inFlight[row.Claim] = struct{}{}
	}
}

// Settle queues a row to be marked: as published, or as failed if failure is not empty. It does not block and is safe
// for concurrent use. A row that cannot be marked so stays as it is, and this Poller does not return it again.
func (w *writer) Settle(c *Claim, failure string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.opts.ReadOnly || failure != "" && !c.layout.RecordsFailure() {
		w.untrackLocked(c)
		async.Notify(w.roomSignal)
		return
	}
	c.failure, w.settled = failure, append(w.settled, c)
	async.Notify(w.markSignal)
}

// Forget ends claims without a write. A row that is still unpublished is polled again.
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

func (w *writer) inFlightCount() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.inFlight) - len(w.aside)
}

// awaitInFlight blocks until at most limit rows are in flight and not set aside. One goroutine may call it.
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

// run marks rows and renews leases until ctx ends. Then it marks what is settled and releases the other claims.
func (w *writer) run(ctx context.Context) {
	if w.opts.ReadOnly {
		return
	}
	writing, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(stopTimeout, cancel) })()
	renewal := time.NewTicker(w.opts.Lease / 4)
	defer renewal.Stop()
	for failures := 0; ctx.Err() == nil; {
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

// markSettled marks failed rows first and the others in order. So a crash repeats the latest rows of each key.
func (w *writer) markSettled(ctx context.Context) error {
	defer w.setAsidePostponed()
	claims := w.settledToMark()
	slices.SortStableFunc(claims, markingOrder)
	failed := map[*table]bool{}
	for _, batch := range batches(claims, func(c *Claim) string { return c.failure }) {
		t := batch[0].table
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

func markingOrder(a, b *Claim) int {
	return cmp.Or(strings.Compare(b.failure, a.failure), a.claimedAt.Compare(b.claimedAt))
}

// renewLeases keeps other workers off rows that wait for Kafka. It leaves out rows that have changed.
func (w *writer) renewLeases(ctx context.Context) error {
	for _, batch := range w.leasedBatches(w.opts.Lease / 4) {
		l := batch[0].layout
		var renewed versions
		err := w.transaction(ctx, batch[0], func(c *conn) error {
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
		for _, c := range batch {
			c.checksum = cmp.Or(renewed[c.id], c.checksum)
		}
	}
	return nil
}

// releaseLeases undoes the claims that nobody has taken over or finished.
func (w *writer) releaseLeases(ctx context.Context) error {
	for _, batch := range w.leasedBatches(0) {
		err := w.transaction(ctx, batch[0], func(c *conn) error { return w.unlease(ctx, c, batch) })
		if err != nil {
			return ignoreMoved(err)
		}
	}
	return nil
}

func (w *writer) unlease(ctx context.Context, c *conn, batch []*Claim) error {
	l := batch[0].layout
	where := l.unpublishedAmong(idsOf(batch)) + " AND " + l.hasToken(w.token)
	return c.Exec(ctx, l.update(where, l.Assign(l.setReleased()...)))
}

// leasedBatches returns the leased rows that have been in flight for at least age, in the tables that can be written.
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

// errMoved ends the claims of a former primary. Its successor may have other rows with their IDs.
var errMoved = errors.New("the server on which they were claimed is no longer the primary")

func ignoreMoved(err error) error {
	if errors.Is(err, errMoved) {
		return nil
	}
	return err
}

// transaction runs f on the server where a row was claimed. It returns errMoved if another one is the primary now.
func (w *writer) transaction(ctx context.Context, claim *Claim, f func(*conn) error) (err error) {
	w.conn.resume()
	defer func() { w.conn.pause(ctx) }()
	if w.conn == nil || w.connServer != claim.server { // after a reconnect, the same address may be another server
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
	if !mysqlconn.RowRefused(err) {
		w.conn.close()
		w.conn = nil
	}
	w.opts.Marked.Failures.Inc()
	return fmt.Errorf("table %s: %w", claim.layout.Name, err)
}

// batches groups claims by layout, server and kind, keeping their order within a group.
func batches(claims []*Claim, kind func(*Claim) string) (out [][]*Claim) {
	type group struct {
		layout *layout
		server *mysqlconn.Login
		kind   string
	}
	open := map[group]int{}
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
