// Package systemd reports the state of the process to systemd, for units with Type=notify and WatchdogSec.
package systemd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
)

// Relay is a running relay.
type Relay interface{ Status() status.Status }

// Notify reports that the service has started, and then sends its status and watchdog pings until ctx ends. Outside
// systemd it returns at once.
//
// Neither the start nor the pings depend on readiness, because a restart does not end a halt or an outage. The pings
// stop when the process freezes or a relay's Status blocks.
func Notify[R Relay](ctx context.Context, relays []R, log *slog.Logger) {
	if os.Getenv("NOTIFY_SOCKET") == "" {
		return
	}
	interval := time.Second
	if timeout, err := daemon.SdWatchdogEnabled(false); err != nil {
		log.Warn("cannot read the systemd watchdog's timeout", "err", err)
	} else if timeout > 0 {
		interval = min(interval, timeout/3)
	}
	failing := false
	send := func(state string) {
		_, err := daemon.SdNotify(false, state)
		if err != nil && !failing {
			log.Warn("cannot notify systemd", "err", err)
		}
		failing = err != nil
	}
	send(daemon.SdNotifyReady)
	for backoff.Sleep(ctx, interval) == nil {
		// The status stays on one line, so that it cannot add assignments, and within systemd's 4,096 bytes.
		send(fmt.Sprintf("%s\nSTATUS=%.1000s", daemon.SdNotifyWatchdog, quote.Terminal(summary(relays))))
	}
	send(daemon.SdNotifyStopping + "\nSTATUS=stopping")
}

// refusedLoginPause is the least time between two starts whose login MySQL refuses.
const refusedLoginPause = 30 * time.Second

// PauseBeforeExit waits if the relay runs under systemd and is about to exit because MySQL refused its login. The
// unit restarts the relay every two seconds, which would soon make MySQL lock the account or block the host. The pause
// ends early when ctx ends.
func PauseBeforeExit(ctx context.Context, err error, log *slog.Logger) {
	login, failed := errors.AsType[*problem.FailedLogin](err)
	if !failed || !login.BacksOff || os.Getenv("NOTIFY_SOCKET") == "" {
		return
	}

	log.Error("waiting before the exit, because MySQL refused the login", "err", err, "wait", refusedLoginPause)
	_ = backoff.Sleep(ctx, refusedLoginPause)
}

// summary returns the line that "systemctl status" shows.
func summary[R Relay](relays []R) string {
	active, lag, unready, warning := 0, 0.0, "", ""
	for _, r := range relays {
		s := r.Status()
		if !s.Ready && unready == "" {
			unready = s.Name + " is not ready: " + s.Reason
		}
		if len(s.PossibleLosses) > 0 {
			warning = s.Name + " may have lost rows; see outbox-relay status"
		} else if s.ReloadError != "" && warning == "" {
			warning = "the last reload failed: " + s.ReloadError
		}
		if s.Role == status.RoleActive {
			active, lag = active+1, max(lag, s.LagSeconds)
		}
	}
	switch {
	case unready != "":
		return unready
	case warning != "":
		return warning
	case active == 0:
		return "standby"
	case len(relays) == 1:
		return fmt.Sprintf("active, lag %.0f s", lag)
	}
	return fmt.Sprintf("active for %d of %d sources, lag %.0f s", active, len(relays), lag)
}
