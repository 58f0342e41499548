package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/app"
)

func (a *cli) switchModeCommand() *cobra.Command {
	var source, pending string
	c := &cobra.Command{
		Use:       "switch-mode poll|binlog",
		Short:     "Move a stopped relay between binlog mode and poll mode",
		ValidArgs: []string{config.ModePoll, config.ModeBinlog},
		Long: `Prepare a stopped relay for the other source.mode. The application may keep writing; rows that it commits in
the last moments are published twice.

It first publishes all that is outstanding in the old mode, so it needs the privileges of both. For binlog mode it then
stores a position. For poll mode it stops if rows are still pending, because Kafka may never have had them: they can
be from before the first start, skipped, or published without after_publish. Choose what happens to them:

  --pending=publish  leave them, so that polling sends them, after newer rows of their keys
  --pending=mark     mark them as published without sending them
  --pending=delete   the same, but delete them from tables with after_publish.action: delete

Exit codes: 0 switched, 1 refused, 64 usage, 78 configuration, otherwise those of run.
After a failure the mode is unchanged.`,
		Example: "  outbox-relay switch-mode poll\n  outbox-relay switch-mode poll --pending=mark",
		Args: func(c *cobra.Command, args []string) error {
			if len(args) != 1 || !slices.Contains(c.ValidArgs, args[0]) {
				return usageError{errors.New("switch-mode takes the new mode: poll or binlog")}
			}
			choices := []string{app.PendingPublish, app.PendingMark, app.PendingDelete}
			if pending != "" && (args[0] != config.ModePoll || !slices.Contains(choices, pending)) {
				return usageError{errors.New("--pending takes publish, mark or delete, and applies only to switch-mode poll")}
			}
			return nil
		},
		RunE: func(_ *cobra.Command, args []string) error { return a.switchMode(args[0], source, pending) },
	}
	c.Flags().StringVar(&pending, "pending", "", "for rows that binlog mode left pending: publish, mark or delete")
	sourceFlag(c, &source, "required if there are several")
	return c
}

func (a *cli) switchMode(mode, source, pending string) error {
	whole, err := a.load()
	if err != nil {
		return err
	}
	cfg, err := chooseOne(whole, source)
	if err != nil {
		return err
	}
	ctx, stop := interruptible()
	defer stop()
	result, err := app.ModeSwitch{
		Config: cfg, Flags: a.adviceFor(whole, cfg), Pending: pending,
		Log:      slog.New(slog.NewTextHandler(a.err, &slog.HandlerOptions{Level: slog.LevelWarn})),
		Progress: func(marked int) { fmt.Fprintf(a.err, "%s done; draining the binlog\n", quantity(marked, "row")) },
	}.Run(ctx, mode)
	if err == nil {
		printEscaped(a.out, result)
	} else if errors.Is(err, context.Canceled) {
		return errors.New("interrupted; repeat the command to finish the switch")
	}
	return err
}
