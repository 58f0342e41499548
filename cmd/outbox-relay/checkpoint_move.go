package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/app/edit"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/app/start"
)

// checkpointMove holds the flags of checkpoint move.
type checkpointMove struct {
	cli *cli

	source   string
	fromFile string
	fromSets []string
}

func (a *cli) checkpointMoveCommand() *cobra.Command {
	m := &checkpointMove{cli: a}
	c := &cobra.Command{
		Use: "move", Short: "Move the checkpoint to another store or Kafka cluster", Args: noArgs,
		Long: `Move the checkpoint after you have changed checkpoint.store or kafka.brokers. Stop the relay first, and pass
the old settings with --from or --from-config. No row is duplicated or left out, and no possible loss is
recorded.

Records that were already published stay in the old Kafka cluster, which must still be reachable. If the
audit is enabled, the command first checks the old cluster for the rows that have not been audited yet. To
switch to a mirror that lags behind, use "outbox-relay checkpoint set --time" instead.

It writes the checkpoint to the new store, and publishes nothing.

Exit codes: 0 moved, 1 failed or refused, 64 usage, 78 configuration.`,
		Example: `  outbox-relay checkpoint move --from kafka.brokers=old-kafka:9092
  outbox-relay checkpoint move --from checkpoint.store=file
  outbox-relay checkpoint move --from-config old.yaml`,
		RunE: func(*cobra.Command, []string) error { return m.run() },
	}
	c.Flags().StringArrayVar(&m.fromSets, "from", nil, "the old value of a setting, as `KEY=VALUE`; can be repeated")
	c.Flags().StringVar(&m.fromFile, "from-config", "", "the old configuration `FILE`")
	sourceFlag(c, &m.source, "required if there are several")
	return c
}

func (m *checkpointMove) run() error {
	if m.fromFile == "" && len(m.fromSets) == 0 {
		return usageError{errors.New("checkpoint move needs the old settings: pass --from KEY=VALUE or --from-config FILE")}
	}
	whole, err := m.cli.load()
	if err != nil {
		return err
	}
	var move edit.Relocation
	if move.To, err = chooseOne(whole, m.source); err != nil {
		return err
	}
	old, err := config.Load(m.cli.withKafkaPassword(config.Options{
		File: cmp.Or(m.fromFile, m.cli.file), Env: os.Environ(), Sets: slices.Concat(m.cli.sets, m.fromSets),
		Check: setup.RuleFaults,
	}))
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(m.fromSets, func(set string) bool { return strings.HasPrefix(set, "checkpoint.path=") }) {
		if err := m.cli.anchorToService(old); err != nil {
			return err
		}
	}
	m.cli.matchTableCase(m.cli.command, old)
	if move.From, err = chooseOne(old, m.source); err != nil {
		return err
	}
	if move.Sources, err = chosen(old, ""); err != nil {
		return err
	}
	ctx, stop := interruptible()
	defer stop()
	done, err := move.Run(ctx)
	if err != nil {
		return fmt.Errorf("cannot move the checkpoint: %w", err)
	}
	printEscaped(m.cli.out, done...)

	remove := start.RemoveCommand(move.From, move.To)
	if remove != "" && move.From.Checkpoint.Store != move.To.Checkpoint.Store {
		printEscaped(m.cli.out, "before you start the relay, remove the old copy of the checkpoint, "+
			"so that no instance can resume from it:",
			"  "+m.cli.adviceFor(whole, move.To).CompleteAdvice(remove))
	}
	return nil
}
