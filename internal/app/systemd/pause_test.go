package systemd

import (
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/internal/problem"
)

func TestOnlyARefusedLoginUnderSystemdDelaysTheExit(t *testing.T) {
	refused := fmt.Errorf("starting: %w", &problem.FailedLogin{Err: errors.New("denied"), BacksOff: true})
	for name, c := range map[string]struct {
		socket string
		err    error
		want   time.Duration
	}{
		"a refused login":   {"notify", refused, 30 * time.Second},
		"without systemd":   {"", refused, 0},
		"a transient error": {"notify", &problem.FailedLogin{Err: errors.New("too many connections")}, 0},
		"another error":     {"notify", errors.New("no checkpoint"), 0},
		"a clean stop":      {"notify", nil, 0},
	} {
		t.Setenv("NOTIFY_SOCKET", c.socket)
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			PauseBeforeExit(t.Context(), c.err, slog.New(slog.DiscardHandler))
			if took := time.Since(began); took != c.want {
				t.Errorf("%s: waited %v, want %v", name, took, c.want)
			}
		})
	}
}
