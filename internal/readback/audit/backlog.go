package audit

import "context"

// largeBacklogRows is how many new ids make a pass long enough to slow the relay down.
const largeBacklogRows = 20_000

// awaitLargeBacklog lets the relay publish many rows before their tables are read, since both need the same server. The
// pass would have to wait for the relay anyway.
func (p *pass) awaitLargeBacklog(ctx context.Context) error {
	if p.position == nil || p.countNewIDs() < largeBacklogRows {
		return nil
	}
	return p.awaitRelayAtTarget(ctx)
}

// countNewIDs returns how far the AUTO_INCREMENT columns have advanced since the last pass.
func (p *pass) countNewIDs() (n uint64) {
	for _, w := range p.walks {
		if w.isAutoIncrement && w.from != nil {
			after, last := w.idBounds()
			n += max(last, after) - after
		}
	}
	return n
}

// comparesInserts reports whether the published rows are judged by their INSERTs, under today's rules. The pass then
// needs neither the other columns of a table nor the exact size of its rows.
func (p *pass) comparesInserts() bool {
	return p.position != nil && !p.previous.ModeSwitched && len(p.resumedTables) == 0 && len(p.removedRules) == 0 &&
		p.relevantRuleHistory() == nil
}
