package fix

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/status"
)

// slowBroker is a world in which the relay takes some time to pass a skipped row, and comparisons time out.
type slowBroker struct {
	*world

	passes    time.Time
	publishes bool // the row has become publishable
}

func (s *slowBroker) Status() (*status.Status, error) {
	st, err := s.world.Status()
	st.CaughtUp = time.Now().After(s.passes)
	return st, err
}

func (s *slowBroker) Checkpoint(ctx context.Context) (*checkpoint.Checkpoint, error) {
	if time.Now().Before(s.passes) {
		return &checkpoint.Checkpoint{Skips: []checkpoint.Skip{{Position: "g#1"}}}, nil
	}
	if s.publishes {
		s.stored.Skipped = nil
	}
	return s.world.Checkpoint(ctx)
}

func (*slowBroker) Compare(context.Context, verify.Request) (Comparison, error) {
	return nil, errors.New("the broker timed out")
}

func TestASlowBrokerCausesNoFalseOutcome(t *testing.T) {
	for name, c := range map[string]struct {
		giveUp, publishes bool
		delay             time.Duration
		says              string
	}{
		"a row that is listed late":  {giveUp: true, delay: 20 * time.Second, says: "is resolved"},
		"a row that is never listed": {giveUp: true, publishes: true, delay: 20 * time.Second, says: "is resolved"},
		"a row that is not passed":   {giveUp: true, delay: time.Hour, says: "may still be listed as skipped"},
		"a failed comparison":        {says: "the broker timed out"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &slowBroker{&world{halts: []halt{poisonAt("1")}}, time.Now().Add(c.delay), c.publishes}
				st, _ := s.Status()
				q := Request{ID: st.Problems[0].ID, GiveUp: c.giveUp}
				job := Job{Request: q, Config: &s.config, Relay: s, Source: s, Operator: s, CompleteCommand: strings.Clone}

				got, err := job.Run(t.Context())
				if err != nil || !strings.Contains(s.said.String(), c.says) {
					t.Errorf("want %q; error: %v; it said:\n%s", c.says, err, &s.said)
				}
				if !got.Remains && len(s.stored.Skipped) > 0 {
					t.Error("the problem is closed, but its row is listed")
				}
			})
		})
	}
}

// slowCorrection is a slowBroker whose comparisons succeed. Meanwhile the row's partition counts as stalled.
type slowCorrection struct{ *slowBroker }

func (s slowCorrection) Compare(ctx context.Context, q verify.Request) (Comparison, error) {
	return s.world.Compare(ctx, q)
}

func TestACorrectedRowIsNotListedAfterASlowSkip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{halts: []halt{poisonAt("1")}, rows: []verify.Finding{row("1", verify.Missing)}}
		st, _ := w.Status()
		w.warnings = []problem.Problem{{Code: problem.TopicStalled, Blocks: true}}
		s := slowCorrection{&slowBroker{w, time.Now().Add(20 * time.Second), false}}
		q := Request{ID: st.Problems[0].ID}
		job := Job{Request: q, Config: &s.config, Relay: s, Source: s, Operator: s, CompleteCommand: strings.Clone}

		if got, err := job.Run(t.Context()); err != nil || got.Remains || len(s.stored.Skipped) > 0 {
			t.Errorf("%+v, %v; skipped: %v; it said:\n%s", got, err, s.stored.Skipped, &s.said)
		}
	})
}
