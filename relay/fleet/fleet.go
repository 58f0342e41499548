// Package fleet runs several relays in one process, each with a source, a checkpoint and a lock of its own.
//
// They share the process and nothing else: one that halts, waits or fails touches no other. One that fails is made anew after a while, as a
// supervisor would start a process again. The package knows nothing of configurations, sources and sinks.
package fleet

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/relay"
)

// Runner is a relay. *relay.Relay is one.
type Runner interface {
	Run(ctx context.Context) error
	Status() relay.Status
	Pause(ctx context.Context) (string, error)
	Resume(ctx context.Context) (string, error)
}

// Options configure a Member. All are required but Logger.
type Options struct {
	Name string
	// Open makes a relay that has not run; it is called again after each failure. What it registers goes when the next one is made.
	Open func(reg prometheus.Registerer) (Runner, error)
	// Exit ends the process with the first failure instead of trying again.
	Exit       bool
	Registerer prometheus.Registerer
	Logger     *slog.Logger
}

// Member is one relay of the process, through all its failures. Its methods but Run are safe for concurrent use.
type Member struct {
	opts      Options
	createdAt time.Time
	metrics   *relay.Registrations

	mu      sync.Mutex
	relay   Runner // the present one, or the one that failed; nil if none could be made
	failure error  // why there is none at work; nil while there is
}

// Backoff after failures.
const (
	minRestartDelay = time.Second
	maxRestartDelay = time.Minute
	// resetBackoffAfter is after how long without a failure the next one counts as the first.
	resetBackoffAfter = 5 * time.Minute
)

// New makes a member. It starts nothing. The first relay is made at once, so that what is wrong with its options shows.
func New(o Options) (*Member, error) {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	m := &Member{opts: o, createdAt: time.Now()}
	return m, m.open()
}

// open makes the next relay.
func (m *Member) open() error {
	if m.metrics != nil {
		m.metrics.UnregisterAll()
	}
	m.metrics = &relay.Registrations{Registerer: m.opts.Registerer}
	r, err := m.opts.Open(m.metrics)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.failure = err
	if err == nil {
		m.relay = r
	}
	return err
}

// Run runs all members until ctx ends, which is the wish to stop, or until one ends that may not be made anew; then it stops the others. It returns nil or
// the first such error, once all have ended.
func Run(ctx context.Context, members []*Member) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var (
		wg    sync.WaitGroup
		once  sync.Once
		cause error
	)
	for _, m := range members {
		wg.Go(func() { // ends with ctx, or with an error that ends it
			if err := m.run(ctx); err != nil {
				once.Do(func() { cause = err })
				cancel()
			}
		})
	}
	wg.Wait()
	return cause
}

func (m *Member) run(ctx context.Context) error {
	for failures := 0; ; {
		began := time.Now()
		err := m.runOnce(ctx)
		if err == nil || m.opts.Exit || errors.Is(err, relay.ErrActive) || errors.Is(err, relay.ErrFrozen) ||
			ctx.Err() != nil {
			return err
		}
		if time.Since(began) > resetBackoffAfter {
			failures = 0
		}
		failures++
		wait := backoff.Delay(failures, minRestartDelay, maxRestartDelay)
		m.mu.Lock()
		m.failure = err
		m.mu.Unlock()
		m.opts.Logger.Error("failed; retrying", "err", relay.Sentence(err), "in", wait.Round(time.Millisecond).String())
		if backoff.Sleep(ctx, wait) != nil {
			return nil
		}
	}
}

// runOnce runs the relay that New or the failure before has left, or a new one.
func (m *Member) runOnce(ctx context.Context) error {
	m.mu.Lock()
	failure := m.failure
	m.mu.Unlock()
	if failure != nil {
		if err := m.open(); err != nil {
			return err
		}
	}
	return m.relay.Run(ctx)
}

// CauseFailed is the cause of a member whose relay failed and is made anew soon.
const CauseFailed relay.Cause = "failed"

// Status is that of the relay at work, or tells why there is none.
func (m *Member) Status() relay.Status {
	m.mu.Lock()
	r, failure := m.relay, m.failure
	m.mu.Unlock()
	var s relay.Status
	if r != nil {
		s = r.Status()
	} else {
		s = relay.Status{Name: m.opts.Name, Role: relay.RoleStandby, StartedAt: m.createdAt}
	}
	if failure != nil {
		s.Ready, s.Cause, s.Reason = false, CauseFailed, "restarting after an error: "+relay.Sentence(failure)
		s.LastError = relay.Sentence(failure)
		restarting := problem.From(problem.SourceFailed, failure).After("restarting after an error: ")
		restarting.Blocks = true
		others := slices.DeleteFunc(slices.Clone(s.Problems), func(p problem.Problem) bool { return p.Blocks })
		s.Problems = problem.List(s.Name, append(others, restarting))
	}
	return s
}

// Pause pauses the relay at work.
func (m *Member) Pause(ctx context.Context) (string, error) {
	return m.control(func(r Runner) (string, error) { return r.Pause(ctx) })
}

// Resume ends a pause of the relay at work.
func (m *Member) Resume(ctx context.Context) (string, error) {
	return m.control(func(r Runner) (string, error) { return r.Resume(ctx) })
}

// Skip ends the halt of the running relay; see relay.Relay.Skip.
func (m *Member) Skip(ctx context.Context, position string, deadLetter bool) (string, error) {
	return m.control(func(r Runner) (string, error) {
		s, ok := r.(relay.Skipper)
		if !ok {
			return "", errors.ErrUnsupported
		}
		return s.Skip(ctx, position, deadLetter)
	})
}

// Retry tries the halted row of the running relay again; see relay.Relay.Retry.
func (m *Member) Retry(ctx context.Context, position string) (string, error) {
	return m.control(func(r Runner) (string, error) {
		retrier, ok := r.(relay.Retrier)
		if !ok {
			return "", errors.ErrUnsupported
		}
		return retrier.Retry(ctx, position)
	})
}

// SkipTopic gives up the rows that wait for a stalled topic; see relay.Relay.SkipTopic.
func (m *Member) SkipTopic(ctx context.Context, topic string, deadLetter bool) (string, error) {
	return m.control(func(r Runner) (string, error) {
		s, ok := r.(relay.TopicSkipper)
		if !ok {
			return "", errors.ErrUnsupported
		}
		return s.SkipTopic(ctx, topic, deadLetter)
	})
}

// Dismiss removes a possible loss of the running relay; see relay.Relay.Dismiss.
func (m *Member) Dismiss(ctx context.Context, id string) (string, error) {
	return m.control(func(r Runner) (string, error) {
		d, ok := r.(relay.Dismisser)
		if !ok {
			return "", errors.ErrUnsupported
		}
		return d.Dismiss(ctx, id)
	})
}

func (m *Member) control(do func(Runner) (string, error)) (string, error) {
	m.mu.Lock()
	r, failure := m.relay, m.failure
	m.mu.Unlock()
	if failure != nil {
		return "", errors.New("try again later: this source is restarting after an error: " + relay.Sentence(failure))
	}
	return do(r)
}
