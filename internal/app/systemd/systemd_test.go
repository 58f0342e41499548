package systemd

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/status"
)

// queued blocks in Status until the test sends one.
type queued chan status.Status

func (q queued) Status() status.Status { return <-q }

func TestEachPingNeedsAStatusButNotReadiness(t *testing.T) {
	t.Chdir(t.TempDir()) // an absolute path may be too long for a socket
	socket, err := net.ListenPacket("unixgram", "notify")
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	socket.SetDeadline(time.Now().Add(5 * time.Minute))
	t.Setenv("NOTIFY_SOCKET", "notify")
	t.Setenv("WATCHDOG_USEC", "3000")
	receive := func() string {
		message := make([]byte, 1<<16)
		n, _, err := socket.ReadFrom(message)
		if err != nil {
			t.Fatal(err)
		}
		return string(message[:n])
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	q := make(queued)
	go Notify(ctx, []queued{q, q}, slog.New(slog.DiscardHandler))
	if got := receive(); got != "READY=1" {
		t.Fatalf("the first message is %q", got)
	}
	standby := status.Status{Ready: true, Role: status.RoleStandby}
	for want, s := range map[string]status.Status{
		"standby":                            standby,
		"active for 1 of 2 sources, lag 7 s": {Ready: true, Role: status.RoleActive, LagSeconds: 7},
		"a is not ready: halted":             {Name: "a", Reason: "halted\nMAINPID=1" + strings.Repeat("𝄞", 5000)},
	} {
		q <- standby
		q <- s
		got := receive()
		if !strings.HasPrefix(got, "WATCHDOG=1\nSTATUS="+want) || strings.Count(got, "\n") != 1 || len(got) > 4096 {
			t.Errorf("got %q, want one status line that starts with %q", got, want)
		}
	}
	stop()
	close(q)
	last := receive()
	for strings.HasPrefix(last, "WATCHDOG=1") {
		last = receive()
	}
	if last != "STOPPING=1\nSTATUS=stopping" {
		t.Errorf("the last message is %q", last)
	}
}
