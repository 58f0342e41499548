package pendingrows

import "maps"

// republish ends claims whose rows were published but cannot be marked, so that they are polled again. Their keys repeat:
// no later row of them is marked or claimed until all that are in flight have ended. The next scan then has them in
// order.
func (w *writer) republish(claims []*Claim, reason string) {
	if len(claims) == 0 {
		return
	}
	w.opts.Logger.Warn("publishing rows again", "table", claims[0].layout.Name.String(), "rows", len(claims),
		"reason", reason)
	w.mu.Lock()
	for _, c := range claims {
		c.table.draining[c.key] = true
	}
	w.mu.Unlock()
	w.Forget(claims...)
}

// drainingKeys returns a copy of the table's keys that repeat.
func (w *writer) drainingKeys(t *table) map[recordKey]bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(t.draining)
}

// resumeDrainedKeys precedes a scan and its dropForgottenClaims. It returns the keys that the scan must hold back because they still
// have rows in flight. The others stop repeating.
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
	t.draining, t.caughtUp = maps.Clone(waiting), false
	return waiting
}
