package app

import (
	"cmp"
	"context"
	"strings"

	"outbox-relay/config"
	"outbox-relay/internal/app/check"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/app/start"
	"outbox-relay/internal/poll"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay"
	"outbox-relay/relay/standby"
)

// standby returns what a standby can observe. A run that only prints tests nothing, and never yields.
func (a assembly) standby(source relay.Source) standby.Setup {
	cfg := a.cfg
	store := &storeWatch{cfg: cfg, flags: a.flags, tables: a.relayTables()}
	s := standby.Setup{Store: store, SharedStore: cfg.Checkpoint.Store != config.StoreFile}
	polling, polls := source.(*pollSource)
	publishes := a.flags.Sink != setup.SinkStdout

	switch {
	case polls: // the progress is in the tables
		s.SharedStore, s.WithoutCheckpoint = true, standby.Continues
	case start.MaySkipRows(cfg):
		s.WithoutCheckpoint = standby.Skips
	case publishes: // rows that are printed again deserve no warning
		s.WithoutCheckpoint = standby.Repeats
	}

	if publishes {
		s.Checker = &standbyChecker{prober: newProber(cfg, a.rules, store), flags: a.flags, polling: polling}
	}
	return s
}

// standbyChecker implements standby.Checker.
type standbyChecker struct {
	*prober

	flags    setup.RunOptions
	polling  *pollSource // nil in binlog mode
	compared bool        // whether the poller's settings have been compared with those of the leader
}

func (c *standbyChecker) Probe(ctx context.Context, leads bool) error {
	err := c.probe(ctx, leads)
	if err == nil && c.polling != nil && !c.compared {
		c.compared = poll.WarnOfOtherLeader(ctx, c.polling.options)
	}
	return err
}

// Check runs the tests of the check command.
func (c *standbyChecker) Check(ctx context.Context) standby.Obstacle {
	report, stored, err := check.Requirements(ctx, c.cfg, c.flags)
	switch {
	case err != nil:
		return standby.Obstacle{Cause: status.CauseConfig, Reason: err.Error(), Misconfigured: true}
	case ctx.Err() != nil:
		return standby.Obstacle{Cause: status.CauseStarting,
			Reason: "the checks of this standby timed out and are being repeated"}
	}
	c.store.last.Store(stored)
	return obstacleOf(report)
}

// obstacleOf returns what a report means for a standby.
func obstacleOf(report *preflight.Report) standby.Obstacle {
	item := report.Obstacle()
	if item == nil {
		return standby.Obstacle{}
	}
	found := standby.Obstacle{
		Reason:        quote.Terminal("this instance could not publish: " + describeItem(item)),
		Misconfigured: item.Effect == preflight.Blocks,
		Problem: &problem.Problem{
			Subject: item.ID.Label(), Steps: stepsOfItem(item),
			What: "this instance could not publish: " + findingOf(item),
		},
	}
	switch {
	case item.ID.Part == checks.Relay:
		found.Cause = status.CauseName
	case found.Misconfigured:
		found.Cause = status.CauseConfig
	case item.ID.Part == checks.Kafka, item.ID.Part == checks.Registry:
		found.Cause = status.CauseKafka
	case item.ID.Part == checks.Checkpoint:
		found.Cause = status.CauseCheckpoint
	default:
		found.Cause = status.CauseSource
	}
	return found
}

// stepsOfItem returns the remedy of an item with its commands.
func stepsOfItem(i *preflight.Item) problem.Steps {
	if len(i.Steps) > 0 {
		return i.Steps
	}
	if len(i.Commands) == 0 {
		return problem.Hint(i.Remedy)
	}
	steps := problem.Steps{problem.Run(problem.Fix, cmp.Or(i.Remedy, "run"), i.Commands[0])}
	for _, command := range i.Commands[1:] {
		steps = append(steps, problem.Run(problem.Fix, "and", command))
	}
	return steps
}

// findingOf returns what an item has found, on one line and without its remedy.
func findingOf(i *preflight.Item) string {
	return problem.OneLine(i.Area + ": " + i.Name + ": " + i.Detail)
}

// describeItem returns an item, its remedy and its commands on one line. It must not become the What of a problem.
func describeItem(i *preflight.Item) string {
	text := strings.TrimSuffix(findingOf(i)+"; "+stepsOfItem(i).Line(), "; ")
	return problem.OneLine(text)
}
