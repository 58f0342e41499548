package app

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/app/check"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// standbyInterval is how often a ready standby repeats the tests of check.
const standbyInterval = 5 * time.Minute

// wireStandby sets the options with which a standby finds out whether it could publish.
func wireStandby(o *relay.Options, cfg *config.Config, f setup.RunOptions) {
	store := &storeWatch{cfg: cfg}
	lease := o.Lease
	o.Probe = newProber(cfg, o.Router, store, func() bool { return lease.State().Held }).probe
	o.Check = func(ctx context.Context) relay.Obstacle {
		report, stored, err := check.Requirements(ctx, cfg, f)
		switch {
		case err != nil:
			return relay.Obstacle{Cause: status.CauseConfig, Reason: err.Error(), Misconfigured: true}
		case ctx.Err() != nil:
			return relay.Obstacle{Cause: status.CauseStarting,
				Reason: "the checks of this standby timed out and are being repeated"}
		}
		store.last.Store(stored)
		return obstacleOf(report)
	}
	o.CheckInterval = standbyInterval
	o.Wiring.StoreInKafka = cfg.Checkpoint.Store == config.StoreKafka
	if cfg.Checkpoint.Store == config.StoreMySQL {
		o.Wiring.Peeked = store.lastSave
	}
	if cfg.Source.Polls() {
		return
	}
	o.Wiring.PeekStore = func(ctx context.Context) error {
		_, err := store.read(ctx)
		return err
	}
	o.PeekTables = func(ctx context.Context) (_ []string, err error) {
		c := store.last.Load()
		// The probe does not read the Kafka store, but a warning must end once the leader has dropped the table too.
		warns := c != nil && slices.ContainsFunc(c.Tables, func(t string) bool { return !router.Watches(o.Tables, t) })
		if warns {
			c, err = store.read(ctx)
		}
		if c == nil {
			return nil, err
		}
		return c.Tables, nil
	}
}

// obstacleOf returns what a report means for a standby.
func obstacleOf(report *preflight.Report) relay.Obstacle {
	item := report.Obstacle()
	if item == nil {
		return relay.Obstacle{}
	}
	found := relay.Obstacle{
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
