package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"outbox-relay/config"
	"outbox-relay/internal/app/check"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/readback/audit"
	"outbox-relay/internal/status"
	"outbox-relay/internal/table/gaps"
)

var (
	// ruleKeys are the keys for which a reload replaces the relay.
	ruleKeys = regexp.MustCompile(`^(tables|poison|sources\[\d+\]\.tables)\b`)
	// harmlessKeys may change without replacing the relay. source.start is often removed after the first start.
	harmlessKeys = regexp.MustCompile(`^(log\.level|source\.start|sources\[\d+\]\.start)$`)
	ruleIndex    = regexp.MustCompile(`tables\[\d+\]`)
)

// reloadCheckTimeout bounds the check of new rules against the servers.
const reloadCheckTimeout = 2 * time.Minute

// Reloader applies a changed configuration to the relays of a process. It checks the new rules of all sources before it
// replaces any relay, so a mistake in the file leaves every relay running as it was.
type Reloader struct {
	running atomic.Pointer[[]*config.Config] // see setup.RunOptions.Running

	startCfg *config.Config // the configuration with which the process started
	log      *slog.Logger
	level    *slog.LevelVar
	runners  []*Runner
	reloaded chan struct{} // wakes WatchOverlaps after a reload
	leases   lease.Group
	audits   *audit.Group // nil with one source

	reloads    *prometheus.CounterVec
	inProgress atomic.Bool                     // whether a reload is being checked or applied
	reloading  sync.Mutex                      // held throughout Reload, so that reloads take turns
	failure    atomic.Pointer[problem.Problem] // why the last reload failed; nil if it did not
}

// NewReloader returns the reloader of a process that starts with cfg. level is the level of log.
func NewReloader(cfg *config.Config, log *slog.Logger, level *slog.LevelVar, reg prometheus.Registerer) *Reloader {
	r := &Reloader{
		startCfg: cfg, log: log, level: level, reloaded: make(chan struct{}, 1),
		reloads: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "outbox_relay_config_reloads_total", Help: "Reloads of the configuration, by result: success or failure.",
		}, []string{"result"}),
	}
	each := cfg.Each()
	r.running.Store(&each)
	if len(each) > 1 {
		r.audits = audit.NewGroup(cmp.Or(cfg.Audit.Delay, setup.DefaultAuditDelay), setup.SpoolDir(each[0]))
	}

	successful := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "outbox_relay_config_last_reload_successful",
		Help: "Whether the last reload succeeded (1), or failed and left the previous configuration running (0).",
	}, func() float64 {
		if r.failure.Load() != nil {
			return 0
		}
		return 1
	})
	inProgress := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "outbox_relay_config_reload_in_progress", Help: "1 while a reload is being checked or applied.",
	}, func() float64 {
		if r.inProgress.Load() {
			return 1
		}
		return 0
	})
	// Create both series now, so that they are exported as 0 before the first reload.
	r.reloads.WithLabelValues("success")
	r.reloads.WithLabelValues("failure")
	reg.MustRegister(r.reloads, inProgress, successful)
	return r
}

// Add returns the runner of one source. Call it for each of Config.Each in order, before the first Reload.
func (r *Reloader) Add(source *config.Config, flags setup.RunOptions, log *slog.Logger) *Runner {
	flags.Member, flags.Audits = r.leases.Add(flags.Identity(source).Name), r.audits
	flags.Running = &r.running
	runner := &Runner{
		cfg: source, flags: flags, log: log, reloading: &r.inProgress, reloadError: &r.failure,
		reportRevert: func(err error) { r.reportFailure(log, err) },
	}
	runner.open, runner.journal = runner.openLocked, status.NewJournal(runner.Status, log)
	// A failed source is restarted inside the process only so that the other sources can continue.
	runner.exitOnFailure = len(r.startCfg.Sources) == 0 || r.startCfg.OnHalt == config.OnHaltExit ||
		flags.DryRun || flags.UntilCaughtUp

	if flags.Sink == setup.SinkKafka {
		runner.location = setup.AbsoluteLocation(source)
	}
	if entries := r.startCfg.Sources; len(entries) > 0 {
		runner.entry = entries[len(r.runners)].Name
	}
	r.runners = append(r.runners, runner)
	return runner
}

// sources returns the present configuration of each runner.
func (r *Reloader) sources() (all []*config.Config) {
	for _, runner := range r.runners {
		all = append(all, runner.config())
	}
	return all
}

