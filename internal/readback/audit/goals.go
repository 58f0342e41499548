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
	maxGoals = 128
	// storedGoalBytes is roughly the room that goals have in a checkpoint.
	storedGoalBytes = 16 << 10
)

// goal is the end of the binlog and of the tables at one time. A pass can end there at any later time, so a backlog is
// audited in pieces.
type goal struct {
	At      time.Time `json:"at"`
	Through time.Time `json:"through"` // At, less the delay of a replica
	// Position was read before the ends of the tables, and Executed after them. Both are nil in poll mode.
	Position *gtid.Set         `json:"position,omitempty"`
	Executed *gtid.Set         `json:"executed,omitempty"`
	Ends     map[string]cursor `json:"tables,omitempty"`
}

// thinned returns at most n goals. It keeps the oldest, and joins the shortest stretches.
func thinned(goals []goal, n int) []goal {
	goals = slices.Clone(goals)
	for len(goals) > max(n, 2) {
		joined := func(i int) time.Duration { return goals[i+1].At.Sub(goals[i-1].At) }
		drop := 1
		for i := 2; i < len(goals)-1; i++ {
			if joined(i) < joined(drop) {
				drop = i
			}
		}
		goals = slices.Delete(goals, drop, drop+1)
	}
	return goals[:min(len(goals), n)]
}

// storable returns the goals that fit a checkpoint.
func storable(goals []goal) []goal {
	if len(goals) == 0 {
		return nil
	}
	text, _ := json.Marshal(goals[len(goals)-1]) // it holds only plain values
	return thinned(goals, storedGoalBytes/len(text))
}

// noteGoals adds a goal whenever the passes have added none for two delays, until ctx ends.
func (a *Auditor) noteGoals(ctx context.Context) {
	own := &Auditor{o: a.o, relay: a.relay, silent: true} // the keys of a belong to the passes
	for backoff.Sleep(ctx, max(a.o.Delay, watchInterval)) == nil {
		a.mu.Lock()
		p, newest := &pass{Auditor: own, last: a.state}, a.state.Through
		if n := len(a.goals); n > 0 {
			newest = a.goals[n-1].At
		}
		a.mu.Unlock()
		if !p.last.Through.IsZero() && time.Since(newest) >= 2*a.o.Delay && a.noteGoal(ctx, p) != nil {
			own.keys = nil // the passes report the error
		}
	}
}

func (a *Auditor) noteGoal(ctx context.Context, p *pass) error {
	ctx, cancel := context.WithCancel(ctx) // closes the connections
	defer cancel()
	if err := p.connect(ctx); err != nil {
		return err
	}
	a.choosing.Lock()
	defer a.choosing.Unlock()
	if err := p.chooseRows(ctx); err != nil {
		return err
	}
	p.failing.Keep(func(table binlog.TableName) bool { return p.leftOut[table] })
	if !slices.ContainsFunc(p.walks, func(w *walk) bool { return p.isNew(w.table) }) { // it would precede the cursor
		a.addGoal(p)
	}
	return nil
}

// addGoal keeps the ends that a pass has just chosen.
func (a *Auditor) addGoal(p *pass) {
	g := goal{At: p.began, Through: p.through, Position: p.position, Executed: p.executed, Ends: map[string]cursor{}}
	for _, w := range p.walks {
		g.Ends[w.table.Name.String()] = cursor{Column: w.column, Type: w.kind, After: w.last, Stamp: w.stamp}
	}
	a.update(func() { a.goals = thinned(append(a.goals, g), maxGoals) })
	a.relay.Save()
}

// chooseGoal ends the pass at an earlier goal if the audit is behind, and otherwise at the present.
func (p *pass) chooseGoal(ctx context.Context) error {
	p.choosing.Lock()
	defer p.choosing.Unlock()
	p.noteHistory() // first, or the goal would seem older than a restore that is known already
	if err := p.chooseRows(ctx); err != nil {
		return err
	}
	var goals []goal
	p.update(func() { goals = slices.Clone(p.goals) })
	goals = slices.DeleteFunc(goals, p.isOutdated)
	p.addGoal(p)
	if p.stride >= len(goals) {
		return nil
	}
	g := goals[p.stride]
	p.behind = true
	p.began = g.At
	p.through = g.Through
	p.position = g.Position
	p.executed = g.Executed
	for _, w := range p.walks {
		end := g.Ends[w.table.Name.String()]
		w.last, w.stamp = end.After, end.Stamp
	}
	return nil
}

// isOutdated reports whether a goal is of other tables or another binlog than the present ones, which p has chosen.
func (p *pass) isOutdated(g goal) bool {
	otherKey := func(w *walk) bool { return !w.continues(g.Ends[w.table.Name.String()]) }
	tablesChanged := len(g.Ends) != len(p.walks) || slices.ContainsFunc(p.walks, otherKey) || len(p.appeared) > 0
	switch {
	case tablesChanged, p.noteHistory().After(g.Through):
		return true
	case p.position == nil:
		return g.Position != nil
	case g.Position == nil, g.Executed == nil, p.last.Position == nil:
		return true
	}
	return !g.Position.ContainsSet(p.last.Position) || !p.executed.ContainsSet(g.Executed)
}

// dropGoals forgets the goals up to that of the pass. The caller holds mu.
func (p *pass) dropGoals() {
	p.goals = slices.DeleteFunc(p.goals, func(g goal) bool { return !g.At.After(p.began) })
}
