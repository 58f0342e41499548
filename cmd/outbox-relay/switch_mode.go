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
		Long: `Prepare a stopped relay for a change of source.mode. Your application can keep writing, but rows that it
commits during the last moments of the switch are published twice. If the command fails, the mode is
unchanged.

It first publishes all outstanding rows in the old mode, so it needs the MySQL privileges of both modes. For
binlog mode, it then stores a binlog position. For poll mode, it stops if rows are still pending (see
--pending), or if your application deletes rows right after inserting them (see --deletes-stopped).

Exit codes: 0 switched, 1 refused, 64 usage, 78 configuration, otherwise those of run.`,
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
	c.Flags().StringVar(&pending, "pending", "", "what to do with rows that binlog mode left pending. They may be "+
		"missing from\n"+
		"Kafka: they can be older than the first start, skipped, or published without\n"+
		"after_publish. \"publish\" lets polling send them, after newer rows with the same\n"+
		"keys. \"mark\" marks them as published without sending them. \"delete\" is like\n"+
		"mark, but deletes them from tables with after_publish.action: delete")
	c.Flags().StringVar(&stopped, "deletes-stopped", "",
		"polling never sees a row that the application deletes right after inserting it,\n"+
			"so the switch is refused if the recent binlog has such rows. Remove that DELETE,\n"+
			"then pass the time of the change. The time can be\n"+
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
