package poll

import "maps"

// republish ends the claims of rows that were published but cannot be marked, so that the rows are polled again. All
// claims must belong to one table.
//
// Publishing only those rows again would reorder their keys. Suppose that rows 1 and 2 have the same key, and row 1 is
// updated while both are in flight. Kafka would get 1, 2 and the new 1, and consumers would end on the older event. So
// the key starts *draining*: the writer marks no further row of it, and scans queue none. Once none of its rows is in
// flight, a scan finds both rows unpublished, and Kafka gets 1, 2, the new 1, and 2.
func (w *writer) republish(claims []*Claim, reason string) {
	if len(claims) == 0 {
		return
	}
	w.opts.Logger.Warn("publishing rows again", "table", claims[0].layout.Name.String(), "rows", len(claims),
		"reason", reason)

	// The keys must be draining before Forget lets a scan see the rows.
	w.mu.Lock()
	for _, c := range claims {
		c.table.draining[c.key] = true
	}
	w.mu.Unlock()
	w.Forget(claims...)
}

// drainingKeys returns a copy of the set of the table's draining keys.
func (w *writer) drainingKeys(t *table) map[recordKey]bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(t.draining)
}

// resumeDrainedKeys ends the draining of the keys that have no row in flight. It returns the other draining keys, which
// the next scan must hold back. The polling goroutine calls it just before that scan, and so it may write t.caughtUp.
func (w *writer) resumeDrainedKeys(t *table) map[recordKey]bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(t.draining) == 0 {
		return nil
	}

	waiting := map[recordKey]bool{}
	for c := range w.inFlight {
		if c.table == t && c.key != nullKey && t.draining[c.key] {
			waiting[c.key] = true
		}
	}
	t.draining = maps.Clone(waiting)

	// A key was draining, so some rows that had been claimed must be claimed again. The table has not caught up until a
	// later scan has queued them.
	t.caughtUp = false
	return waiting
}
