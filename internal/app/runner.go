package app

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/report"
	"outbox-relay/relay"
)

// Runner runs the relay of one source, and replaces it when the rules change. Open and Run belong to one goroutine.
// The other methods are safe for concurrent use after the first Open.
type Runner struct {
	location     string // of its checkpoint; empty unless it publishes to Kafka
	entry        string // its name in sources, or empty
	flags        setup.RunOptions
	log          *slog.Logger
	metrics      *relay.Registrations
	reportRevert func(error)                       // reports that reloaded rules could not start
	reloadError  *atomic.Pointer[problem.Problem]  // why the process's last reload failed; holds nil if it did not
	overlaps     atomic.Pointer[[]problem.Problem] // warnings about tables that other sources read too
	misfits      atomic.Pointer[[]problem.Problem] // the tables that do not fit; see wireTableChecksLocked
	tableCount   atomic.Int64                      // how many the rules match
	takenOver    func() []string                   // see wiring.Relay

	certificates atomic.Value // the setup.SectionCertificates that WatchCertificates found last

	mu        sync.Mutex
	cfg       *config.Config
	fallback  *config.Config   // the one before the last reload, or nil
	awaited   inspect.NewNames // the tables that relay reads under their old names
	relay     *relay.Relay
	relayCfg  *config.Config          // of relay
	stopRelay context.CancelCauseFunc // ends the running relay; nil if none runs
	replaced  chan struct{}           // closed once that relay has been replaced, or Run returns
}

// Open creates the relay that Run starts with.
func (r *Runner) Open(reg prometheus.Registerer) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.metrics = &relay.Registrations{Registerer: reg}
	r.flags.Store = new(checkpoint.Store)
	return r.openLocked()
}

// openLocked replaces the relay, which must not be running. mu is held.
func (r *Runner) openLocked() error {
	r.metrics.UnregisterAll()
	if r.relayCfg != r.cfg {
		r.awaited = nil
	}
	o, err := RelayOptions(r.awaited.WithOldNames(r.cfg), r.flags, r.log, r.metrics)
	if err != nil {
		return err
	}
	o.Previous = r.relay
	o.Wiring.TakenOver = r.takenOver
	r.wireRenamesLocked(&o)
	r.wireTableCountLocked(&o)
	r.wireTableChecksLocked(&o)
	next, err := relay.New(o)
	if err == nil {
		r.relay, r.relayCfg = next, r.cfg
	}
	return err
}

// Run is relay.Relay.Run across reloads.
func (r *Runner) Run(ctx context.Context) error {
	for {
		if again, err := r.runRelay(ctx); !again || err != nil {
			return err
		}
	}
}

// runRelay runs the relay and reports whether it has created another. That one must run even after ctx has ended,
// because it may hold the lease.
func (r *Runner) runRelay(ctx context.Context) (again bool, err error) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	replaced := make(chan struct{})
	defer close(replaced)
	r.mu.Lock()
	r.stopRelay, r.replaced = stop, replaced
	if r.relayCfg != r.cfg {
		stop(relay.ErrReload)
	}
	r.mu.Unlock()

	err = r.relay.Run(ctx)

	r.mu.Lock()
	defer r.mu.Unlock()
	r.stopRelay = nil
	switch {
	case r.fallback != nil && (errors.Is(err, relay.ErrTables) || errors.As(err, new(setup.ConfigError))):
		r.cfg, r.fallback = r.fallback, nil
		r.reportRevert(err)
	case err != nil || !errors.Is(context.Cause(ctx), relay.ErrReload):
		return false, err
	}
	return true, r.openLocked()
}

// replace blocks until the relay with the old configuration has drained and saved.
func (r *Runner) replace(cfg *config.Config) {
	r.mu.Lock()
	r.cfg, r.fallback = cfg, r.cfg
	stop, replaced := r.stopRelay, r.replaced
	r.mu.Unlock()
	if stop != nil {
		stop(relay.ErrReload)
		<-replaced
	}
}

func (r *Runner) config() *config.Config {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.cfg
}

func (r *Runner) options() setup.RunOptions {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.flags
}

func (r *Runner) reach() lease.Reach { return r.flags.Member.Reach() }

func (r *Runner) current() *relay.Relay {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.relay
}

// Status is relay.Relay.Status, with the outcome of the last reload and the overlaps with other sources.
func (r *Runner) Status() relay.Status {
	s := r.current().Status()
	s.Entry, s.Checkpoint.Location = r.entry, r.location
	own := report.List(&s)
	more := r.tooManyTables()
	if overlaps := r.overlaps.Load(); overlaps != nil {
		more = append(more, *overlaps...)
	}
	if len(more) > 0 {
		s.Warnings = slices.Concat(s.Warnings, problem.Lines(more))
	}
	more = append(more, r.awaitedRenames()...)
	if failure := r.reloadError.Load(); failure != nil {
		reason := failure.Line()
		s.ReloadError, s.LastError = reason, cmp.Or(s.LastError, "the last reload failed: "+reason)
		more = append(more, report.ReloadFailed(failure.What, failure.Steps...))
	}
	if misfits := r.misfits.Load(); misfits != nil && len(*misfits) > 0 {
		s.Warnings = slices.Concat(s.Warnings, problem.Lines(*misfits))
		s.Problems = problem.List(s.Name, withMisfits(slices.Concat(own, more), *misfits))
	} else if len(more) > 0 {
		s.Problems = problem.List(s.Name, slices.Concat(own, more))
	}
	return s
}

// Pause is relay.Relay.Pause.
func (r *Runner) Pause(ctx context.Context) (string, error) { return r.current().Pause(ctx) }

// Resume is relay.Relay.Resume.
func (r *Runner) Resume(ctx context.Context) (string, error) { return r.current().Resume(ctx) }

// Skip is relay.Relay.Skip.
func (r *Runner) Skip(ctx context.Context, position string, deadLetter bool) (string, error) {
	return r.current().Skip(ctx, position, deadLetter)
}

// Retry is relay.Relay.Retry.
func (r *Runner) Retry(ctx context.Context, position string) (string, error) {
	return r.current().Retry(ctx, position)
}

// SkipTopic is relay.Relay.SkipTopic.
func (r *Runner) SkipTopic(ctx context.Context, topic string, deadLetter bool) (string, error) {
	return r.current().SkipTopic(ctx, topic, deadLetter)
}

// Dismiss is relay.Relay.Dismiss.
func (r *Runner) Dismiss(ctx context.Context, id string) (string, error) {
	return r.current().Dismiss(ctx, id)
}
