package pendingrows

import "maps"

// repeat ends claims whose rows were published but cannot be marked, so that they are polled again. Their keys repeat:
// no later row of them is marked or claimed until all that are in flight have ended. The next scan then has them in
// order.
func (w *writer) repeat(claims []*Claim, reason string) {
	if len(claims) == 0 {
		return
	}
	w.o.Logger.Warn("publishing rows again", "table", claims[0].layout.Name.String(), "rows", len(claims),
		"reason", reason)
	w.mu.Lock()
	for _, c := range claims {
		c.table.repeats[c.key] = true
	}
	w.mu.Unlock()
	w.Forget(claims...)
}

// repeatingKeys returns a copy of the table's keys that repeat.
func (w *writer) repeatingKeys(t *table) map[recordKey]bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(t.repeats)
}

// endRepeats precedes a scan and its forgetMarked. It returns the keys that the scan must hold back because they still
// have rows in flight. The others stop repeating.
func (w *writer) endRepeats(t *table) map[recordKey]bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(t.repeats) == 0 {
		return nil
	}
	waiting := map[recordKey]bool{}
	for c := range w.inFlight {
		if c.table == t && c.key != nullKey && t.repeats[c.key] {
			waiting[c.key] = true
		}
	}
	t.repeats, t.caughtUp = maps.Clone(waiting), false
	return waiting
}
