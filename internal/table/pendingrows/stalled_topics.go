package pendingrows

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"outbox-relay/internal/support/async"
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/router"
)

// This file keeps the rows of stalled topics out of the way of the others.

// Avoid leaves the rows pending whose records match, until it is called again; with nil, none. All records of a key
// must match alike. It belongs to the goroutine that calls Next.
func (p *Poller) Avoid(match func(*router.Record) bool) {
	p.keys.avoid, p.keys.avoidedTopics = match, nil
	p.keys.invalidateCache()
	for _, t := range p.tables { // only a whole scan has the rows of a key in order
		t.queue = nil
		t.nextScan = time.Time{}
		t.caughtUp = false
	}
}

// Avoided returns the number of rows that the last scans left pending, by topic. Safe for concurrent use.
func (p *Poller) Avoided() map[string]int {
	p.health.mu.Lock()
	defer p.health.mu.Unlock()
	return maps.Clone(p.health.avoided)
}

// avoidedKey returns the recordKey of the avoided rows of a topic. Topics beyond the last key share it.
func (f *keyFinder) avoidedKey(topic string) recordKey {
	i := slices.Index(f.avoidedTopics, topic)
	if i < 0 {
		i, f.avoidedTopics = len(f.avoidedTopics), append(f.avoidedTopics, topic)
	}
	return min(firstAvoided+recordKey(i), firstHash-1)
}

// SetAside reports that a claimed row waits for a stalled topic. It stays claimed, but other rows need not wait for it.
// The caller bounds their number with Return. It does not block and is safe for concurrent use.
func (w *writer) SetAside(c *Claim) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, ok := w.inFlight[c]; ok {
		w.aside[c] = struct{}{}
		async.Notify(w.roomSignal)
	}
}

// Return ends claims and sets their rows back to pending. Where that fails they stay leased, as after a crash. It
// belongs to the goroutine that calls Next.
func (p *Poller) Return(ctx context.Context, claims []*Claim) {
	p.Forget(claims...)
	for _, batch := range batches(claims, func(*Claim) string { return "" }) {
		if c := p.conn; c != nil && batch[0].layout.hasLeases() {
			if err := c.Transaction(ctx, func() error { return p.unlease(ctx, c, batch) }); err != nil {
				p.opts.Logger.Warn("cannot set waiting rows back to pending; they stay leased", "err", err.Error())
			}
		}
	}
}

// untrackLocked ends the time in flight of a claim. mu must be held.
func (w *writer) untrackLocked(c *Claim) {
	delete(w.inFlight, c)
	delete(w.aside, c)
}

// disownAside makes the rows that are set aside visible to scans. After a reconnect, their IDs may belong to other
// rows.
func (w *writer) disownAside() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for c := range w.aside {
		if c.table.claimed[c.id] == c {
			delete(c.table.claimed, c.id)
		}
	}
}

// asideClaims precedes a scan. It returns the table's claims that are set aside, and the keys of those that are disowned.
// The rows of these keys must wait until the claims have ended: while they are being marked, a scan would repeat only
// some of them, and a key could end on an older row.
func (w *writer) asideClaims(t *table) (claims map[rowscan.RowID]*Claim, disowned map[recordKey]bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	claims = map[rowscan.RowID]*Claim{}
	disowned = map[recordKey]bool{}
	for c := range w.aside {
		if c.table != t {
			continue
		}
		owned := t.claimed[c.id] == c
		if owned || claims[c.id] == nil {
			claims[c.id] = c
		}
		if !owned && c.key != nullKey {
			disowned[c.key] = true
		}
	}
	return claims, disowned
}

// Settled blocks until every claimed row is marked, except those that are set aside. It must not overlap with Next.
func (w *writer) Settled(ctx context.Context) error { return w.awaitInFlight(ctx, 0) }

// Passed reports whether each table has been scanned to its end, even if rows were locked or held back.
func (p *Poller) Passed() bool {
	return !slices.ContainsFunc(p.tables, func(t *table) bool { return !t.reachedEnd && !t.vacant })
}

// CanFail returns an error if the row could not be marked as failed.
func (c *Claim) CanFail() error {
	if c.layout.RecordsFailure() {
		return nil
	}
	return fmt.Errorf("table %s has no failed status and no last_error column in which to record the skip; add one, "+
		"or delete or correct the rows in the table and reload", c.layout.Name)
}
