package main

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/app/systemd"
	"outbox-relay/internal/support/backoff"
)

// filePatience is how long a start waits for secrets and certificates, which an agent may write a moment later.
const filePatience = 10 * time.Second

// reloadUnitCommand is the unit's ExecReload.
func reloadUnitCommand() *cobra.Command {
	return &cobra.Command{
		Use: "reload-unit", Short: "Reload the relay of a systemd unit (used by systemctl reload)", Args: noArgs,
		Long: `This command is the ExecReload of the systemd unit. To reload the relay, run "systemctl reload outbox-relay".

It reloads the configuration as SIGHUP does, but also waits for the result.

Exit codes: 0 reloaded, 1 the reload was refused or failed, 64 usage error.`,
		Example: "  outbox-relay reload-unit",
		RunE:    func(*cobra.Command, []string) error { return systemd.RequestReload() },
	}
}

// loadForStart is load, but waits for files that are the only thing wrong. It returns neither result after a signal.
func (a *cli) loadForStart(f setup.RunOptions, load func() (*config.Config, error)) (*config.Config, error) {
	cfg, err := load()
	if f.DryRun || f.UntilCaughtUp || !a.lacksOnlyFiles(f, err) {
		return cfg, err
	}
	stopped, stop := interruptible()
	defer stop()
	log := a.logger(a.checked)
	log.LogAttrs(stopped, slog.LevelWarn, "waiting for files", slog.Any("err", err))
	ctx, cancel := context.WithTimeout(stopped, filePatience)
	defer cancel()
	for len(a.checked.FileFaults(f.Sink == setup.SinkKafka)) > 0 {
		if backoff.Sleep(ctx, 250*time.Millisecond) != nil {
			break
		}
	}
	if stopped.Err() != nil {
		return nil, nil
	}
	cfg, err = load()
	if a.lacksOnlyFiles(f, err) && os.Getenv("NOTIFY_SOCKET") != "" {
		return nil, errors.New(err.Error()) // exits with 1, after which the unit starts the relay again
	}
	return cfg, err
}

// lacksOnlyFiles reports whether err, from the last load, is only about the files that the configuration names.
func (a *cli) lacksOnlyFiles(f setup.RunOptions, err error) bool {
	faults, ok := errors.AsType[*config.Faults](err)
	if !ok || a.checked == nil {
		return false
	}
	files := a.checked.FileFaults(f.Sink == setup.SinkKafka)
	return !slices.ContainsFunc(faults.List, func(one config.Fault) bool { return !slices.Contains(files, one) })
}