// Reload applies the configuration that load returns, or changes nothing. It logs, counts and returns the result.
// Calls wait for each other.
func (r *Reloader) Reload(ctx context.Context, load func() (*config.Config, error)) error {
	mysqlconn.RetryLogins() // even if the configuration turns out to be invalid

	r.reloading.Lock()
	defer r.reloading.Unlock()
	r.inProgress.Store(true)
	defer r.inProgress.Store(false)

	cfg, err := load()
	var changed map[*Runner]*config.Config
	if err == nil {
		changed, err = r.checkChanges(ctx, cfg)
	}

	if ctx.Err() != nil {
		// The process is stopping. A check that was interrupted says nothing about the configuration.
		return ctx.Err()
	}
	if err != nil {
		r.reportFailure(r.log, err)
		return err
	}

	// Clear the last failure first, because a runner that reverts to its old rules stores a new failure.
	r.failure.Store(nil)
	r.running.Store(new(cfg.Each()))
	r.apply(ctx, changed)
	select {
	case r.reloaded <- struct{}{}:
	default:
	}

	// The message appears if either the old or the new log level allows it.
	var level slog.Level
	_ = level.UnmarshalText([]byte(cfg.Log.Level)) // checked by config
	r.level.Set(min(level, r.level.Level()))
	r.log.Info("configuration reloaded", "rules_changed", len(changed) > 0, "log_level", cfg.Log.Level)
	r.level.Set(level)

	r.reloads.WithLabelValues("success").Inc()
	if failure := r.failure.Load(); failure != nil {
		return errors.New(failure.Line())
	}
	return nil
}

// apply replaces the relays whose rules have changed, and has the others retry their halts. The relays that gain a
// table come last, so that a rule which moves between two sources is not published by both at once.
func (r *Reloader) apply(ctx context.Context, changed map[*Runner]*config.Config) {
	var others, replaced sync.WaitGroup
	var later []*Runner
	for _, runner := range r.runners {
		switch source := changed[runner]; {
		case source == nil:
			others.Go(func() { runner.retryHalt(ctx) })
		case len(gaps.Outside(setup.NamesOf(source), setup.NamesOf(runner.config()))) > 0:
			later = append(later, runner)
		default:
			replaced.Go(func() { runner.replace(source) })
		}
	}
	replaced.Wait()

	for _, runner := range later {
		others.Go(func() { runner.replace(changed[runner]) })
	}
	others.Wait()
}

// reportFailure logs and counts a failed reload, and keeps the error for the status.
func (r *Reloader) reportFailure(log *slog.Logger, err error) {
	log.Error("reload failed; the previous configuration keeps running", "err", status.Sentence(err))
	failure := problem.From(problem.ReloadFailed, err)
	failure.What = strings.Join(strings.Fields(failure.What), " ")
	r.failure.Store(&failure)
	r.reloads.WithLabelValues("failure").Inc()
}

// checkChanges checks cfg against the servers, and returns the new configuration of each runner whose rules differ.
func (r *Reloader) checkChanges(ctx context.Context, cfg *config.Config) (map[*Runner]*config.Config, error) {
	needRestart := slices.DeleteFunc(config.Changes(r.startCfg, cfg), func(key string) bool {
		return ruleKeys.MatchString(key) || harmlessKeys.MatchString(key)
	})
	if len(needRestart) > 0 {
		return nil, problem.Wrap(fmt.Errorf("these keys need a restart: %s", strings.Join(needRestart, ", ")),
			problem.Do("restart the relay, or change them back and reload"))
	}

	ctx, cancel := context.WithTimeout(ctx, reloadCheckTimeout)
	defer cancel()
	changed := map[*Runner]*config.Config{}
	for i, source := range cfg.Each() {
		if runner := r.runners[i]; slices.ContainsFunc(config.Changes(runner.config(), source), ruleKeys.MatchString) {
			changed[runner] = source
		}
	}

	checkedElsewhere := sourcesCheckedElsewhere(changed)
	var g errgroup.Group
	for runner, source := range changed {
		runner.log.Info("checking the new rules")
		g.Go(func() (err error) {
			if checkedElsewhere[runner] {
				err = runner.canReloadWhileDown()
			} else {
				err = runner.checkRules(ctx, source)
			}
			if err != nil {
				return fmt.Errorf("relay %s: %w", source.Name, err)
			}
			return nil
		})
	}
	return changed, g.Wait()
}

