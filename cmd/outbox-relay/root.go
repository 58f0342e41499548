package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
)

// cli holds what all subcommands share.
type cli struct {
	out, err io.Writer
	json     *jsonOutput // the same as out, or nil without --json
	file     string
	sets     []string // the values of --set, after those that the shorthands stand for
	mysql    string
	brokers  string
	command  *cobra.Command // the one that runs
	level    slog.LevelVar
	jsonLog  bool // log.format is json, as far as the configuration could be read
	dryRun   bool // run --dry-run, which needs no broker

	checked  *config.Config // of the last load, also if that failed; may be nil
	anchored *config.Config // whose checkpoint.path was found in another directory; may be nil
}

// execute runs the command line and returns the exit code and the error that is still to be printed.
func execute(args []string, out, errOut io.Writer) (int, error) {
	a := &cli{out: out, err: errOut, jsonLog: jsonLogOverride(args)}
	if asksForJSON(args) {
		a.json = &jsonOutput{to: out}
		a.out = a.json
	}
	root := a.rootCommand()
	useOverview(root)
	root.SetArgs(args)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	command, err := root.ExecuteContextC(ctx)
	err = a.referToFlags(err)
	if errors.As(err, new(usageError)) {
		err = fmt.Errorf("%w; see %s --help", err, command.CommandPath())
	}
	if failed := a.returnFiles(); err == nil {
		err = failed
	}

	a.printFailure(0, "", err)
	code := exitCodeOf(command, err)
	if errors.Is(err, errReported) {
		return exitFailure, nil
	}
	if err != nil && a.jsonLog {
		slog.New(slog.NewJSONHandler(errOut, nil)).Error("command failed", "err", message(err), "exit_code", code)
		return code, nil
	}
	return code, err
}

// rootCommand is the command with all subcommands.
func (a *cli) rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:   "outbox-relay",
		Short: "Publish the rows of MySQL outbox tables to Kafka, in order per key",
		Long: `outbox-relay publishes the rows of MySQL outbox tables to Kafka, in order for each key. It reads the rows from
the binlog, or it polls the tables. After a crash it resumes from its last checkpoint.

` + firstSteps,
		SilenceErrors: true, SilenceUsage: true, Version: versionLine(),
		PersistentPreRun: func(c *cobra.Command, _ []string) {
			a.command = c
			a.expandServerFlags()
			if a.json != nil {
				a.json.reportSignals(c)
			}
		},
		Args: noArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if c.Flags().NFlag() > 0 { // a container's arguments replace "run", and exit code 0 would look like success
				return usageError{errNoCommand}
			}
			return c.Help()
		},
	}
	root.SetVersionTemplate("{{.Version}}\n")
	root.SetOut(a.out)
	root.SetErr(a.err)
	root.SetFlagErrorFunc(flagError)

	flags := root.PersistentFlags()
	flags.StringVarP(&a.file, "config", "c", "",
		"the configuration file (default ./outbox-relay.yaml, then /etc/outbox-relay/outbox-relay.yaml)")
	flags.StringArrayVar(&a.sets, "set", nil, "override one setting, as in --set kafka.linger=5ms; may be repeated")
	flags.StringVar(&a.mysql, "mysql", "",
		"the MySQL server, as mysql://USER@HOST[:PORT] or a DSN; the password is read from MYSQL_PASSWORD")
	flags.StringVar(&a.brokers, "brokers", "",
		"the Kafka brokers, as HOST:PORT, separated by commas; a SASL password is read from KAFKA_SASL_PASSWORD")

	addGroup(root, "When something is wrong", a.statusCommand(), a.fixCommand())
	addGroup(root, "Set up", a.tableSchemaCommand(), a.initCommand(), a.configCommand(), a.checkCommand())
	addGroup(root, "Run", a.runCommand(), a.pauseCommand(), a.resumeCommand(), a.switchModeCommand())
	addGroup(root, "Find rows", a.verifyCommand(), a.traceCommand(), a.watchCommand())
	addGroup(root, "Repair",
		a.replayCommand(), a.deadLetterCommand(), a.checkpointCommand(), a.skipCommand(), a.dismissCommand())
	root.AddCommand(a.versionCommand(), a.manCommand(), reloadUnitCommand())
	teach(root)
	a.complete(root)
	printSwitchesPlainly(root)
	return root
}

// addGroup adds commands that "help all" lists under one title.
func addGroup(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title + ":"})
	for _, c := range commands {
		c.GroupID = title
		root.AddCommand(c)
	}
}

// yesFlag adds --yes and -y.
func yesFlag(c *cobra.Command, yes *bool, usage string) {
	c.Flags().BoolVarP(yes, "yes", "y", false, usage)
}

// oneArg requires one argument that is not empty.
func oneArg(usage string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if len(args) != 1 || args[0] == "" {
			return usageError{errors.New(usage)}
		}
		return nil
	}
}

func (a *cli) load() (*config.Config, error) { return a.loadChecked(setup.RuleFaults) }

func (a *cli) loadChecked(check func(*config.Config) []config.Fault) (*config.Config, error) {
	cfg, err := config.Load(a.withKafkaPassword(config.Options{
		File: a.file, Env: os.Environ(), Sets: a.sets, Warn: a.warnOfConfig, WithoutKafka: a.dryRun,
		Check: func(cfg *config.Config) []config.Fault {
			a.jsonLog = cfg.Log.Format == "json" // also known when other keys are wrong
			a.checked = cfg
			return check(cfg)
		},
	}))
	if err == nil && a.mysql != "" {
		usePasswordVariable(cfg)
	}
	if err == nil {
		err = a.locateCheckpoint(cfg)
	}
	if err == nil {
		a.matchTableCase(a.command, cfg)
	}
	return cfg, err
}

// jsonLogOverride reports whether the environment or --set asks for JSON logs. It decides the format of errors that
// occur before the configuration file is read.
func jsonLogOverride(args []string) bool {
	format := os.Getenv(config.EnvPrefix + "LOG__FORMAT")
	for _, arg := range args {
		if value, found := strings.CutPrefix(strings.TrimPrefix(arg, "--set="), "log.format="); found {
			format = value
		}
	}
	return format == "json"
}

func (a *cli) configCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "config",
		Short: "Print the configuration, an example or the grants, or convert with from-debezium",
		Long: `Print the configuration, an example of one, or the privileges that it needs, or convert the configuration of a
Debezium connector. To validate a configuration and test it against your servers, run "outbox-relay check".`,
		Args: noArgs,
		RunE: func(c *cobra.Command, _ []string) error { return c.Help() },
	}
	c.AddCommand(
		&cobra.Command{
			Use: "print", Short: "Print the effective configuration, with secrets masked", Args: noArgs,
			RunE: func(*cobra.Command, []string) error {
				cfg, err := a.load()
				if err != nil {
					return err
				}
				_, err = a.out.Write(config.Print(cfg))
				return err
			},
		},
		&cobra.Command{
			Use: "example", Short: "Print an example configuration that explains every setting", Args: noArgs,
			RunE: func(*cobra.Command, []string) error {
				_, err := a.out.Write(config.Example())
				return err
			},
		},
		a.grantsCommand(),
		a.fromDebeziumCommand(),
		a.configSchemaCommand(),
	)
	return c
}
