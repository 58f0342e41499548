package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"slices"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/app"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/app/start"
	"outbox-relay/internal/app/systemd"
	"outbox-relay/internal/report"
	"outbox-relay/internal/support/async"
	"outbox-relay/relay"
	"outbox-relay/relay/fleet"
	"outbox-relay/relay/httpd"
)

func (a *cli) runCommand() *cobra.Command {
	f := setup.RunOptions{Stdout: a.out}
	var assumed []string
	var timeout timeLimit
	c := &cobra.Command{
		Use:   "run",
		Short: "Publish outbox rows until stopped",
		Long: `Publish outbox rows until stopped. On SIGTERM or SIGINT the relay waits for acknowledgements, saves the
checkpoint and exits 0. After 20 s, or at a second signal, it exits 1. SIGHUP reloads tables, poison and log.level; a
bad file changes nothing.

To try your rules, use --dry-run. It prints the records that come after the checkpoint, or after source.start if there
is none. It stores nothing, takes no leader lease, opens no HTTP port and exits at a halt.

--sink stdout also prints records, but resumes after the previous stdout run. It has its own checkpoint and lease. Its
first run starts from a copy of the Kafka run's checkpoint. Neither option keeps a row from reaching Kafka.
A stdout run listens on http.address if that is free, and a Kafka run then cannot start: give it another port.

Exit codes: 0 stopped cleanly, 1 frozen or other failure, 3 the source cannot continue, 4 poison row, 5 another relay
of this name is active (--no-standby), 64 usage, 78 configuration. A halt exits with 3 or 4 only under on_halt: exit,
--until-caught-up or --dry-run. With --until-caught-up, a stop by a signal exits with 1.`,
		Args: noArgs,
		RunE: func(*cobra.Command, []string) error {
			if f.Sink != setup.SinkKafka && f.Sink != setup.SinkStdout {
				return usageError{fmt.Errorf("--sink is kafka or stdout, not %q", f.Sink)}
			}
			if timeout > 0 && !f.UntilCaughtUp {
				return usageError{errors.New("--timeout needs --until-caught-up")}
			}
			a.dryRun = f.DryRun
			if f.DryRun {
				f.Sink = setup.SinkStdout
			}
			return a.run(f, timeout, func() (*config.Config, error) { return a.loadForRun(f, assumed) })
		},
	}
	flags := c.Flags()
	flags.StringVar((*string)(&f.Sink), "sink", "kafka", "where records go: kafka, or stdout as JSON lines")
	flags.BoolVar(&f.DryRun, "dry-run", false, "print records as JSON lines; store nothing and take no lease")
	flags.BoolVar(&f.UntilCaughtUp, "until-caught-up", false, "stop once the rows committed so far are published")
	flags.Var(&timeout, "timeout", "with --until-caught-up, stop after this long and exit 1 with the reason")
	flags.BoolVar(&f.NoStandby, "no-standby", false, "exit 5 instead of waiting while another relay is active")
	flags.StringArrayVar(&assumed, "assume-columns", nil, "end a columns_unknown halt, which prints the value to use")
	return c
}

// loadForRun loads the configuration and adds the values of --assume-columns.
func (a *cli) loadForRun(f setup.RunOptions, assumed []string) (*config.Config, error) {
	cfg, err := a.loadChecked(func(cfg *config.Config) []config.Fault {
		return append(setup.RuleFaults(cfg), cfg.FileFaults(f.Sink == setup.SinkKafka)...)
	})
	if err != nil {
		return nil, err
	}
	cfg.Source.AssumeColumns = slices.Concat(cfg.Source.AssumeColumns, assumed)
	for i, s := range cfg.Sources {
		cfg.Sources[i].AssumeColumns = slices.Concat(s.AssumeColumns, assumed)
	}
	return cfg, nil
}

