package lab

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"outbox-relay/examples/orders/internal/shop"
	"outbox-relay/internal/support/backoff"
)

// patience is how long a wait may go without progress.
const patience = 3 * time.Minute

// Run is one execution of a scenario. It sees only the rows and records that were written since it began.
type Run struct {
	*System
	lastIDs      map[string]int64 // by table
	firstOffsets offsets
	firstStock   map[string]int64
	began        string // by MySQL's clock, in UTC
	key          string // the Idempotency-Key of the scenario's order
	index        recordIndex
	transcript   atomic.Value // a string with the commands that steps have run for an operator, and their output

	// Only steps use these, so Trace can run beside a step.
	firstMetrics map[shop.Role]map[string]float64
	scans        int // written so far
}

// transcribe appends to the transcript. Only steps may call it, and they run one at a time.
func (r *Run) transcribe(text string) { r.transcript.Store(r.transcribed() + text) }

func (r *Run) transcribed() string {
	text, _ := r.transcript.Load().(string)
	return text
}

// action does or checks one thing.
type action func(context.Context, *Run) error

// Step is what one click on the page performs.
type Step struct {
	Text string `json:"text"`
	// Allows is what a person may do to the scenario's order just before this step. The scenario would not survive any
	// other operation, because its checks expect a certain outcome.
	Allows Operation `json:"-"`
	do     action
}

func step(text string, actions ...action) Step { return Step{Text: text, do: all(actions...)} }

func (s Step) allowing(operation Operation) Step {
	s.Allows = operation
	return s
}

func all(actions ...action) action {
	return func(ctx context.Context, r *Run) error {
		for _, act := range actions {
			if err := act(ctx, r); err != nil {
				return err
			}
		}
		return nil
	}
}

// eventually repeats checks until they all pass. An error that changes, such as a falling count, is progress.
func eventually(checks ...action) action {
	return func(ctx context.Context, r *Run) error {
		ctx, cancel := context.WithTimeout(ctx, 10*patience)
		defer cancel()
		began := time.Now()
		last, since := "", began
		for {
			err := all(checks...)(ctx, r)
			if err == nil {
				return nil
			}
			if err.Error() != last {
				last, since = err.Error(), time.Now()
			}
			pause := min(20*time.Millisecond+time.Since(began)/20, 400*time.Millisecond) // adds 5% to a wait
			if time.Since(since) > patience || backoff.Sleep(ctx, pause) != nil {
				return fmt.Errorf("gave up waiting: %w", err)
			}
		}
	}
}

// Do performs steps, and stops at the first whose checks fail.
func (r *Run) Do(ctx context.Context, steps ...Step) error {
	for _, s := range steps {
		if err := s.do(ctx, r); err != nil {
			return fmt.Errorf("%w, in the step %q", err, s.Text)
		}
	}
	return nil
}

// Latest returns the run that began last. Before the first scenario, that run began when the system started. Latest
// must not be called at the same time as NewRun.
func (s *System) Latest() *Run { return s.latest }

// Repair removes the faults that the latest run has left, so that new orders can succeed. It does not wait for the
// run's remaining work.
func (s *System) Repair(ctx context.Context) error {
	if err := s.heal(ctx); err != nil || s.latest == nil {
		return err
	}
	return all(rollBackPrepared, endLeases, discardPoison)(ctx, s.latest)
}

// NewRun repairs what the latest run has left broken, lets its work finish, and notes where tables and topics end.
func (s *System) NewRun(ctx context.Context) (*Run, error) {
	if err := s.Repair(ctx); err != nil {
		return nil, err
	}
	if s.latest != nil {
		finish := all(drained, redrive, settled, deleteFailedCommands, allPolled)
		if err := finish(ctx, s.latest); err != nil {
			return nil, fmt.Errorf("finishing the previous scenario: %w", err)
		}
	}
	r := &Run{
		System: s, key: rand.Text(), lastIDs: map[string]int64{}, firstMetrics: map[shop.Role]map[string]float64{},
	}
	if err := eventually(markOffsets, markTables, markMetrics)(ctx, r); err != nil {
		return nil, err
	}
	s.latest = r
	// The dead letters that remain, such as a phantom's, can never succeed.
	return r, s.mysql.Exec(ctx, strings.Split(perService("DELETE FROM shop_$service.inbox_dead_letters", ";"), ";")...)
}

var (
	// drained waits until every event is processed or a dead letter. The offsets are checked twice: a record may have
	// no outbox row, and an outbox row may not have been published at the first check.
	drained = eventually(offsetsCommitted, eventsHandled, offsetsCommitted)
	// allPolled keeps the claims of one run out of the next.
	allPolled = eventually(rows(0, polledOutbox+" WHERE status <> 'PUBLISHED'"))
	// settled waits until nothing more will happen.
	settled = eventually(rows(0, "order_queue WHERE status = 'QUEUED'"), drained,
		rows(0, "saga_instances WHERE deadline IS NOT NULL"), drained)
)
