package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/support/async"
	"outbox-relay/relay/relaytest"
)

// Progress receives a line now and then. It may be nil.
type Progress func(string)

func (p Progress) printf(format string, args ...any) {
	if p != nil {
		p(fmt.Sprintf(format, args...))
	}
}

// scenario is what one fault-injection run supplies, in the order of use. An error from a step ends the run.
type scenario struct {
	site  SiteOptions
	build Build
	seed  uint64
	// start, if set, prepares the site and starts relays before the load.
	start func(context.Context) error
	// load, if set, runs during disturb.
	load *Load
	// disturb injects the faults.
	disturb func(context.Context) error
	// drain waits until all rows are published. The runner then stops its relay or crew.
	drain func(context.Context) error
	// verify compares the tables with the topics, and adds the run's own assertions and figures to the outcome.
	verify func(context.Context) error
	// failed, if set, saves more evidence in the folder of a failed run.
	failed func(context.Context, error)
	// cleanup, if set, runs before the site is closed.
	cleanup func()
}

// runner takes a site through a scenario. Each kind of run embeds one.
type runner struct {
	out      *Outcome
	site     *Site
	build    Build
	load     *Running
	relay    *Relay // the latest of startRelay
	crew     *crew  // of startCrew
	cancel   context.CancelCauseFunc
	watchers []func() // each stops one
}

// run fills out. It returns an error if the run did not reach its end; failed assertions are in out. In both cases the
// site's folder is kept.
func (r *runner) run(ctx context.Context, out *Outcome, s scenario) error {
	site, err := NewSite(ctx, s.site)
	if err != nil {
		return err
	}
	defer site.Close()
	if s.cleanup != nil {
		defer s.cleanup()
	}
	*r = runner{out: out, site: site, build: s.build}
	out.figure("seed", "%d", s.seed)

	err = r.steps(ctx, s)
	failure := cmp.Or(err, out.Err())
	if failure == nil {
		return nil
	}
	if r.crew != nil {
		r.crew.abort()
	}
	if s.failed != nil {
		s.failed(ctx, failure)
	}
	site.Keep()
	out.failf("seed %d failed; the logs are in %s", s.seed, site.Dir)
	if err != nil {
		return fmt.Errorf("%w\n%w\n%s", err, out.Err(), site.LogTails())
	}
	return nil
}

func (r *runner) steps(ctx context.Context, s scenario) (err error) {
	ctx, r.cancel = context.WithCancelCause(ctx)
	defer func() {
		r.stopWatchers()
		if cause := context.Cause(ctx); !errors.Is(err, cause) {
			err = errors.Join(cause, err)
		}
		r.cancel(nil)
	}()
	if s.start != nil {
		if err := s.start(ctx); err != nil {
			return err
		}
	}
	if s.load != nil {
		s.load.Seed = s.seed
		if r.load, err = r.site.StartLoad(*s.load); err != nil {
			return err
		}
	}
	if err := s.disturb(ctx); err != nil {
		return errors.Join(err, r.stopLoad())
	}
	return r.finish(ctx, s.drain, s.verify)
}

// finish stops the load, drains, stops the relays and verifies.
func (r *runner) finish(ctx context.Context, drain, verify func(context.Context) error) error {
	if err := r.stopLoad(); err != nil {
		return err
	}
	begin := time.Now()
	err := drain(ctx)
	if err != nil {
		return err
	}
	r.out.figure("catching up at the end", "%.1f s", time.Since(begin).Seconds())
	r.stopWatchers()
	switch {
	case r.crew != nil:
		err = r.crew.stopAll(ctx)
	case r.relay != nil:
		err = r.relay.stopInTime(ctx)
	}
	if err == nil {
		err = verify(ctx)
	}
	return errors.Join(err, r.site.Check())
}

func (r *runner) stopLoad() error {
	if r.load == nil {
		return nil
	}
	l := r.load.Stop()
	r.out.figure("committed transactions", "%d in %.0f s, %.0f per second, %d rolled back, %d of unknown end",
		l.Transactions, l.Elapsed.Seconds(), l.PerSecond(), l.RolledBack, l.Unknown)
	return l.Err
}

// watch runs f in the background, and cancels it after the drain.
func (r *runner) watch(ctx context.Context, f func(context.Context)) {
	r.watchers = append(r.watchers, async.Start(ctx, f))
}

func (r *runner) stopWatchers() {
	for _, stop := range r.watchers {
		stop()
	}
	r.watchers = nil
}

func (r *runner) startRelay(ctx context.Context) (err error) {
	r.relay, err = r.site.Start(ctx, RelayOptions{Build: r.build})
	return err
}

// startConnected starts a relay and waits until it reads the binlog.
func (r *runner) startConnected(ctx context.Context) error {
	if err := r.startRelay(ctx); err != nil {
		return err
	}
	return r.relay.WaitStatus(ctx, "the relay is connected", func(s status.Status) bool {
		return s.Source.Connected && s.Role == status.RoleActive
	})
}

// startCrew starts relays whose unexpected exit ends the run.
func (r *runner) startCrew(ctx context.Context, size int, seed uint64, options func(int) RelayOptions) (err error) {
	r.crew, err = newCrew(ctx, r.site, options, size, seed, r.cancel)
	return err
}

// recoveryTime bounds how long a relay may need after a fault. It is wide: how long it took is reported.
const recoveryTime = 2 * time.Minute

// caughtUp waits until all that is committed by now is published and saved.
func (r *runner) caughtUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTime)
	defer cancel()
	return r.site.WaitRelayed(ctx, r.relay)
}

// recovered commits a row with the key, and waits until it is published and saved.
func (r *runner) recovered(ctx context.Context, key string) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTime)
	defer cancel()
	if err := r.site.Insert(ctx, Row{Kind: "order", Key: key}); err != nil {
		return err
	}
	return r.caughtUp(ctx)
}

// Log lines that runs count.
const (
	sourceConnected = `msg="source connected"`
	startedOver     = `msg="starting over from the last checkpoint`
	takenOver       = `msg="standing by: another instance has taken over"`
)

// countLogged counts text in the logs of all the site's relays.
func (r *runner) countLogged(text string) (n int) {
	for _, process := range r.site.all() {
		n += strings.Count(process.Log(), text)
	}
	return n
}

// replays returns how often a partition may be replayed after so many restarts.
func (r *runner) replays(restarts int) int {
	if r.site.o.ExactlyOnce {
		return 0
	}
	return restarts
}

// comparison says how to compare the tables with the topics. The zero value allows no duplicate.
type comparison struct {
	rules relaytest.Options
	// rows, if set, replaces Site.ReadOracle.
	rows func(context.Context, *relaytest.Validator) error
	// inspect, if set, sees every message.
	inspect func(relaytest.Message) error
	// ignore, if set, selects the messages to leave out.
	ignore func(relaytest.Message) bool
}

// compare adds the validator's report to the outcome.
func (r *runner) compare(ctx context.Context, c comparison) error {
	if c.rows == nil {
		c.rows = r.site.ReadOracle
	}
	v := relaytest.NewValidator(c.rules)
	if err := c.rows(ctx, v); err != nil {
		return err
	}
	err := r.site.Consume(ctx, func(m relaytest.Message) error {
		if c.ignore == nil || !c.ignore(m) {
			v.Received(m)
		}
		if c.inspect == nil {
			return nil
		}
		return c.inspect(m)
	})
	if err != nil {
		return err
	}
	r.out.setReport(v.Report(), c.rules.Restarts)
	return nil
}
