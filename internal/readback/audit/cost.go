package audit

import "context"

// backlogRows is how many new ids make a pass long enough to slow the relay down.
const backlogRows = 20_000

// yieldToBacklog lets the relay publish many rows before their tables are read, since both need the same server. The
// pass would have to wait for the relay anyway.
func (p *pass) yieldToBacklog(ctx context.Context) error {
	if p.position == nil || p.newIDs() < backlogRows {
		return nil
	}
	return p.awaitExecuted(ctx)
}

// newIDs returns how far the AUTO_INCREMENT columns have advanced since the last pass.
func (p *pass) newIDs() (n uint64) {
	for _, w := range p.walks {
		if w.serial && w.from != nil {
			after, last := w.bounds()
			n += max(last, after) - after
		}
	}
	return n
}

// comparesInserts reports whether the published rows are judged by their INSERTs, under today's rules. The pass then
// needs neither the other columns of a table nor the exact size of its rows.
func (p *pass) comparesInserts() bool {
	return p.position != nil && !p.last.Switched && len(p.returned) == 0 && len(p.retired) == 0 &&
		p.earlierRules() == nil
}
