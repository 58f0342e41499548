package app

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/async"
	"outbox-relay/relay"
)

// skipPatience is how long SkipStopped waits for a relay that makes no progress.
const skipPatience = time.Minute

// SkipStopped skips a halt of a relay that is not running. A skip must match the halted row, so it runs the relay from
// its checkpoint until the halt recurs, stores the skip, and stops it again.
func SkipStopped(
	ctx context.Context, cfg *config.Config, f setup.RunOptions, log *slog.Logger, position string, deadLetter bool,
) (string, error) {
	o, err := RelayOptions(cfg, f, log, nil)
	if err != nil {
		return "", err
	}
	o.ExitOnHalt, o.ExitAtFirstStart, o.Commands.Stopped, o.Standby.Checker = false, true, true, nil
	r, err := relay.New(o)
	if err != nil {
		return "", err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer async.Start(ctx, func(ctx context.Context) { stop(r.Run(ctx)) })()
	if err := awaitHalt(ctx, r); errors.Is(err, relay.ErrFirstStart) {
		return "", fmt.Errorf("nothing was skipped: there is no checkpoint at %s", setup.StoreLocation(f.Identity(cfg)))
	} else if err != nil {
		return "", err
	}
	storing, cancel := context.WithTimeout(ctx, skipPatience)
	defer cancel()
	return r.Skip(storing, position, relay.SkipOptions{DeadLetter: deadLetter})
}

// awaitHalt returns nil once r has halted, or an error that says why it will not.
func awaitHalt(ctx context.Context, r *relay.Relay) error {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for working := time.Now(); ; {
		switch s := r.Status(); {
		case s.Halt != nil:
			return nil
		case s.Cause == status.CausePaused:
			return errors.New("nothing was skipped: the relay is paused, not halted")
		case s.CaughtUp && s.Sink.InFlightTransactions == 0:
			return errors.New("nothing was skipped: the relay is not halted; it has caught up with the source")
		case s.Ready && s.Role == status.RoleActive:
			working = time.Now()
		case time.Since(working) < skipPatience: // a supervisor may be restarting the relay into the same halt
		case s.Ready:
			return errors.New("nothing was skipped: another instance is active; run the command there, or stop it")
		default:
			return errors.New("nothing was skipped: " + s.Reason)
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-tick.C:
		}
	}
}
