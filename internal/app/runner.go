package app

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/config"
	"outbox-relay/internal/app/httpd"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/relay"
)

// Runner supervises the relay of one source. It replaces that relay when the rules change, and restarts it after a
// failure (runner_restart.go). Call Open once, and then pass the runner to RunAll. After Open has succeeded, the other
// methods are safe for concurrent use.
//
// At a reload, replace stores the new configuration and cancels the relay with relay.ErrReload. The relay drains and
// saves its checkpoint, but keeps the leader lease and the open store. runRelay then creates the next relay, which
// inherits both, so no standby takes over in between.
type Runner struct {
	location     string // where the checkpoint is stored; empty unless the relay publishes to Kafka
	entry        string // the source's name in the list sources, or empty without that list
	flags        setup.RunOptions
	log          *slog.Logger
	journal      *status.Journal
	open         func() error // openLocked, except in tests that script the relays
	metrics      *relay.Registrations
	reportRevert func(error)                       // reports that the reloaded rules could not start
	reloading    *atomic.Bool                      // whether the process is checking or applying a reload
	reloadError  *atomic.Pointer[problem.Problem]  // why the process's last reload failed; holds nil if it did not
	overlaps     atomic.Pointer[[]problem.Problem] // warnings about tables that other sources read too
	misfits      atomic.Pointer[[]problem.Problem] // the tables that do not fit; see tableCheck
	tableCount   atomic.Int64                      // how many tables the rules match

	certificates atomic.Value // the setup.SectionCertificates that WatchCertificates found last

	exitOnFailure bool                  // whether a failure ends the process, instead of leading to a restart
	failure       atomic.Pointer[error] // why no relay is running; nil unless a restart is pending

	// mu guards the fields below.
	mu        sync.Mutex
	cfg       *config.Config          // the configuration that should be running
	fallback  *config.Config          // the configuration before the last reload, or nil
	awaited   inspect.NewNames        // the tables that the relay reads under their old names
	relay     engine                  // the latest relay, from which the next one inherits
	relayCfg  *config.Config          // what relay was created from; differs from cfg during a reload
	stopRelay context.CancelCauseFunc // ends the running relay; nil if none is running
	replaced  chan struct{}           // closed once that relay has been replaced, or has ended
}

// engine is what a Runner needs of a relay.Relay. The tests of restarts script it.
type engine interface {
	httpd.Controls

	Run(ctx context.Context) error
	Status() status.Status
	Dismiss(ctx context.Context, id string) (string, error)
	CanRestart(ctx context.Context) error
}

// Open creates the first relay, so that invalid options are reported before anything runs. It starts nothing. Each
// relay registers its metrics with reg, and they stay there until the next relay is created.
func (r *Runner) Open(reg prometheus.Registerer) error {
	r.metrics = &relay.Registrations{Registerer: reg}
	return r.openNext()
}

func (r *Runner) openNext() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.openNextLocked()
}

// openNextLocked creates a relay in place of the previous one, which must not be running.
func (r *Runner) openNextLocked() error {
	r.metrics.UnregisterAll() // the next relay registers metrics with the same names
	return r.open()
}

// openLocked creates a relay from r.cfg.
func (r *Runner) openLocked() error {
	if r.relayCfg != r.cfg {
		r.awaited = nil // these renames were planned for the previous rules
	}

	o, err := RelayOptions(r.awaited.WithOldNames(r.cfg), r.flags, r.log, r.metrics)
	if err != nil {
		return err
	}
	o.Previous, _ = r.relay.(*relay.Relay) // nil for the first relay
	o.Watchers = slices.Concat(o.Watchers, r.countTablesLocked(), r.checkTablesLocked(),
		r.followRenamesLocked(o.Target.RuleHistory))

	next, err := relay.New(o)
	if err == nil {
		r.relay, r.relayCfg = next, r.cfg
	}
	return err
}

// runRelays runs the relay, and each relay that replaces it, until one of them ends for a reason other than a reload.
func (r *Runner) runRelays(ctx context.Context) error {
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
	return true, r.openNextLocked()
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

func (r *Runner) reach() lease.Reach { return r.flags.Member.Reach() }

func (r *Runner) current() engine {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.relay
}
