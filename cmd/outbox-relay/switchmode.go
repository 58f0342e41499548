package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/app"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/support/timearg"
)

func (a *cli) switchModeCommand() *cobra.Command {
	var source, pending, stopped string
	var stoppedAt time.Time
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

It also refuses poll mode if the recent binlog has rows that the application deleted at once, since polling never sees
those. Remove that DELETE, and name the time of the change with --deletes-stopped.

Exit codes: 0 switched, 1 refused, 64 usage, 78 configuration, otherwise those of run.
After a failure the mode is unchanged.`,
		Example: "  outbox-relay switch-mode poll\n  outbox-relay switch-mode poll --pending=mark",
		Args: func(c *cobra.Command, args []string) (err error) {
			if len(args) != 1 || !slices.Contains(c.ValidArgs, args[0]) {
				return usageError{errors.New("switch-mode takes the new mode: poll or binlog")}
			}
			choices := []string{app.PendingPublish, app.PendingMark, app.PendingDelete}
			if pending != "" && (args[0] != config.ModePoll || !slices.Contains(choices, pending)) {
				return usageError{errors.New("--pending takes publish, mark or delete, and applies only to switch-mode poll")}
			}
			if stopped == "" {
				return nil
			}
			if args[0] != config.ModePoll {
				return usageError{errors.New("--deletes-stopped applies only to switch-mode poll")}
			}
			if stoppedAt, err = timearg.Parse(stopped, time.Now()); err != nil {
				return usageError{fmt.Errorf("--deletes-stopped: %w", err)}
			}
			return nil
		},
		RunE: func(_ *cobra.Command, args []string) error { return a.switchMode(args[0], source, pending, stoppedAt) },
	}
	c.Flags().StringVar(&pending, "pending", "", "for rows that binlog mode left pending: publish, mark or delete")
	c.Flags().StringVar(&stopped, "deletes-stopped", "", "disregard rows that were deleted before this time: "+
		timearg.Forms)
	sourceFlag(c, &source, "required if there are several")
	return c
}

func (a *cli) switchMode(mode, source, pending string, deletesStopped time.Time) error {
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
		Config: cfg, Flags: a.adviceFor(whole, cfg), Pending: pending, DeletesStopped: deletesStopped,
		Log:      slog.New(slog.NewTextHandler(a.err, &slog.HandlerOptions{Level: slog.LevelWarn})),
		Progress: func(marked int) { fmt.Fprintf(a.err, "%s done; draining the binlog\n", quote.Count(marked, "row")) },
	}.Run(ctx, mode)
	if err == nil {
		printEscaped(a.out, result)
	} else if errors.Is(err, context.Canceled) {
		return errors.New("interrupted; repeat the command to finish the switch")
	}
	return err
}
