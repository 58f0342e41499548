package audit

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/support/backoff"
)

// After an outage, the audit may have hours of rows to check. A single pass over all of them would be long, and each
// retry after a failure would be longer still. So the audit regularly records a target: the ends of the binlog and of
// the tables at one moment. A pass that is "catching up" ends at a recorded target instead of the present.
//
// For example, Kafka is unreachable from 10:00 to 10:30, and a target is recorded about every two minutes. The first
// pass afterwards ends at the oldest target. Each success doubles the step, so the following passes cover 2, 4 and 8
// targets, until a pass reaches the present. Auditor.runPasses runs addTargetsPeriodically, and each pass calls
// chooseTarget.

const (
	// maxTargets is the most targets that are kept in memory.
	maxTargets = 128
	// storedTargetBytes is roughly how much room the targets may take in a checkpoint.
	storedTargetBytes = 16 << 10
)

// passTarget records the ends of the binlog and of the tables at one moment. A checkpoint stores the targets under the
// key "goals".
type passTarget struct {
	// At is when the ends were read. Through is the time up to which rows are audited once a pass has ended here. It can
	// be before At, for example by the lag of a replica.
	At      time.Time `json:"at"`
	Through time.Time `json:"through"`
	// Position is the server's GTID set before the ends of the tables were read, and Executed is the set afterwards. A
	// pass reads the binlog through Position, and waits until the relay has published Executed. Both are nil in poll mode.
	Position *gtid.Set `json:"position,omitempty"`
	Executed *gtid.Set `json:"executed,omitempty"`
	// TableEnds has the greatest id or time of each table that the audit reads directly, by table name.
	TableEnds map[string]cursor `json:"tables,omitempty"`
}

// thinTargets returns at most n of the targets. It repeatedly drops the target whose two neighbors are closest in time,
// so that the remaining targets stay evenly spread. The oldest and the newest are kept, or only the oldest if n is 1.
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

// storableTargets thins the targets out until they fit into a checkpoint. It assumes that all are as large as the
// newest.
func storableTargets(targets []passTarget) []passTarget {
	if len(targets) == 0 {
		return nil
	}
	text, _ := json.Marshal(targets[len(targets)-1]) // cannot fail for plain values
	return thinTargets(targets, storedTargetBytes/len(text))
}

// addTargetsPeriodically adds a target whenever none has been added for twice audit.delay, which happens while passes
// fail or wait. It runs beside the passes until ctx ends.
func (a *Auditor) addTargetsPeriodically(ctx context.Context) {
	// The goroutine of the passes uses a.walkKeys without a lock, so this goroutine needs an Auditor of its own.
	background := &Auditor{opts: a.opts, relay: a.relay, omitsTableWarnings: true}

	for backoff.Sleep(ctx, max(a.opts.Delay, watchInterval)) == nil {
		a.mu.Lock()
		p, newest := &pass{Auditor: background, previous: a.state}, a.state.Through
		if n := len(a.targets); n > 0 {
			newest = a.targets[n-1].At
		}
		a.mu.Unlock()

		// While Through is zero, the audit has no starting point yet, and a target would be of no use. Otherwise add a target
		// if the newest one is old enough.
		if !p.previous.Through.IsZero() && time.Since(newest) >= 2*a.opts.Delay && a.addCurrentTarget(ctx, p) != nil {
			background.walkKeys = nil // look the columns up again next time; reporting errors is left to the passes
		}
	}
}

// addCurrentTarget adds a target for the present. It uses p only to read the ends, and audits no rows.
func (a *Auditor) addCurrentTarget(ctx context.Context, p *pass) error {
	ctx, cancel := context.WithCancel(ctx) // cancel closes the connections
	defer cancel()
	if err := p.connect(ctx); err != nil {
		return err
	}

	a.targetMu.Lock()
	defer a.targetMu.Unlock()
	if err := p.findCurrentEnds(ctx); err != nil {
		return err
	}
	// Forget the errors of the tables that could be read this time.
	p.failingTables.Keep(func(table catalog.TableName) bool { return p.excludedTables[table] })

	// A table that has just got its first rule has no cursor yet. The next pass starts it at the end that it has then, so
	// a target from now would lie before the table's starting point.
	if !slices.ContainsFunc(p.walks, func(w *tableWalk) bool { return p.isNewTable(w.table) }) {
		a.addTarget(p)
	}
	return nil
}

// addTarget adds the ends that p has just read as a target. The relay's next regular checkpoint stores the target. A
// save of its own would only add to the binlog, because a target that is lost in a crash just makes one pass longer.
func (a *Auditor) addTarget(p *pass) {
	target := passTarget{At: p.began, Through: p.through, Position: p.position, Executed: p.executed,
		TableEnds: map[string]cursor{}}
	for _, w := range p.walks {
		target.TableEnds[w.table.Name.String()] = cursor{Column: w.column, Type: w.columnType,
			After: w.last, CreatedAt: w.createdAt}
	}

	a.withLock(func() { a.targets = thinTargets(append(a.targets, target), maxTargets) })
}

// chooseTarget decides where the pass ends. It always adds a target for the present, which a retry can reuse. The pass
// ends there, unless there are more than p.targetsToSkip usable earlier targets. In that case it ends at the target
// with that index. targetsToSkip is 0 after a failed pass, and grows to 1, 3, 7 and so on with each success.
//
// targetMu is held from reading the ends to adding the target, so that a later target never ends earlier.
func (p *pass) chooseTarget(ctx context.Context) error {
	p.targetMu.Lock()
	defer p.targetMu.Unlock()

	// Record any known reset of the binlog first. Its time is capped at the moment when it is recorded, so recording it
	// later would make the new target seem older than the reset.
	p.lastBinlogReplacement()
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

	// The audit is behind. Replace the current ends with those of the earlier target.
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

// isTargetOutdated reports whether a pass can no longer end at a target. That is the case if the tables, the
// source.mode or the binlog have changed since the target was recorded, or if the audit is already past the target. p
// must have the current ends.
func (p *pass) isTargetOutdated(target passTarget) bool {
	// The target must have an end for exactly the tables that are walked now, for the same columns. It is also useless if
	// a table is new or reuses ids (readFromStart).
	otherKey := func(w *tableWalk) bool { return !w.canResumeFrom(target.TableEnds[w.table.Name.String()]) }
	tablesChanged := len(target.TableEnds) != len(p.walks) || slices.ContainsFunc(p.walks, otherKey) ||
		len(p.readFromStart) > 0

	switch {
	case tablesChanged, p.lastBinlogReplacement().After(target.Through):
		return true
	// In poll mode, only a target from binlog mode is outdated.
	case p.position == nil:
		return target.Position != nil
	// In binlog mode, the target or the stored progress is from poll mode.
	case target.Position == nil, target.Executed == nil, p.previous.Position == nil:
		return true
	}
	// The target must include everything that was already audited, and the server must still have all its transactions.
	return !target.Position.ContainsSet(p.previous.Position) || !p.executed.ContainsSet(target.Executed)
}

// dropReachedTargets removes the target of this pass and all earlier targets. The caller holds mu.
func (p *pass) dropReachedTargets() {
	p.targets = slices.DeleteFunc(p.targets, func(target passTarget) bool { return !target.At.After(p.began) })
}
