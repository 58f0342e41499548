package main

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/adopt/scaffold"
	"outbox-relay/internal/app/setup"
)

// The table arguments, --mysql and --brokers are shorthands for --set. They are expanded before a command runs, so that
// loading, reloading and the printed commands only have to deal with cli.file and cli.sets.

// noFile, as the value of --config, keeps a command from reading a default file, which may belong to another relay.
const noFile = os.DevNull

// socketPath matches a value of --mysql that is, or ends in, the path of a Unix socket, and does not use "?socket=".
var socketPath = regexp.MustCompile(`^/|^[^?]*\.sock$`)

// tableArgs accepts tables as arguments, in place of a configuration file. Each table gets the default rule.
func (a *cli) tableArgs(c *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	if slices.ContainsFunc(a.sets, func(set string) bool { return !strings.Contains(set, "=") }) {
		return usageError{errors.New("--set takes KEY=VALUE, without spaces")} // the argument is probably that value
	}
	tables, err := parseTableNames(args)
	if err != nil {
		return usageError{err}
	}
	if a.namesFile() {
		return usageError{fmt.Errorf("%s takes either a table or a configuration file, but not both; "+
			"remove the table, or remove --config and %sCONFIG_FILE", c.Name(), config.EnvPrefix)}
	}

	var sets []string
	if os.Getenv(config.EnvPrefix+"NAME") == "" { // relays with the same name would share one leader lease
		sets = append(sets, "name="+scaffold.Name(tables))
	}
	for i, table := range args {
		sets = append(sets, fmt.Sprintf("tables.%d.table=%s", i, table))
	}
	a.file, a.sets = noFile, append(sets, a.sets...)
	return nil
}

// expandServerFlags turns --mysql and --brokers into settings. An explicit --set comes later, and so it wins.
func (a *cli) expandServerFlags() { a.sets = append(a.serverSettings(), a.sets...) }

// serverSettings returns the settings that --mysql and --brokers stand for.
func (a *cli) serverSettings() (sets []string) {
	if a.mysql != "" {
		sets = append(sets, "source.address="+a.mysql)
	}
	if a.brokers != "" {
		sets = append(sets, "kafka.brokers="+a.brokers)
	}
	return sets
}

// namesFile reports whether the configuration file was chosen explicitly.
func (a *cli) namesFile() bool {
	return a.file != "" || os.Getenv(config.EnvPrefix+"CONFIG_FILE") != ""
}

func hasFile(cfg *config.Config) bool { return cfg.File != "" && cfg.File != noFile }

// describeFile returns the absolute path of the configuration file, or "none".
func describeFile(cfg *config.Config) string {
	if !hasFile(cfg) {
		return "none"
	}
	return setup.Absolute(cfg.File)
}

// usePasswordVariable takes the source's password from MYSQL_PASSWORD, unless the configuration provides one.
func usePasswordVariable(cfg *config.Config) {
	if cfg.Source.Password.Empty() && cfg.Source.Auth != config.AuthAWSIAM {
		cfg.Source.Password.Value = os.Getenv("MYSQL_PASSWORD")
	}
}

// withKafkaPassword lets --brokers take the SASL password from KAFKA_SASL_PASSWORD, if the configuration needs a
// password and provides none. The variable may be meant for another program, so it is ignored in every other case.
func (a *cli) withKafkaPassword(o config.Options) config.Options {
	password := os.Getenv("KAFKA_SASL_PASSWORD")
	if a.brokers == "" || password == "" {
		return o
	}

	trial := o
	trial.Warn, trial.Check = nil, nil
	_, err := config.Load(trial)
	isPassword := func(f config.Fault) bool { return f.Path == "kafka.sasl.password" }
	if faults, ok := errors.AsType[*config.Faults](err); ok && slices.ContainsFunc(faults.List, isPassword) {
		o.Env = append(slices.Clip(o.Env), config.EnvPrefix+"KAFKA__SASL__PASSWORD="+password)
	}
	return o
}

// referToFlags rewrites a configuration error so that it refers to the flags that the user has typed or can type,
// instead of to the settings behind them.
func (a *cli) referToFlags(err error) error {
	noStart := a.file == noFile && a.checked != nil && a.checked.Source.Start == ""
	if noStart && errors.As(err, new(setup.ConfigError)) {
		return fmt.Errorf("%w; without a configuration file, use --set, as in --set source.start=snapshot", err)
	}
	faults, ok := errors.AsType[*config.Faults](err)
	if !ok {
		return err
	}

	for i := range faults.List {
		f := &faults.List[i]
		if a.mysql != "" && f.Origin == "--set source.address" {
			f.Origin = "--mysql"
		}
		if a.brokers != "" && f.Origin == "--set kafka.brokers" {
			f.Origin = "--brokers"
		}

		notGiven := f.Origin == "" && (faults.File == "" || faults.File == noFile)
		isLogin := f.Path == "source.address" || f.Path == "source.user"
		switch {
		case isLogin && socketPath.MatchString(a.mysql):
			f.Hint = "for a Unix socket, pass --mysql 'mysql://USER@localhost?socket=/PATH'"
		case notGiven && isLogin:
			f.Hint = "pass --mysql mysql://USER@HOST"
		case notGiven && f.Path == "" && a.mysql != "" && slices.Contains([]string{"run", "check"}, a.command.Name()):
			f.Message = "no table was given"
			f.Hint = "name the outbox table, as in " + a.command.CommandPath() + " shop.outbox_events --mysql ..."
		case f.Path == "kafka.sasl.password" && slices.Contains(a.sets, f.Path+"="): // pasted from status
			f.Hint = "export KAFKA_SASL_PASSWORD, and run the command again"
		case f.Path == "kafka.sasl.password" && notGiven && a.brokers != "":
			f.Hint = "export KAFKA_SASL_PASSWORD, or pass --set kafka.sasl.password_file=FILE"
		case f.Path == "kafka.sasl.password" && faults.File == noFile:
			f.Hint = "export " + config.EnvPrefix + "KAFKA__SASL__PASSWORD, or pass --set kafka.sasl.password_file=FILE"
		case notGiven && f.Path == "" && !slices.Contains([]string{"run", "check", "status"}, a.command.Name()):
			// The settings are not taken from the running relay, because whatever answers on its port could then choose the
			// server to which the password is sent.
			f.Hint = `if your relay runs without a file, run "outbox-relay init" with the same arguments as that relay, ` +
				"except any --set tables..., and save the output as outbox-relay.yaml in its directory; otherwise " + f.Hint
		case notGiven && f.Path == "kafka.brokers":
			f.Hint = "pass --brokers HOST:9092"
		}
	}
	return err
}
