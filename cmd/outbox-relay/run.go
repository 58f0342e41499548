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
	"slices"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/app"
	"outbox-relay/internal/app/httpd"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/app/start"
	"outbox-relay/internal/app/systemd"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/async"
	"outbox-relay/relay"
)

func (a *cli) runCommand() *cobra.Command {
	opts := setup.RunOptions{Stdout: a.out}
	var assumed []string
	var timeout timeLimit
	c := &cobra.Command{
		Use:   "run [DATABASE.TABLE...]",
		Short: "Publish outbox rows until stopped",
		Long: `Publish the rows of your outbox tables to Kafka until the relay is stopped.

The settings come from the configuration file, which "outbox-relay init" writes. To try the relay without a file, pass
the table, --mysql and --brokers. The first start then also needs --set source.start=snapshot to publish the existing
rows too, or --set source.start=latest for new rows only. See docs/run/deploy.md#trying-the-relay-without-a-file.

On SIGTERM or SIGINT, the relay waits for Kafka's acknowledgements, saves its checkpoint and exits. If that takes more
than 20 seconds, or if a second signal arrives, it exits with 1. On SIGHUP, it reloads the settings tables, poison,
log.level and source.start. If the file is invalid, the relay keeps its current settings.

It reads the binlog or the tables, and writes records and checkpoints. With after_publish, and in poll mode, it also
updates, deletes or archives outbox rows. While another relay with the same name is active, it waits as a standby.

Exit codes: 0 stopped cleanly, 1 the relay froze or failed, 3 halted because of the source, 4 halted at a poison row,
5 another relay is active (with --no-standby), 64 usage error, 78 configuration error. A halted relay exits only with
on_halt: exit, --until-caught-up or --dry-run. Otherwise it waits for you to resolve the problem.`,
		Example: `  outbox-relay run
  outbox-relay run --config /etc/outbox-relay/outbox-relay.yaml
  outbox-relay run shop.outbox_events --mysql mysql://relay@db1 --brokers k1:9092 --set source.start=snapshot
  outbox-relay run --dry-run --until-caught-up`,
		Args: a.tableArgs,
		RunE: func(*cobra.Command, []string) error {
			if !slices.Contains(setup.Sinks, opts.Sink) {
				return usageError{fmt.Errorf("--sink is %s, not %q", setup.SinkNames(), opts.Sink)}
			}
			if timeout > 0 && !opts.UntilCaughtUp {
				return usageError{errors.New("--timeout needs --until-caught-up")}
			}

			a.dryRun = opts.DryRun
			if opts.DryRun {
				opts.Sink = setup.SinkStdout
			}
			return a.run(opts, timeout, func() (*config.Config, error) { return a.loadForRun(opts, assumed) })
		},
	}

	flags := c.Flags()
	flags.StringVar((*string)(&opts.Sink), "sink", "kafka",
		`where to send the records: kafka, or stdout as JSON lines. A stdout run has its
own checkpoint and lease, so it keeps no row from reaching Kafka. It starts from
a copy of the Kafka run's checkpoint. Give it its own http.address, or the Kafka
run cannot start`)
	flags.BoolVar(&opts.DryRun, "dry-run", false,
		`try your rules: print the records after the checkpoint (or source.start) as JSON
lines. A dry run stores nothing, takes no leader lease and opens no HTTP port`)
	flags.BoolVar(&opts.UntilCaughtUp, "until-caught-up", false,
		"exit once the rows committed so far are published; exit with 1 if interrupted")
	flags.Var(&timeout, "timeout", "with --until-caught-up, exit with 1 after this long, and report the reason")
	flags.BoolVar(&opts.NoStandby, "no-standby", false, "exit with 5 instead of waiting while another relay is active")
	flags.StringArrayVar(&assumed, "assume-columns", nil, "resolve a columns_unknown halt with the value that it prints")
	return c
}

