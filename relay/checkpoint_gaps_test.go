package relay_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/table/gaps"
	"outbox-relay/internal/testkit/sandbox"
)

// examiner returns the answer that a test has set.
type examiner struct {
	elsewhere []string

	mu       sync.Mutex
	evidence gaps.Evidence
	err      error
}

func (e *examiner) answer(evidence gaps.Evidence, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.evidence, e.err = evidence, err
}

func (e *examiner) Examine(context.Context, checkpoint.Gap) (gaps.Evidence, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.evidence, e.err
}

func (e *examiner) Elsewhere() []string                             { return e.elsewhere }
func (*examiner) Narrowed(*checkpoint.Checkpoint) []string          { return nil }
func (*examiner) Offered(context.Context) ([]checkpoint.Gap, error) { return nil, nil }

func (*examiner) Inherit(context.Context, *checkpoint.Checkpoint, []checkpoint.Gap) error { return nil }

// removesRuleDuringStall starts a relay whose checkpoint has a stall and the table app.removed, which has no rule.
func (g *rig) removesRuleDuringStall() *examiner {
	e := &examiner{evidence: gaps.Evidence{Undecided: true}}
	g.options.Target.Gaps = e
	g.place.stored = &checkpoint.Checkpoint{
		Name: "orders", GTIDSet: set(g.t, uuid+":1-10"), Tables: []string{"app.outbox_events", "app.removed"},
		Time: time.Now(), Stalled: &checkpoint.Stalled{Through: set(g.t, uuid+":1-20")},
	}
	g.start()
	return e
}

func (g *rig) wantGaps(open int, checking bool) {
	g.t.Helper()
	stored, st := g.place.checkpoint().Gaps, g.relay.Status()
	if len(stored) != open || slices.Contains(st.Checking, problem.PossibleLoss) != checking {
		g.t.Errorf("the gaps are %+v, and the status is checking %v; want %d and %t", stored, st.Checking, open, checking)
	}
}

func TestAGapLastsUntilItHasAResult(t *testing.T) {
	var missing gaps.Evidence
	missing.Add("app.removed", time.Unix(1, 0))

	for name, c := range map[string]struct {
		evidence gaps.Evidence
		err      error
		losses   []loss.Reason
	}{
		"no row is missing":             {},
		"a row is missing":              {evidence: missing, losses: []loss.Reason{loss.UnwatchedTable}},
		"the examination keeps failing": {err: errors.New("timeout"), losses: []loss.Reason{loss.UnwatchedTable}},
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(t *testing.T, g *rig) {
				t.Helper()
				e := g.removesRuleDuringStall()
				g.wantGaps(1, true)
				after(time.Hour)
				g.wantGaps(1, false)
				g.mustStop()
				g.start()
				g.wantGaps(1, true)
				after(time.Hour)

				e.answer(c.evidence, c.err)
				if after(5 * time.Minute); c.err != nil {
					g.wantGaps(1, false)
					g.wantLosses()
					after(7 * time.Minute)
				}
				g.wantGaps(0, false)
				g.wantLosses(c.losses...)
				// A table with a possible loss is no longer watched for INSERTs, so that a dismissal lasts.
				if retired := g.place.checkpoint().Retired; len(retired) != 1-len(c.losses) {
					t.Errorf("the retired tables are %v", retired)
				}
				g.mustStop()
			})
		})
	}
}

func TestOnlyALastingObstacleIsAPossibleLoss(t *testing.T) {
	for lasts, losses := range map[time.Duration][]loss.Reason{5 * time.Second: nil, time.Minute: {loss.UnwatchedTable}} {
		t.Run(lasts.String(), func(t *testing.T) {
			scenario(t, func(t *testing.T, g *rig) {
				t.Helper()
				e := g.removesRuleDuringStall()
				e.answer(gaps.Evidence{Obstacle: "purged"}, nil)
				after(lasts)
				e.answer(gaps.Evidence{}, nil)
				after(time.Minute)
				g.wantGaps(0, false)
				g.wantLosses(losses...)
				g.mustStop()
			})
		})
	}
}

func TestAPausedRelayExaminesNothingAndStoresWhenItStopped(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		t.Helper()
		e := g.removesRuleDuringStall()
		_, err := g.relay.Pause(t.Context())
		sandbox.Require(t, err)
		e.answer(gaps.Evidence{}, nil)
		after(20 * time.Minute)
		g.wantGaps(1, true)

		g.mustStop()
		if saved := g.place.checkpoint().Time; time.Since(saved) > time.Minute {
			t.Errorf("the last checkpoint is %s old", time.Since(saved))
		}
	})
}

func TestARunThatExitsExaminesItsGaps(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		t.Helper()
		g.options.UntilCaughtUp = true
		g.removesRuleDuringStall().answer(gaps.Evidence{Obstacle: "denied"}, nil)
		g.source.foreign(t, 11, true)
		sandbox.Require(t, <-g.done)
		if c := g.place.checkpoint(); len(c.Gaps) > 0 || len(c.Losses) != 1 {
			t.Errorf("the checkpoint has the gaps %+v and the losses %+v", c.Gaps, c.Losses)
		}
	})
}