// run builds the relay and its HTTP server and runs them until a signal, a halt or an error.
func (a *cli) run(f setup.RunOptions, timeout timeLimit, load func() (*config.Config, error)) error {
	hangups := make(chan os.Signal, 1)
	if !f.DryRun { // a dry run ends with its terminal
		signal.Notify(hangups, syscall.SIGHUP)
	}
	cfg, err := a.loadForStart(f, load)
	if cfg == nil || err != nil {
		return err
	}
	log := a.logger(cfg)
	each := cfg.Each()
	f.Flags, _ = a.configFlags(cfg)
	limitMemory(cfg)
	limitProcessors(cfg)
	reg := prometheus.NewRegistry()
	reg.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))

	ctx, cancel := signalContext(log)
	defer cancel()
	v, c := buildVersion()
	h := httpOptions(cfg.HTTP, log)
	h.Gatherer, h.Version = reg, v
	if len(cfg.Sources) > 0 {
		h.Name = cfg.Name
	}
	stopTracing, err := f.StartTracing(cfg, v, log, reg)
	if err != nil {
		return err
	}
	defer stopTracing()
	reloader := app.NewReloader(cfg, log, &a.level, reg)
	var members []*fleet.Member
	var journals []*report.Journal
	for _, one := range each {
		m, err := member(cfg, one, f, reloader, log, reg)
		if err != nil {
			return err
		}
		journal := report.NewJournal(m.Status, sourceLog(cfg, one, log))
		members, journals = append(members, m), append(journals, journal)
		h.Relays = append(h.Relays, journaled{m, journal})
	}
	probe := app.NewPodProbe(reloader)
	h.PodReady = probe.Ready
	go probe.Run(ctx)
	address := "none"
	if !f.DryRun {
		server, err := httpd.Listen(h)
		switch {
		case err == nil:
			defer server.Close()
			go serve(server, log)
			address = server.Addr()
		case f.Sink == setup.SinkStdout: // the Kafka run may have the port
			log.Warn("running without an HTTP server", "err", err)
		default:
			return err
		}
	} else {
		log.Info("dry run: nothing is published, and the checkpoint is kept in memory only")
	}
	go systemd.Notify(ctx, members, log)
	log.Info("outbox-relay starts", "name", cfg.Name, "version", v, "commit", c, "http", address, "sources", len(each))
	for _, journal := range journals {
		go journal.Run(ctx) // nothing waits for it, because the status of a frozen relay may never return
	}
	defer async.Start(ctx, reloader.WatchOverlaps)()
	defer async.Start(ctx, reloader.WatchCertificates)()
	defer onSignal(ctx, hangups, func(ctx context.Context) { _ = reloader.Reload(ctx, load) })() // it logs a failure
	defer async.Start(ctx, func(ctx context.Context) {
		reload := func(ctx context.Context) error { return reloader.Reload(ctx, load) }
		if err := systemd.ServeReloads(ctx, reload); err != nil {
			log.Warn("cannot serve systemctl reload", "err", err)
		}
	})()
	if err = runWithin(ctx, timeout, members); errors.Is(err, relay.ErrFrozen) {
		exitAfter(time.Second, log) // what follows may be frozen too
	}
	systemd.PauseBeforeExit(ctx, err, log)
	log.Info("outbox-relay ends")
	if err == nil && f.UntilCaughtUp && ctx.Err() != nil {
		return errors.New("stopped by a signal, so some rows may not be published yet; run the command again")
	}
	return err
}

// serve blocks until the server is closed.
func serve(server *httpd.Server, log *slog.Logger) {
	if err := server.Serve(); err != nil && !errors.Is(err, http.ErrServerClosed) {
		log.Error("the HTTP server failed", "err", err)
	}
}

// advisingRunner gives the commands in a relay's error the flags of its source.
type advisingRunner struct {
	*app.Runner

	flags setup.RunOptions
}

func (r advisingRunner) Run(ctx context.Context) error {
	return completeHint(r.Runner.Run(ctx), r.flags)
}

// journaled lets the HTTP server report the repairs of a source to its journal.
type journaled struct {
	*fleet.Member

	journal *report.Journal
}

func (j journaled) BeginRepair(id string) func(*report.Repair) { return j.journal.BeginRepair(id) }

// sourceLog adds the name of a source to the log, if the configuration has several.
func sourceLog(cfg, one *config.Config, log *slog.Logger) *slog.Logger {
	if len(cfg.Sources) == 0 {
		return log
	}
	return log.With("source", one.Name)
}

