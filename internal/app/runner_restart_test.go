package app

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/relay"
)

// script is what the relays of a runner do, one after the other; the last one stays.
type script struct {
	name   string
	fails  []error // of Run, each a minute after its start; nil for one that stays until it is stopped
	opened int
	failOn int // the opening that fails, counted from 1
	ended  time.Time
}

var errScripted = errors.New("the disk is full")

// runner returns a runner whose relays follow the script.
func (s *script) runner(exit bool) *Runner {
	r := bareRunner()
	r.exitOnFailure = exit
	r.open = func() error {
		s.opened++
		if s.opened == s.failOn {
			return errScripted
		}
		r.metrics.MustRegister(prometheus.NewGauge(prometheus.GaugeOpts{Name: "ready", Help: "Of the test."}))
		r.relay = &scriptedRelay{script: s}
		return nil
	}
	return r
}

// bareRunner returns a runner that has neither a configuration nor a relay.
func bareRunner() *Runner {
	return &Runner{
		log: slog.New(slog.DiscardHandler), reloading: new(atomic.Bool),
		reloadError: new(atomic.Pointer[problem.Problem]),
	}
}

type scriptedRelay struct {
	engine // for the requests that no test sends

	*script
}

func (r *scriptedRelay) Run(ctx context.Context) error {
	defer func() { r.ended = time.Now() }()
	var fail error
	if len(r.fails) > 0 {
		fail, r.fails = r.fails[0], r.fails[1:]
	}
	if fail == nil {
		<-ctx.Done()
		time.Sleep(3 * time.Second) // drains
		return nil
	}
	select {
	case <-ctx.Done():
		return nil
	case <-time.After(time.Minute):
		return fail
	}
}

func (r *scriptedRelay) Status() status.Status {
	return status.Status{Name: r.name, Role: status.RoleActive, Ready: true}
}
func (r *scriptedRelay) Pause(context.Context) (string, error)  { return "paused", nil }
func (r *scriptedRelay) Resume(context.Context) (string, error) { return "goes on", nil }

// pause sends a request as the HTTP server does.
func pause(ctx context.Context, r *Runner) (string, error) {
	controls, err := r.Controls()
	if err != nil {
		return "", err
	}
	return controls.Pause(ctx)
}

// runScripts starts a runner for each script, and returns what ends them.
func runScripts(
	t *testing.T, exit bool, scripts ...*script,
) (runners []*Runner, stop func() (time.Duration, error), ended chan error) {
	t.Helper()
	for _, s := range scripts {
		reg := prometheus.WrapRegistererWith(prometheus.Labels{"source": s.name}, prometheus.NewRegistry())
		r := s.runner(exit)
		if err := r.Open(reg); err != nil {
			t.Fatal(err)
		}
		runners = append(runners, r)
	}
	ctx, cancel := context.WithCancel(context.Background())
	t.Cleanup(cancel)
	ended = make(chan error, 1)
	go func() { ended <- RunAll(ctx, runners) }() // ends with cancel
	return runners, func() (time.Duration, error) {
		begin := time.Now()
		cancel()
		err := <-ended
		return time.Since(begin), err
	}, ended
}

func TestOneThatFailsIsMadeAnewAndTheOthersGoOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bad, good := &script{name: "a", fails: []error{errScripted, errScripted, nil}, failOn: 2}, &script{name: "b"}
		runners, stop, _ := runScripts(t, false, bad, good)
		time.Sleep(time.Minute + 100*time.Millisecond)
		s := runners[0].Status()
		if s.Ready || s.Cause != status.CauseFailed ||
			s.Reason != "restarting after an error: the disk is full" || s.Name != "a" {
			t.Errorf("after a failure: %+v", s)
		}
		if _, err := pause(t.Context(), runners[0]); err == nil {
			t.Error("a runner without a relay is paused")
		}
		if !runners[1].Status().Ready {
			t.Error("the other one is not ready")
		}
		time.Sleep(2 * time.Minute)
		if s := runners[0].Status(); !s.Ready || bad.opened != 4 {
			t.Errorf("after %d openings: %+v", bad.opened, s)
		}
		if text, err := pause(t.Context(), runners[0]); err != nil || text != "paused" {
			t.Errorf("%q, %v", text, err)
		}
		if good.opened != 1 || !good.ended.IsZero() {
			t.Error("the other one was disturbed")
		}
		if took, err := stop(); err != nil || took > 3*time.Second {
			t.Errorf("stopping took %v: %v", took, err)
		}
	})
}

func TestOneThatMayNotBeMadeAnewEndsAll(t *testing.T) {
	for name, c := range map[string]struct {
		exit bool
		err  error
	}{
		"on_halt: exit":         {true, &relay.HaltError{Source: errScripted}},
		"another one is active": {false, relay.ErrActive},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				bad, good := &script{name: "a", fails: []error{c.err}}, &script{name: "b"}
				_, _, ended := runScripts(t, c.exit, bad, good)
				begin := time.Now()
				if err := <-ended; !errors.Is(err, c.err) {
					t.Errorf("got %v", err)
				}
				if took := time.Since(begin); took != time.Minute+3*time.Second || good.ended.IsZero() {
					t.Errorf("it ended after %v; the other one had ended %t", took, !good.ended.IsZero())
				}
			})
		})
	}
}

func TestAFailureOfTheFirstOpeningIsTold(t *testing.T) {
	s := &script{name: "a", failOn: 1}
	if err := s.runner(false).Open(prometheus.NewRegistry()); !errors.Is(err, errScripted) {
		t.Errorf("got %v", err)
	}
}

func TestAPendingRestartRefusesRequestsAndIsHiddenFromTheReloader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		runners, stop, _ := runScripts(t, false, &script{name: "a", fails: []error{errScripted}})
		time.Sleep(time.Minute + 100*time.Millisecond)

		const refusal = "try again later: this source is restarting after an error: the disk is full"
		if _, err := runners[0].Controls(); err == nil || err.Error() != refusal {
			t.Errorf("Controls returned %v, want %q", err, refusal)
		}
		if _, err := runners[0].Dismiss(t.Context(), "9f2c41d7"); err == nil || err.Error() != refusal {
			t.Errorf("Dismiss returned %v, want %q", err, refusal)
		}
		if s := runners[0].relayStatus(); !s.Ready || len(s.Problems) > 0 {
			t.Errorf("the reloader sees %+v, want the relay's own status", s)
		}

		if _, err := stop(); err != nil {
			t.Error(err)
		}
	})
}
