package audit

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/support/backoff"
)

const (
	maxTargets = 128
	// storedTargetBytes is roughly the room that goals have in a checkpoint.
	storedTargetBytes = 16 << 10
)

// passTarget is the end of the binlog and of the tables at one time. A pass can end there at any later time, so a backlog is
// audited in pieces.
type passTarget struct {
	At      time.Time `json:"at"`
	Through time.Time `json:"through"` // At, less the delay of a replica
	// Position was read before the ends of the tables, and Executed after them. Both are nil in poll mode.
	Position  *gtid.Set         `json:"position,omitempty"`
	Executed  *gtid.Set         `json:"executed,omitempty"`
	TableEnds map[string]cursor `json:"tables,omitempty"`
}

// thinTargets returns at most n goals. It keeps the oldest, and joins the shortest stretches.
func thinTargets(targets []passTarget, n int) []passTarget {
	targets = slices.Clone(targets)
	for len(targets) > max(n, 2) {
		mergedDuration := func(i int) time.Duration { return targets[i+1].At.Sub(targets[i-1].At) }
		drop := 1
		for i := 2; i < len(targets)-1; i++ {
			if mergedDuration(i) < mergedDuration(drop) {
				drop = i
			}
		}
		targets = slices.Delete(targets, drop, drop+1)
	}
	return targets[:min(len(targets), n)]
}

// storableTargets returns the goals that fit a checkpoint.
func storableTargets(targets []passTarget) []passTarget {
	if len(targets) == 0 {
		return nil
	}
	text, _ := json.Marshal(targets[len(targets)-1]) // it holds only plain values
	return thinTargets(targets, storedTargetBytes/len(text))
}

// addTargetsPeriodically adds a goal whenever the passes have added none for two delays, until ctx ends.
func (a *Auditor) addTargetsPeriodically(ctx context.Context) {
	background := &Auditor{opts: a.opts, relay: a.relay, omitsTableWarnings: true} // the keys of a belong to the passes
	for backoff.Sleep(ctx, max(a.opts.Delay, watchInterval)) == nil {
		a.mu.Lock()
		p, newest := &pass{Auditor: background, previous: a.state}, a.state.Through
		if n := len(a.targets); n > 0 {
			newest = a.targets[n-1].At
		}
		a.mu.Unlock()
		if !p.previous.Through.IsZero() && time.Since(newest) >= 2*a.opts.Delay && a.addCurrentTarget(ctx, p) != nil {
			background.walkKeys = nil // the passes report the error
		}
	}
}

func (a *Auditor) addCurrentTarget(ctx context.Context, p *pass) error {
	ctx, cancel := context.WithCancel(ctx) // closes the connections
	defer cancel()
	if err := p.connect(ctx); err != nil {
		return err
	}
	a.targetMu.Lock()
	defer a.targetMu.Unlock()
	if err := p.findCurrentEnds(ctx); err != nil {
		return err
	}
	p.failingTables.Keep(func(table binlog.TableName) bool { return p.excludedTables[table] })
	if !slices.ContainsFunc(p.walks, func(w *tableWalk) bool { return p.isNewTable(w.table) }) { // it would precede the cursor
		a.addTarget(p)
	}
	return nil
}

// addTarget keeps the ends that a pass has just chosen.
func (a *Auditor) addTarget(p *pass) {
	target := passTarget{At: p.began, Through: p.through, Position: p.position, Executed: p.executed, TableEnds: map[string]cursor{}}
	for _, w := range p.walks {
		target.TableEnds[w.table.Name.String()] = cursor{Column: w.column, Type: w.columnType, After: w.last, CreatedAt: w.createdAt}
	}
	a.withLock(func() { a.targets = thinTargets(append(a.targets, target), maxTargets) })
	a.relay.Save()
}

// chooseTarget ends the pass at an earlier goal if the audit is behind, and otherwise at the present.
func (p *pass) chooseTarget(ctx context.Context) error {
	p.targetMu.Lock()
	defer p.targetMu.Unlock()
	p.lastBinlogReplacement() // first, or the goal would seem older than a restore that is known already
	if err := p.findCurrentEnds(ctx); err != nil {
		return err
	}
	var targets []passTarget
	p.withLock(func() { targets = slices.Clone(p.targets) })
	targets = slices.DeleteFunc(targets, p.isTargetOutdated)
	p.addTarget(p)
	if p.targetsToSkip >= len(targets) {
		return nil
	}
	target := targets[p.targetsToSkip]
	p.isCatchingUp = true
	p.began = target.At
	p.through = target.Through
	p.position = target.Position
	p.executed = target.Executed
	for _, w := range p.walks {
		end := target.TableEnds[w.table.Name.String()]
		w.last, w.createdAt = end.After, end.CreatedAt
	}
	return nil
}

// isTargetOutdated reports whether a goal is of other tables or another binlog than the present ones, which p has chosen.
func (p *pass) isTargetOutdated(target passTarget) bool {
	otherKey := func(w *tableWalk) bool { return !w.canResumeFrom(target.TableEnds[w.table.Name.String()]) }
	tablesChanged := len(target.TableEnds) != len(p.walks) || slices.ContainsFunc(p.walks, otherKey) || len(p.readFromStart) > 0
	switch {
	case tablesChanged, p.lastBinlogReplacement().After(target.Through):
		return true
	case p.position == nil:
		return target.Position != nil
	case target.Position == nil, target.Executed == nil, p.previous.Position == nil:
		return true
	}
	return !target.Position.ContainsSet(p.previous.Position) || !p.executed.ContainsSet(target.Executed)
}

// dropReachedTargets forgets the goals up to that of the pass. The caller holds mu.
func (p *pass) dropReachedTargets() {
	p.targets = slices.DeleteFunc(p.targets, func(target passTarget) bool { return !target.At.After(p.began) })
}