// loadForRun loads the configuration and adds the values of --assume-columns.
func (a *cli) loadForRun(opts setup.RunOptions, assumed []string) (*config.Config, error) {
	cfg, err := a.loadChecked(func(cfg *config.Config) []config.Fault {
		return append(setup.RuleFaults(cfg), cfg.FileFaults(opts.Sink == setup.SinkKafka)...)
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

// run builds a relay for each source and the HTTP server, and runs them until a signal, a halt or an error. load reads
// the configuration, at the start and again at each reload.
func (a *cli) run(opts setup.RunOptions, timeout timeLimit, load func() (*config.Config, error)) error {
	// SIGHUP would kill the process, so it is caught first. A signal that arrives during the start waits in the channel.
	hangups := make(chan os.Signal, 1)
	if !opts.DryRun { // a dry run should end when its terminal closes
		signal.Notify(hangups, syscall.SIGHUP)
	}

	cfg, err := a.loadForStart(opts, load)
	if cfg == nil || err != nil { // both are nil if a signal has interrupted the wait for a file
		return err
	}

	log := a.logger(cfg)
	sources := cfg.Each()
	opts.Flags, _ = a.configFlags(cfg)
	opts.Tables = tableArguments(cfg)
	limitMemory(cfg)
	limitProcessors(cfg)
	reg := prometheus.NewRegistry()
	reg.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))

	ctx, cancel := signalContext(log)
	defer cancel()

	release, revision := buildVersion()
	httpOpts := httpOptions(cfg, log)
	httpOpts.Gatherer, httpOpts.Version = reg, release
	if len(cfg.Sources) > 0 {
		httpOpts.Name = cfg.Name
	}
	stopTracing, err := opts.StartTracing(cfg, release, log, reg)
	if err != nil {
		return err
	}
	defer stopTracing()

	// Create the relays. None of them runs yet.
	reloader := app.NewReloader(cfg, log, &a.level, reg)
	var runners []*app.Runner
	for _, source := range sources {
		runner, err := openRunner(cfg, source, opts, reloader, log, reg)
		if err != nil {
			return err
		}
		runners, httpOpts.Relays = append(runners, runner), append(httpOpts.Relays, runner)
	}

	// The HTTP server starts before the relays, so that it can report on a relay that is still waiting for its servers.
	probe := app.NewPodProbe(reloader)
	httpOpts.PodReady = probe.Ready
	go probe.Run(ctx)
	address := "none"
	if !opts.DryRun {
		server, err := httpd.Listen(httpOpts)
		switch {
		case err == nil:
			defer server.Close()
			go serve(server, log)
			address = server.Addr()
		case opts.Sink == setup.SinkStdout: // the Kafka run may have the port
			log.Warn("running without an HTTP server", "err", err)
		default:
			return err
		}
	}

	go systemd.Notify(ctx, runners, log)
	log.Info("outbox-relay starts", "name", cfg.Name, "version", release, "commit", revision, "http", address,
		"sources", len(sources), "config", describeFile(cfg), "checkpoint", describeCheckpoint(cfg, opts))
	if opts.DryRun {
		log.Info("dry run: nothing is published, and the checkpoint is kept in memory only")
	}

	// Start the background tasks. Each defer starts its task here, and stops the task when run returns.
	for _, runner := range runners {
		go runner.RunJournal(ctx) // nothing waits for it, because the status of a frozen relay may never return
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

	// Rows are published during this call, which blocks until every relay has ended.
	if err = runWithin(ctx, timeout, runners); errors.Is(err, relay.ErrFrozen) {
		exitAfter(time.Second, log) // the rest of the shutdown may be frozen too
	}

	systemd.PauseBeforeExit(ctx, err, log)
	log.Info("outbox-relay ends")
	if err == nil && opts.UntilCaughtUp && ctx.Err() != nil {
		return errors.New("stopped by a signal, so some rows may not be published yet; run the command again")
	}
	return err
}

// describeCheckpoint returns where the run saves its checkpoint. The path of a file is absolute.
func describeCheckpoint(cfg *config.Config, opts setup.RunOptions) string {
	switch {
	case opts.DryRun:
		return "none"
	case len(cfg.Sources) > 0:
		return "one for each source"
	}
	return setup.AbsoluteLocation(opts.Identity(cfg))
}

// serve blocks until the server is closed.
func serve(server *httpd.Server, log *slog.Logger) {
	if err := server.Serve(); err != nil && !errors.Is(err, http.ErrServerClosed) {
		log.Error("the HTTP server failed", "err", err)
	}
}

// openRunner creates the runner of one source, without starting it. cfg is the configuration of the whole process.
func openRunner(
	cfg, source *config.Config, opts setup.RunOptions, reloader *app.Reloader, log *slog.Logger,
	reg prometheus.Registerer,
) (*app.Runner, error) {
	several := len(cfg.Sources) > 0
	if several {
		log = log.With("source", source.Name)
		opts.Source, opts.Process = source.Name, cfg
	}

	if err := start.PassUnused(context.Background(), source, opts, log); err != nil {
		return nil, err
	}

	// Report the mistakes that can be found without a server now. With several sources, however, one unusable checkpoint
	// file must not keep the other sources from starting.
	switch err := opts.CheckStart(source); {
	case errors.As(err, new(setup.ConfigError)): // there is neither a checkpoint file nor source.start
		// If the checkpoint is in another store, the advice to set source.start would be wrong.
		elsewhere := start.CheckOtherStores(context.Background(), source, opts, start.OtherStoresTimeout)
		return nil, opts.CompleteError(cmp.Or(elsewhere, err))
	case err != nil && !several:
		return nil, opts.CompleteError(err)
	}

	sourceReg := prometheus.WrapRegistererWith(prometheus.Labels{"source": source.Name}, reg)
	runner := reloader.Add(source, opts, log)
	if err := runner.Open(sourceReg); err != nil {
		return nil, err
	}
	sourceReg.MustRegister(buildInfo(), &status.Collector{Relay: runner}, app.CertificateGauges{Runner: runner})
	return runner, nil
}

// limitProcessors gives each source one processor, unless GOMAXPROCS is set. A source's goroutines then pass records to
// each other without waking another thread, and find the records in their core's caches. Each audit gets one more
// processor, because records would otherwise wait for the time slices of the audit's passes.
func limitProcessors(cfg *config.Config) {
	n := max(len(cfg.Sources), 1)
	if cfg.Audit.Enabled {
		n *= 2
	}

	// Any call that sets GOMAXPROCS stops the runtime from following the container's CPU limit, so avoid a needless one.
	if os.Getenv("GOMAXPROCS") == "" && n < runtime.GOMAXPROCS(0) {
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
