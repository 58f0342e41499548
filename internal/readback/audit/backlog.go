package audit

import (
	"context"
	"time"
)

// The audit reads every new row from the same MySQL server as the relay, so a large pass can slow publishing down. This
// file has three ways in which a pass reduces that load: it works in short slices while it is on schedule, it lets the
// relay publish a backlog first, and it selects fewer columns when it can take the rows' values from the binlog.

// largeBacklogRows is the number of new ids from which reading the tables would slow the relay down.
const largeBacklogRows = 20_000

// paceReading paces the reading of the tables and the binlog during the first half of audit.delay. That costs no time,
// because the pass has to wait for the end of the delay anyway. A pass that is catching up began long ago, so it is not
// paced.
func (p *pass) paceReading() { p.pacer.Until(p.began.Add(p.opts.Delay / 2)) }

// paceComparison paces the comparison with Kafka, unless the pass is catching up. Every pause there postpones the
// result, so the pacing ends after a quarter of audit.delay.
func (p *pass) paceComparison() {
	if !p.isCatchingUp {
		p.pacer.Until(time.Now().Add(p.opts.Delay / 4))
	}
}

// awaitLargeBacklog waits, before the tables are read, until the relay has published the rows of a large pass. The pass
// would have to wait for the relay afterwards anyway. In poll mode, where p.position is nil, it does not wait.
func (p *pass) awaitLargeBacklog(ctx context.Context) error {
	if p.position == nil || p.countNewIDs() < largeBacklogRows {
		return nil
	}
	return p.awaitRelayAtTarget(ctx)
}

// countNewIDs estimates the number of new rows, from how far the tables' AUTO_INCREMENT columns have advanced since the
// last pass.
func (p *pass) countNewIDs() (n uint64) {
	for _, w := range p.walks {
		if w.isAutoIncrement && w.from != nil {
			after, last := w.idBounds()
			n += max(last, after) - after
		}
	}
	return n
}

// comparesInserts reports whether each published row is compared in the version of its INSERT in the binlog, under the
// current rules. The pass then needs neither all columns of a table nor the exact size of its rows.
//
// That requires binlog mode (p.position is set), and no switch-mode since the last pass, because the pass does not read
// the INSERTs from before the switch. For the same reason, it must not resume a table that earlier passes could not
// read. Finally, no rule may have been removed, and the rule history must have nothing that affects the rows, such as a
// change of rules.
func (p *pass) comparesInserts() bool {
	return p.position != nil && !p.previous.ModeSwitched && len(p.resumedTables) == 0 && len(p.removedRules) == 0 &&
		p.relevantRuleHistory() == nil
}