// retryHalt restarts a halted relay whose rules have not changed, unless the relay retries the halt by itself. The
// operator may have removed a cause outside the rules, such as a topic's size limit.
func (r *Runner) retryHalt(ctx context.Context) {
	st := r.relayStatus()
	if st.Halt == nil || st.Halt.Retrying {
		return
	}

	err := r.canRestart(ctx)
	if st.Halt.PoisonReason == "" && (st.Sink.InFlightRecords > 0 || st.Stall != nil) {
		err = errors.New("earlier rows still wait for Kafka, and the source may not have them again")
	}
	if err != nil {
		r.log.Warn("not retrying the halt", "err", status.Sentence(err))
		return
	}

	r.log.Info("retrying the halt")
	r.replace(r.config())
}

// canRestart returns an error if replacing the relay now could lose or repeat rows.
func (r *Runner) canRestart(ctx context.Context) error {
	if reason := r.relayStatus().Checkpoint.Error; reason != "" {
		return problem.Wrap(fmt.Errorf("it cannot save its checkpoint: %s", reason), problem.Do("reload once it can"))
	}
	return r.current().CanRestart(ctx)
}

func kafkaUnusable(i preflight.Item) bool {
	return (i.ID.Is(checks.Kafka, checks.Topics) || i.ID.Is(checks.Kafka, checks.Brokers)) && i.State != preflight.OK
}

// sameFinding reports whether two runs of the checks found the same thing. Details are compared only for a finding
// about a rule, and without the rule's index, which an edit may have moved. Other details contain figures that vary.
func sameFinding(a, b preflight.Item) bool {
	if a.ID != b.ID || a.State != b.State || a.Area != b.Area { // the area tells servers apart
		return false
	}
	aboutRule := check.ComparesTable(a) || a.ID.Is(checks.Marking, checks.Table) || a.ID.Is(checks.Registry, checks.Schema)
	return !aboutRule || ruleIndex.ReplaceAllString(a.Detail, "") == ruleIndex.ReplaceAllString(b.Detail, "")
}

// checkRules returns an error unless the relay can switch to cfg now. It runs the checks of the check command.
func (r *Runner) checkRules(ctx context.Context, cfg *config.Config) error {
	if err := r.canRestart(ctx); err != nil {
		return err
	}

	flags := r.flags
	report, err := check.Run(ctx, cfg, flags)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(report.Items, check.ComparesTable) {
		return problem.Wrap(errors.New("cannot compare the rules with the tables"),
			problem.Do("reload when MySQL responds"))
	}
	// Without Kafka, the topics would be unchecked, and the rows in flight could be published under both sets of rules.
	if flags.Sink == setup.SinkKafka && slices.ContainsFunc(report.Items, kafkaUnusable) {
		return problem.Wrap(errors.New("cannot compare the rules with the topics"),
			problem.Do("reload when Kafka responds"))
	}
	if report.Count(preflight.Failed) == 0 {
		return ctx.Err()
	}

	// A check that also fails with the running configuration is not the fault of the new rules, and must not block them.
	running, err := check.Run(ctx, r.config(), flags)
	if err != nil {
		return err
	}
	var failures []preflight.Item
	for _, i := range report.Items {
		same := func(old preflight.Item) bool { return sameFinding(old, i) }
		// Rows that wait for one topic are safe, and the other topics continue, so the new rules can be used.
		if i.State == preflight.Failed && !check.AboutRowTopic(i) && !slices.ContainsFunc(running.Items, same) {
			failures = append(failures, i)
		}
	}
	if len(failures) > 0 {
		return reloadRefusal(failures)
	}
	return ctx.Err()
}

// reloadRefusal returns the error for new rules that fail the given checks. The remedies stay separate steps, because a
// command inside a sentence would be printed with a full stop, which changes its last argument.
func reloadRefusal(failures []preflight.Item) error {
	var findings []string
	var steps problem.Steps
	for _, item := range failures {
		findings = append(findings, findingOf(&item))
		for _, step := range stepsOfItem(&item) {
			if step != problem.Reload && !slices.Contains(steps, step) {
				steps = append(steps, step)
			}
		}
	}

	if len(steps) > 0 { // otherwise the problem gets its default step
		steps = append(steps, problem.Do("then reload; do not restart until a reload succeeds").Restarting())
	}
	return problem.Wrap(errors.New(problem.Join(findings...)), steps...)
}
