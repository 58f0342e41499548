package page

import (
	"context"
	"errors"
	"slices"
	"sync"

	"outbox-relay/examples/orders/internal/lab"
)

// pace is how far one click takes a scenario.
type pace int

const (
	oneStep pace = iota
	toTheEnd
)

var (
	errBusy       = errors.New("a step is still running")
	errInScenario = errors.New("a scenario is under way, and its checks would fail; finish or stop it first")
)

// player performs scenarios in the background, and keeps a person's own operations out of their way.
type player struct {
	ctx     context.Context // a step outlives the request that starts it
	system  *lab.System
	working sync.WaitGroup

	// turn is held by whoever changes the system: steps, a repair, or a person's operation. Without it, an order that is
	// still on its way could become part of the scenario that the next click starts.
	turn sync.Mutex

	mu        sync.Mutex // guards the fields below
	run       *lab.Run   // nil while a scenario is being prepared
	progress  progress
	interrupt context.CancelFunc // cancels the latest steps
}

func newPlayer(ctx context.Context, system *lab.System) *player {
	return &player{ctx: ctx, system: system, run: system.Latest(), interrupt: func() {}}
}

// wait blocks until the work in the background has ended.
func (p *player) wait() { p.working.Wait() }

func (p *player) current() (progress, *lab.Run) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.progress, p.run
}

// advance continues the scenario if it is paused, and otherwise starts it. It does not wait for the steps.
func (p *player) advance(scenario lab.Scenario, how pace) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.progress.Phase == running || p.progress.Phase == stopping {
		return errBusy
	}
	if p.progress.Phase != paused || p.progress.Scenario != scenario.Name {
		p.run, p.progress = nil, progress{Scenario: scenario.Name, steps: scenario.Steps}
	}
	p.progress.Phase = running

	run, steps := p.run, scenario.Steps[p.progress.Done:]
	if how == oneStep {
		steps = steps[:1]
	}
	ctx, cancel := context.WithCancel(p.ctx)
	p.interrupt = cancel
	p.working.Go(func() {
		defer cancel()
		p.turn.Lock()
		defer p.turn.Unlock()
		err := p.perform(ctx, run, steps)

		p.update(func() {
			switch {
			case ctx.Err() != nil: // stop has taken over
			case err != nil:
				p.progress.Phase, p.progress.Error = failed, err.Error()
			case p.progress.Done == len(scenario.Steps):
				p.progress.Phase = passed
			default:
				p.progress.Phase = paused
			}
		})
	})
	return nil
}

func (p *player) perform(ctx context.Context, run *lab.Run, steps []lab.Step) (err error) {
	if err := ctx.Err(); err != nil { // stop came first, and may already have repaired the system
		return err
	}
	if run == nil {
		if run, err = p.system.NewRun(ctx); err != nil {
			return err
		}
		p.update(func() { p.run = run })
	}
	for _, step := range steps {
		if err := run.Do(ctx, step); err != nil {
			return err
		}
		p.update(func() { p.progress.Done++ })
	}
	return nil
}

// stop interrupts the scenario, and repairs the system in the background. It does nothing if the scenario is over.
func (p *player) stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.progress.over() || p.progress.Phase == stopping {
		return
	}
	p.progress.Phase, p.progress.Error = stopping, ""
	p.interrupt()

	p.working.Go(func() {
		p.turn.Lock()
		defer p.turn.Unlock()
		err := p.system.Repair(p.ctx)

		p.update(func() {
			p.run, p.progress.Phase = p.system.Latest(), stopped
			if err != nil {
				p.progress.Phase, p.progress.Error = failed, err.Error()
			}
		})
	})
}

// intervene performs a person's operation, unless a scenario is under way that would not survive it.
func (p *player) intervene(operation lab.Operation, do func() error) error {
	allowed := func() bool {
		now, _ := p.current()
		return slices.Contains(now.allowed(), operation)
	}
	if !allowed() { // refuses at once, instead of waiting for the turn of a long step
		return errInScenario
	}

	p.turn.Lock()
	defer p.turn.Unlock()
	if !allowed() {
		return errInScenario
	}
	return do()
}

func (p *player) update(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change()
}
