// Package fleet runs several relays in one process, each with its own source, checkpoint and leader lease.
//
// A relay that halts, waits or fails does not affect the others. A failed relay is created again after a delay, as a
// supervisor would restart a process. The package knows nothing about configurations, sources or sinks.
package fleet

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/permit"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/relay"
)

// Runner is what a Member runs. *relay.Relay implements it.
type Runner interface {
	Run(ctx context.Context) error
	Status() status.Status
	Pause(ctx context.Context) (string, error)
	Resume(ctx context.Context) (string, error)
	Skip(ctx context.Context, position string, how relay.SkipOptions) (string, error)
	Retry(ctx context.Context, position string, permit *permit.Permit) (string, error)
	SkipTopic(ctx context.Context, topic string, deadLetter bool, permit *permit.Permit) (string, error)
	Dismiss(ctx context.Context, id string) (string, error)
}

// Options configure a Member. All fields except Logger are required.
type Options struct {
	Name string
	// Open creates a relay that has not run yet. It is called again after each failure. The metrics that it registers
	// with reg are unregistered before the next call.
	Open func(reg prometheus.Registerer) (Runner, error)
	// Exit makes Run return at this member's first failure, instead of restarting the member.
	Exit       bool
	Registerer prometheus.Registerer
	Logger     *slog.Logger
}

// Member supervises one relay, and replaces that relay when it fails. Its exported methods are safe for concurrent use.
type Member struct {
	opts      Options
	createdAt time.Time
	metrics   *relay.Registrations

	// mu guards the fields below. Only New and the goroutine of run change them.
	mu      sync.Mutex
	relay   Runner // the running relay, or the one that failed; nil if none could be created
	failure error  // why no relay is running; nil while one is
}

// Backoff after failures.
const (
	minRestartDelay = time.Second
	maxRestartDelay = time.Minute
	// resetBackoffAfter is how long a relay must run before its next failure counts as the first one.
	resetBackoffAfter = 5 * time.Minute
)

// New creates a member, and starts nothing. It opens the first relay at once, so that invalid options are reported now.
func New(o Options) (*Member, error) {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	m := &Member{opts: o, createdAt: time.Now()}
	return m, m.open()
}

// open creates the next relay.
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

// Run runs all members until ctx ends, or until a member returns an error after which it is not restarted. Such an
// error stops the other members too. Run waits for all members to end, and returns the first error.
func Run(ctx context.Context, members []*Member) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var (
		wg    sync.WaitGroup
		once  sync.Once
		cause error
	)
	for _, m := range members {
		wg.Go(func() {
			if err := m.run(ctx); err != nil {
				once.Do(func() { cause = err })
				cancel()
			}
		})
	}
	wg.Wait()
	return cause
}

// run runs the member's relay, and restarts it after each failure.
func (m *Member) run(ctx context.Context) error {
	for failures := 0; ; {
		began := time.Now()
		err := m.runOnce(ctx)
		// ErrActive means that the user asked not to wait as a standby. After ErrFrozen, the relay's goroutines may never
		// end, so only a new process can recover.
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
		m.opts.Logger.Error("failed; retrying", "err", status.Sentence(err), "in", wait.Round(time.Millisecond).String())
		if backoff.Sleep(ctx, wait) != nil {
			return nil
		}
	}
}

// runOnce runs the relay that New created. After a failure, it creates another relay first.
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

// Status returns the status of the relay. After a failure, the status reports that failure and the pending restart.
func (m *Member) Status() status.Status {
	m.mu.Lock()
	r, failure := m.relay, m.failure
	m.mu.Unlock()

	var s status.Status
	if r != nil {
		s = r.Status()
	} else {
		s = status.Status{Name: m.opts.Name, Role: status.RoleStandby, StartedAt: m.createdAt}
	}

	if failure != nil {
		s.Ready, s.Cause, s.Reason = false, status.CauseFailed, "restarting after an error: "+status.Sentence(failure)
		s.LastError = status.Sentence(failure)
		restarting := problem.From(problem.SourceFailed, failure).After("restarting after an error: ")
		restarting.Blocks = true
		// The failed relay's last status may list other reasons why nothing is published. The failure replaces those.
		others := slices.DeleteFunc(slices.Clone(s.Problems), func(p problem.Problem) bool { return p.Blocks })
		s.Problems = problem.List(s.Name, append(others, restarting))
	}
	return s
}

// Pause pauses the running relay.
func (m *Member) Pause(ctx context.Context) (string, error) {
	return m.control(func(r Runner) (string, error) { return r.Pause(ctx) })
}

// Resume resumes the running relay after a pause.
func (m *Member) Resume(ctx context.Context) (string, error) {
	return m.control(func(r Runner) (string, error) { return r.Resume(ctx) })
}

// Skip ends the halt of the running relay; see relay.Relay.Skip.
func (m *Member) Skip(ctx context.Context, position string, how relay.SkipOptions) (string, error) {
	return m.control(func(r Runner) (string, error) { return r.Skip(ctx, position, how) })
}

// Retry tries the halted row of the running relay again; see relay.Relay.Retry.
func (m *Member) Retry(ctx context.Context, position string, permit *permit.Permit) (string, error) {
	return m.control(func(r Runner) (string, error) { return r.Retry(ctx, position, permit) })
}

// SkipTopic discards the rows that wait for a stalled topic; see relay.Relay.SkipTopic.
func (m *Member) SkipTopic(
	ctx context.Context, topic string, deadLetter bool, permit *permit.Permit,
) (string, error) {
	return m.control(func(r Runner) (string, error) { return r.SkipTopic(ctx, topic, deadLetter, permit) })
}

// Dismiss removes a possible loss of the running relay; see relay.Relay.Dismiss.
func (m *Member) Dismiss(ctx context.Context, id string) (string, error) {
	return m.control(func(r Runner) (string, error) { return r.Dismiss(ctx, id) })
}

// control applies an operator's request to the running relay. It refuses the request while a restart is pending.
func (m *Member) control(do func(Runner) (string, error)) (string, error) {
	m.mu.Lock()
	r, failure := m.relay, m.failure
	m.mu.Unlock()
	if failure != nil {
		return "", errors.New("try again later: this source is restarting after an error: " + status.Sentence(failure))
	}
	return do(r)
}
