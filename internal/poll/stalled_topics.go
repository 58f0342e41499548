package poll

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

// This file keeps a stalled topic from stopping the other topics. Without it, the rows of that topic would use up
// maxInFlight. So the rows that are already claimed are set aside, and scans leave the topic's other rows pending. In
// this package, a topic counts as stalled for as long as the function given to Poller.Avoid matches its records.
//
// The file ends with the methods that the relay needs when an operator skips the rows of a stalled topic.

// Avoid tells the Poller which records are stalled: scans leave a row pending if match returns true for its record. It
// replaces the previous function, and nil means that nothing is stalled. match must give the same result for all
// records of a key.
func (p *Poller) Avoid(match func(*router.Record) bool) {
	p.keys.isStalled, p.keys.stalledTopics = match, nil
	p.keys.invalidateCache()

	// The old queues lack the rows that were stalled until now, but may have later rows of the same keys. Those would
	// overtake the stalled rows, so each table is scanned again.
	for _, t := range p.tables {
		t.discardQueue()
		t.nextScan = time.Time{}
		t.caughtUp = false
	}
}

// Avoided returns, for each stalled topic, the number of due rows that the last scans left pending. It is safe for
// concurrent use.
func (p *Poller) Avoided() map[string]int {
	p.health.mu.Lock()
	defer p.health.mu.Unlock()
	return maps.Clone(p.health.stalledRows)
}

// stalledKey returns the recordKey for the rows of a stalled topic. If the reserved values run out, the remaining
// topics share the last one.
func (f *keyFinder) stalledKey(topic string) recordKey {
	i := slices.Index(f.stalledTopics, topic)
	if i < 0 {
		i, f.stalledTopics = len(f.stalledTopics), append(f.stalledTopics, topic)
	}
	return min(firstStalled+recordKey(i), firstHash-1)
}

// SetAside stops a claimed row from counting toward maxInFlight, while the row waits for a stalled topic or a postponed
// mark. The row stays in flight, so the caller must limit the number of stalled rows with Return. SetAside does not
// block, and is safe for concurrent use.
func (w *writer) SetAside(c *Claim) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, ok := w.inFlight[c]; ok {
		w.aside[c] = struct{}{}
		async.Notify(w.roomSignal)
	}
}

// Return ends claims and sets their rows back to pending. If that write fails, the rows stay leased, as after a crash.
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

// disownAside is called after a reconnect, when the IDs of the claims that are set aside may belong to other rows. It
// removes those claims from table.claimed, which makes them *disowned*: they are still in flight, but cannot hide a row
// from a scan.
func (w *writer) disownAside() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for c := range w.aside {
		if c.table.claimed[c.id] == c {
			delete(c.table.claimed, c.id)
		}
	}
}

// asideClaims returns, for a scan, the table's claims that are set aside and the keys of the disowned ones.
//
// The scan must hold back the rows of those keys until the disowned claims have ended. Otherwise the scan could run
// while the claims are being marked, and queue only some of their rows again. The last record of a key in Kafka could
// then come from an older row.
func (w *writer) asideClaims(t *table) (claims map[rowscan.RowID]*Claim, disowned map[recordKey]bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	claims = map[rowscan.RowID]*Claim{}
	disowned = map[recordKey]bool{}
	for c := range w.aside {
		if c.table != t {
			continue
		}
		// An ID can have both a disowned claim and a newer one. The newer claim is the one that describes the row.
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

// Settled blocks until every claimed row is marked, except for the rows that are set aside. It must not overlap with
// Next.
func (w *writer) Settled(ctx context.Context) error { return w.awaitInFlight(ctx, 0) }

// Passed reports whether each table has been scanned to its end, even if rows were locked or held back.
func (p *Poller) Passed() bool {
	return !slices.ContainsFunc(p.tables, func(t *table) bool { return !t.reachedEnd && !t.failsWhileEmpty })
}

// CanFail returns an error if the row could not be marked as failed.
func (c *Claim) CanFail() error {
	if c.layout.RecordsFailure() {
		return nil
	}
	return fmt.Errorf("table %s has no failed status and no last_error column in which to record the skip; add one, "+
		"or delete or correct the rows in the table and reload", c.layout.Name)
}
