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

	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/relay"
)

// Runner runs the relay of one source, and replaces that relay when the rules change. One goroutine at a time may call
// Open and Run. The other methods are safe for concurrent use after the first Open.
//
// At a reload, replace stores the new configuration and cancels the relay with relay.ErrReload. The relay drains and
// saves its checkpoint, but keeps the leader lease and the open store. runRelay then creates the next relay, which
// inherits both, so no standby takes over in between.
type Runner struct {
	location     string // where the checkpoint is stored; empty unless the relay publishes to Kafka
	entry        string // the source's name in the list sources, or empty without that list
	flags        setup.RunOptions
	log          *slog.Logger
	metrics      *relay.Registrations
	reportRevert func(error)                       // reports that the reloaded rules could not start
	reloading    *atomic.Bool                      // whether the process is checking or applying a reload
	reloadError  *atomic.Pointer[problem.Problem]  // why the process's last reload failed; holds nil if it did not
	overlaps     atomic.Pointer[[]problem.Problem] // warnings about tables that other sources read too
	misfits      atomic.Pointer[[]problem.Problem] // the tables that do not fit; see wireTableChecksLocked
	tableCount   atomic.Int64                      // how many tables the rules match

	certificates atomic.Value // the setup.SectionCertificates that WatchCertificates found last

	// mu guards the fields below. Open also holds mu while it sets metrics and flags.Store.
	mu        sync.Mutex
	cfg       *config.Config   // the configuration that should be running
	fallback  *config.Config   // the configuration before the last reload, or nil
	awaited   inspect.NewNames // the tables that the relay reads under their old names
	relay     *relay.Relay
	relayCfg  *config.Config          // what relay was created from; differs from cfg during a reload
	stopRelay context.CancelCauseFunc // ends the running relay; nil if none is running
	replaced  chan struct{}           // closed once that relay has been replaced, or Run returns
}

// Open creates the relay that Run starts with. After Run has failed, Open may be called again.
func (r *Runner) Open(reg prometheus.Registerer) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.metrics = &relay.Registrations{Registerer: reg}
	return r.openLocked()
}

// openLocked creates a relay from r.cfg, in place of the previous relay, which must not be running.
func (r *Runner) openLocked() error {
	r.metrics.UnregisterAll() // the next relay registers metrics with the same names
	if r.relayCfg != r.cfg {
		r.awaited = nil // these renames were planned for the previous rules
	}

	o, err := RelayOptions(r.awaited.WithOldNames(r.cfg), r.flags, r.log, r.metrics)
	if err != nil {
		return err
	}
	o.Previous = r.relay
	o.Watchers = slices.Concat(o.Watchers, r.countTablesLocked(), r.checkTablesLocked(),
		r.followRenamesLocked(o.Target.RuleHistory))

	next, err := relay.New(o)
	if err == nil {
		r.relay, r.relayCfg = next, r.cfg
	}
	return err
}

// Run runs the relay, and each relay that replaces it, until one of them ends for a reason other than a reload.
func (r *Runner) Run(ctx context.Context) error {
	for {
		if again, err := r.runRelay(ctx); !again || err != nil {
			return err
		}
	}
}

// runRelay runs the current relay, and reports whether it has created a successor. The successor must run even if ctx
// has ended, because it may have inherited the leader lease, which only its Run releases.
func (r *Runner) runRelay(ctx context.Context) (again bool, err error) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	replaced := make(chan struct{})
	defer close(replaced)

	r.mu.Lock()
	r.stopRelay, r.replaced = stop, replaced
	if r.relayCfg != r.cfg {
		// A reload came after this relay was created, at a time when replace had no running relay to stop.
		stop(relay.ErrReload)
	}
	r.mu.Unlock()

	err = r.relay.Run(ctx)

	r.mu.Lock()
	defer r.mu.Unlock()
	r.stopRelay = nil
	switch {
	case r.fallback != nil && (errors.Is(err, relay.ErrTables) || errors.As(err, new(setup.ConfigError))):
		// The reloaded rules passed their checks, but the relay has refused them. A reload must not end the process, so
		// return to the previous rules. If those fail too, the error is returned.
		r.cfg, r.fallback = r.fallback, nil
		r.reportRevert(err)
	case err != nil || !errors.Is(context.Cause(ctx), relay.ErrReload):
		return false, err
	}
	return true, r.openLocked()
}

// replace switches to cfg. If a relay is running, replace blocks until that relay has drained, saved its checkpoint and
// been replaced.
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

// Status returns the relay's status, and adds the problems that only the runner knows about, such as a failed reload.
func (r *Runner) Status() status.Status {
	// Read r.reloading before r.reloadError. A reload stores its error and then clears the flag, so the opposite order
	// could miss both.
	reloading := r.reloading.Load()

	s := r.current().Status()
	s.Entry, s.Checkpoint.Location = r.entry, r.location

	more := r.tooManyTables()
	if overlaps := r.overlaps.Load(); overlaps != nil {
		more = append(more, *overlaps...)
	}
	var misfits []problem.Problem
	if found := r.misfits.Load(); found != nil {
		misfits = *found
	}
	s.Warnings = slices.Concat(s.Warnings, problem.Warnings(more), problem.Warnings(misfits))

	more = append(more, r.awaitedRenames()...)
	if failure := r.reloadError.Load(); failure != nil {
		reason := failure.Line()
		s.ReloadError, s.LastError = reason, cmp.Or(s.LastError, "the last reload failed: "+reason)
		more = append(more, status.ReloadFailed(failure.What, failure.Steps...))
	}

	if len(more)+len(misfits) > 0 {
		s.Problems = problem.List(s.Name, withMisfits(slices.Concat(s.Problems, more), misfits))
	}

	// The reload may yet fail, so the status must not say that there are no problems.
	if reloading {
		s.Checking = append(s.Checking, problem.ReloadFailed)
		if len(s.Problems) == 0 {
			s.Problems = nil
		}
	}
	return s
}

// Pause is relay.Relay.Pause.
func (r *Runner) Pause(ctx context.Context) (string, error) { return r.current().Pause(ctx) }

// Resume is relay.Relay.Resume.
func (r *Runner) Resume(ctx context.Context) (string, error) { return r.current().Resume(ctx) }

// Skip is relay.Relay.Skip.
func (r *Runner) Skip(ctx context.Context, position string, how relay.SkipOptions) (string, error) {
	return r.current().Skip(ctx, position, how)
}

// Retry is relay.Relay.Retry.
func (r *Runner) Retry(ctx context.Context, position string, permit *permit.Permit) (string, error) {
	return r.current().Retry(ctx, position, permit)
}

// SkipTopic is relay.Relay.SkipTopic.
func (r *Runner) SkipTopic(
	ctx context.Context, topic string, deadLetter bool, permit *permit.Permit,
) (string, error) {
	return r.current().SkipTopic(ctx, topic, deadLetter, permit)
}

// Dismiss is relay.Relay.Dismiss.
func (r *Runner) Dismiss(ctx context.Context, id string) (string, error) {
	return r.current().Dismiss(ctx, id)
}