// member creates the relay of one source. With several sources, one that fails is restarted while the others continue.
func member(
	cfg, one *config.Config, f setup.RunOptions, reloader *app.Reloader, log *slog.Logger, reg prometheus.Registerer,
) (*fleet.Member, error) {
	several := len(cfg.Sources) > 0
	if log = sourceLog(cfg, one, log); several {
		f.Source = one.Name
	}
	switch err := f.CheckStart(one); {
	case errors.As(err, new(setup.ConfigError)): // neither a file nor source.start
		elsewhere := start.CheckOtherStores(context.Background(), one, f, start.OtherStoresTimeout)
		return nil, completeHint(cmp.Or(elsewhere, err), f)
	case err != nil && !several:
		return nil, completeHint(err, f)
	}
	named := prometheus.WrapRegistererWith(prometheus.Labels{"source": one.Name}, reg)
	named.MustRegister(buildInfo())
	runner := advisingRunner{reloader.Add(one, f, log), f}
	m, err := fleet.New(fleet.Options{
		Name: one.Name, Registerer: named, Logger: log,
		Exit: !several || cfg.OnHalt == config.OnHaltExit || f.DryRun || f.UntilCaughtUp,
		Open: func(reg prometheus.Registerer) (fleet.Runner, error) { return runner, runner.Open(reg) },
	})
	named.MustRegister(&report.Gauge{Status: m.Status}, app.CertificateGauges{Runner: runner.Runner})
	return m, err
}

// limitMemory sets the garbage collector's limit from what the configuration allows to be held, unless the environment sets it.
func limitMemory(cfg *config.Config) {
	const (
		base = 20 << 20 // code, stacks, connection buffers and one request per broker being encoded
		more = 2 << 20  // of each further source: connections and their buffers

		moreAudit = 1700 << 10 // of each further audit: its binlog reader and connections
	)
	limit := base + int64(cfg.Limits.Buffer) + more*int64(max(len(cfg.Sources)-1, 0))
	if cfg.Audit.Enabled {
		limit += moreAudit * int64(max(len(cfg.Sources)-1, 0))
	}
	if cfg.Tracing.Enabled {
		limit += setup.TracingMemory
	}
	switch {
	case os.Getenv("GOMEMLIMIT") != "":
	case cfg.Audit.Enabled, slices.ContainsFunc(cfg.Each(), cleansUp):
		keepRoomForGarbage(limit)
	default:
		debug.SetMemoryLimit(limit)
	}
}

// cleansUp reports whether a source marks or deletes rows.
func cleansUp(source *config.Config) bool {
	return slices.ContainsFunc(source.Tables, func(t config.Table) bool {
		return t.AfterPublish.Action == config.ActionMark || t.AfterPublish.Action == config.ActionDelete
	})
}

// limitProcessors gives each source one processor, unless the environment sets their number. Its goroutines then hand
// records on without waking another thread, and find them in their core's caches. Each audit gets one more, because
// records would otherwise wait for the time slices of its passes.
func limitProcessors(cfg *config.Config) {
	n := max(len(cfg.Sources), 1)
	if cfg.Audit.Enabled {
		n *= 2
	}
	if os.Getenv("GOMAXPROCS") == "" && n < runtime.GOMAXPROCS(0) { // a call that changes nothing would still end the runtime's own following of the container's limit
		runtime.GOMAXPROCS(n)
	}
}

func (a *cli) logger(cfg *config.Config) *slog.Logger {
	_ = a.level.UnmarshalText([]byte(cfg.Log.Level)) // checked by config
	o := &slog.HandlerOptions{Level: &a.level, ReplaceAttr: errorAsText}
	if cfg.Log.Format == "json" {
		return slog.New(slog.NewJSONHandler(a.err, o))
	}
	return slog.New(slog.NewTextHandler(a.err, o))
}

// errorAsText logs only an error's message. The text handler would add the stack trace that go-mysql's errors carry.
func errorAsText(_ []string, attr slog.Attr) slog.Attr {
	if err, ok := attr.Value.Any().(error); ok {
		attr.Value = slog.StringValue(fmt.Sprint(err))
	}
	return attr
}

func buildInfo() prometheus.Collector {
	v, c := buildVersion()
	g := prometheus.NewGauge(prometheus.GaugeOpts{Name: "outbox_relay_build_info", Help: "Version of the relay.", ConstLabels: prometheus.Labels{"version": v, "commit": c, "go": runtime.Version()}})
	g.Set(1)
	return g
}
