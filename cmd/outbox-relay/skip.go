package main

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/app"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/status"
	"outbox-relay/relay"
)

// skipTimeout is longer than the relay itself waits for a skip to be stored.
const skipTimeout = 35 * time.Second

type skipFlags struct {
	source, sink, topic string
	deadLetter, stopped bool
}

func (a *cli) skipCommand() *cobra.Command {
	var f skipFlags
	c := &cobra.Command{
		Use:   "skip POSITION | --topic NAME",
		Short: "Skip the cause of a halt, or a stalled topic's waiting rows",
		Long: `Resolve a halt by skipping the row or the transactions that caused it. Skipped rows are not published. To
publish a row after correcting it, use "outbox-relay fix" instead.

POSITION must be the position of the current halt; "outbox-relay status --json" prints the exact command.
The position of a row (GTID#N, snapshot:TABLE:KEY#0 or poll:TABLE:KEY#0) skips only that row, not the rest
of its transaction. If the relay cannot identify the rows, the position is a GTID or a GTID set. If such a
skip may discard rows that the relay has not read, skip warns you, and status reports a possible loss.

It changes the relay that is running on this machine (http.address) and that relay's checkpoint.

Exit codes: 0 the skip is stored, 1 refused or not stored yet, 64 usage, 78 configuration.`,
		Example: `  outbox-relay skip 3e11fa47-71ca-11e1-9e33-c80aa9429562:23#1
  outbox-relay skip 3e11fa47-71ca-11e1-9e33-c80aa9429562:23#1 --dead-letter
  outbox-relay skip 3e11fa47-71ca-11e1-9e33-c80aa9429562:24-90 --source shard1
  outbox-relay skip --topic outbox.event.oder --dead-letter`,
		Args: func(c *cobra.Command, args []string) error {
			switch {
			case !c.Flags().Changed("topic"):
				return oneArg("skip takes one argument: the position of the halt")(c, args)
			case f.topic == "", len(args) > 0, f.stopped:
				return usageError{errors.New("skip --topic takes a topic's name, and cannot be combined with a position or " +
					"--stopped")}
			}
			return nil
		},
		RunE: func(_ *cobra.Command, args []string) error {
			if f.topic != "" {
				return a.pointToActive(a.skipTopic(f), f.source)
			}
			return a.pointToActive(a.skip(args[0], f), f.source)
		},
	}
	c.Flags().StringVar(&f.topic, "topic", "", "discard the rows that are waiting for this stalled topic, "+
		"and print how many.\n"+
		"Later rows for the topic will wait again. The relay must be running")
	c.Flags().BoolVar(&f.deadLetter, "dead-letter", false,
		"send the rows to poison.topic instead of discarding them, so that you can\n"+
			"redrive them later. The dead letter does not keep the value of a row that\n"+
			"exceeds limits.row or the size limit of poison.topic")
	c.Flags().BoolVar(&f.stopped, "stopped", false,
		"if the relay has exited at the halt: publish up to the halt, store the skip, and\n"+
			"stop. Implied by on_halt: exit")
	c.Flags().StringVar(&f.sink, "sink", "kafka", "if the relay has exited, the --sink that it was running with")
	sourceFlag(c, &f.source, "if there are several, status prints the one to use")
	return c
}

func (a *cli) skip(position string, f skipFlags) error {
	if !slices.Contains(setup.Sinks, setup.Sink(f.sink)) {
		return usageError{fmt.Errorf("--sink must be %s, not %q", setup.SinkNames(), f.sink)}
	}
	cfg, candidates, err := a.loadSources(f.source)
	if err != nil {
		return err
	}
	running, _, err := fetchStatus(cfg)
	absent := errors.Is(err, errNoRelay) || errors.Is(err, errRandomPort)
	switch {
	case absent && (f.stopped || cfg.OnHalt == config.OnHaltExit):
		flags, _ := a.configFlags(cfg)
		return a.skipStopped(position, f, flags)
	case err != nil:
		return err
	case len(candidates) > 1:
		halted := slices.DeleteFunc(running.Sources, func(s status.Status) bool {
			return s.Halt == nil || s.Halt.Position != position
		})
		if len(halted) != 1 {
			return fmt.Errorf("nothing was skipped: %d sources are halted at %q; "+
				"outbox-relay status prints the command for each halt", len(halted), position)
		}
		f.source = halted[0].Name
	}
	query := url.Values{
		"position": {position}, "dead_letter": {strconv.FormatBool(f.deadLetter)}, "source": {f.source},
	}
	return a.control(cfg.HTTP, "skip", query, skipTimeout)
}

func (a *cli) skipTopic(f skipFlags) error {
	cfg, candidates, err := a.loadSources(f.source)
	if err != nil {
		return err
	}
	running, _, err := fetchStatus(cfg)
	if err != nil {
		return err
	}
	if len(candidates) > 1 {
		stalled := slices.DeleteFunc(running.Sources, func(s status.Status) bool {
			return s.Stall == nil ||
				!slices.ContainsFunc(s.Stall.Topics, func(t status.StalledTopic) bool { return t.Topic == f.topic })
		})
		if len(stalled) != 1 {
			return fmt.Errorf("nothing was skipped: %d sources have rows waiting for topic %q; "+
				"outbox-relay status prints the command for each", len(stalled), f.topic)
		}
		f.source = stalled[0].Name
	}
	query := url.Values{"topic": {f.topic}, "dead_letter": {strconv.FormatBool(f.deadLetter)}, "source": {f.source}}
	return a.control(cfg.HTTP, "skip", query, skipTimeout)
}

func (a *cli) skipStopped(position string, f skipFlags, configFlags string) error {
	cfg, err := a.loadOne(f.source)
	if err != nil {
		return err
	}
	log := a.logger(cfg)
	ctx, cancel := signalContext(log)
	defer cancel()
	run := setup.RunOptions{Sink: setup.Sink(f.sink), Stdout: a.out, Source: f.source, Flags: configFlags}
	text, err := app.SkipStopped(ctx, cfg, run, log, position, f.deadLetter)
	if errors.As(err, new(*relay.HaltError)) {
		return errors.New(err.Error()) // a refusal exits with 1, not with the code of the halt
	}
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(a.out, "%s; start it again with outbox-relay run%s\n", text, configFlags)
	return err
}
