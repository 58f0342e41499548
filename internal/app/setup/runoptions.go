package setup

import (
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"sync/atomic"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/readback/audit"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/tracing"
)

// Sink says where a run sends its records.
type Sink string

// The values of --sink.
const (
	SinkKafka  Sink = "kafka"
	SinkStdout Sink = "stdout"
)

// Sinks lists the values of --sink.
var Sinks = []Sink{SinkKafka, SinkStdout}

// SinkNames returns Sinks as a phrase for messages.
func SinkNames() string { return quote.Join(Sinks, " or ", func(s Sink) string { return string(s) }) }

// RunOptions are the settings of a run that come from the command line.
type RunOptions struct {
	Sink          Sink
	Stdout        io.Writer // where the stdout sink writes
	DryRun        bool      // with SinkStdout: store nothing, take no lease, and exit at a halt
	UntilCaughtUp bool
	NoStandby     bool
	Source        string // the value of --source in printed commands; empty with only one source
	Flags         string // --config and --set for printed commands, quoted, each after a space
	Tables        string // the tables of a relay without a configuration file, in the form of Flags; otherwise empty

	// Process is the configuration of the whole process, with all of its sources. It is nil with only one source.
	Process *config.Config
	// Running has the sources of Process, or those of the last reload. It is nil outside a running relay.
	Running *atomic.Pointer[[]*config.Config]

	// The running process sets these.
	Member *lease.Member // the lease among those of the process; may be nil
	Audits *audit.Group  // nil with one source

	Tracer *tracing.Tracer // set by StartTracing; may be nil
}

// Identity returns the configuration that names the run's checkpoint, lease and replica identity.
func (f RunOptions) Identity(cfg *config.Config) *config.Config {
	switch {
	case f.DryRun:
		return ForDryRun(cfg)
	case f.Sink == SinkStdout:
		return ForStdout(cfg)
	}
	return cfg
}

// CheckStart reports a damaged checkpoint file, or a missing one without source.start. It needs no server.
func (f RunOptions) CheckStart(cfg *config.Config) error {
	if f.Sink == SinkStdout && !f.DryRun {
		own := ForStdout(cfg)
		if _, err := os.Stat(own.Checkpoint.Path); err == nil {
			cfg = own
		}
	}
	return CheckStart(cfg)
}

// CompleteAdvice adds the flags that select this run to one whole command.
func (f RunOptions) CompleteAdvice(command string) string {
	return f.CommandFlags().Complete(command)
}

// CommandFlags returns the flags that select this run.
func (f RunOptions) CommandFlags() problem.Flags {
	return problem.Flags{Config: f.Flags, Source: f.Source, Stdout: f.Sink == SinkStdout, DryRun: f.DryRun}
}

// CompleteSteps adds the flags that select this run to the commands of steps. A relay without a configuration file has
// no rule to edit, so a step that runs init prints a whole file instead. That file must have all the relay's tables,
// because a table that is left out would no longer be published.
func (f RunOptions) CompleteSteps(steps problem.Steps) problem.Steps {
	steps = steps.Completed(f.CompleteAdvice)
	for i, step := range steps {
		if f.Tables != "" && strings.HasPrefix(step.Command, "outbox-relay init ") {
			steps[i].Text = "let init print a configuration for these columns, and save it as outbox-relay.yaml; then " +
				"stop the relay if it is running, and run it without arguments. To print the configuration, run"
			// The command has no redirection, because the shell would overwrite a file that may belong to another relay.
			steps[i].Command = f.CompleteAdvice("outbox-relay init" + f.Tables)
		}
	}
	return steps
}

// CompleteItems adds the flags that select this run to the commands of the items' steps, and writes their Remedy and
// Commands. Call it once for each item.
func (f RunOptions) CompleteItems(items []preflight.Item) {
	for i := range items {
		if item := &items[i]; len(item.Steps) > 0 {
			item.Steps = f.CompleteSteps(item.Steps)
			item.Remedy, item.Commands = checks.RemedyAndCommands(item.Steps)
		}
	}
}

// CompleteError adds the flags that select this run to the commands that a checkpoint error advises, and returns err.
func (f RunOptions) CompleteError(err error) error {
	if e, ok := errors.AsType[*checkpoint.Error](err); ok {
		if !strings.HasSuffix(e.Path, ".stdout") { // a stdout run also reads the Kafka run's checkpoint
			f.Sink = SinkKafka
		}
		_ = e.Advise(e.Advice().Completed(f.CompleteAdvice)...)
	}
	return err
}

// CheckMode returns a ConfigError if c was saved in the other mode.
func (f RunOptions) CheckMode(cfg *config.Config, c *checkpoint.Checkpoint) error {
	switch {
	case c.Polling == cfg.Source.Polls():
		return nil
	case c.Polling:
		return problem.Wrap(ConfigError("this relay has been polling, so it has no binlog position"),
			problem.Run(problem.Fix, "set source.mode to poll, or stop all its instances and run",
				f.CompleteAdvice("outbox-relay switch-mode binlog")))
	}
	return problem.Wrap(
		ConfigError("this relay has been reading the binlog, and polling would publish its unmarked rows again"),
		problem.Run(problem.Fix, "set source.mode to binlog, or stop all its instances and run",
			f.CompleteAdvice("outbox-relay switch-mode poll")))
}

// Sources returns the present configuration of each source of the process, or nil if there is only one source.
func (f RunOptions) Sources() []*config.Config {
	switch {
	case f.Process == nil:
		return nil
	case f.Running != nil:
		return slices.Clone(*f.Running.Load())
	}
	return f.Process.Each()
}
