package sandbox

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
)

// Daemon is one run of a relay, of this version or of a release. Its methods are safe for concurrent use.
type Daemon struct {
	*Process
	endpoint atomic.Pointer[Endpoint] // nil until the log has it
}

// StartDaemon starts cmd, an "outbox-relay run", and appends its output to the file log. It waits for nothing.
func StartDaemon(cmd *exec.Cmd, log string) (*Daemon, error) {
	p, err := StartProcess("the relay", cmd, log)
	if err != nil {
		return nil, err
	}
	return &Daemon{Process: p}, nil
}

// RunDaemon is StartDaemon for a test. The relay is killed when the test ends. A panic or a data race in its log fails
// the test, and a failed test shows the end of the log.
func RunDaemon(tb TB, cmd *exec.Cmd) *Daemon {
	tb.Helper()
	dir, err := newFolder("log")
	Require(tb, err)
	tb.Cleanup(func() { _ = removeFolder(dir) })
	d, err := StartDaemon(cmd, filepath.Join(dir, "log"))
	Require(tb, err)
	tb.Cleanup(func() {
		d.Kill()
		Require(tb, d.Check())
		if tb.Failed() {
			tb.Logf("the end of the relay's log:\n%s", d.LogTail(30))
		}
	})
	return d
}

// Log returns all that this run has written.
func (d *Daemon) Log() string { return d.readLog(noLimit) }

// LogTail returns the last lines of Log.
func (d *Daemon) LogTail(lines int) string { return tail(d.output(), lines) }

var crashMarks = []string{"WARNING: DATA RACE", "panic: ", "fatal error: ", "[signal SIG"}

// Check returns an error if the log has a data race or a panic.
func (d *Daemon) Check() error {
	log := d.Log()
	for _, mark := range crashMarks {
		if i := strings.Index(log, mark); i >= 0 {
			return fmt.Errorf("the relay's log has %q:\n%.4000s", mark, log[i:])
		}
	}
	return nil
}

// Endpoint returns the relay's HTTP address, or "" if the relay has not logged it yet. The log must be text, at the
// level info or debug.
func (d *Daemon) Endpoint() Endpoint {
	if known := d.endpoint.Load(); known != nil {
		return *known
	}
	found := FindEndpoint(d.Log())
	if found != "" {
		d.endpoint.Store(&found)
	}
	return found
}

// Metric returns one series of /metrics, by its name and labels as the relay writes them.
func (d *Daemon) Metric(ctx context.Context, series string) (float64, error) {
	_, body, err := d.Endpoint().Get(ctx, "/metrics")
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(body)) {
		if value, ok := strings.CutPrefix(line, series+" "); ok {
			return strconv.ParseFloat(strings.TrimSpace(value), 64)
		}
	}
	return 0, fmt.Errorf("the relay has no metric %s", series)
}

// AwaitResponse waits until a GET of path returns 200. It fails if the relay ends.
func (d *Daemon) AwaitResponse(ctx context.Context, path string) error {
	return d.Await(ctx, func(ctx context.Context) error {
		code, body, err := d.Endpoint().Get(ctx, path)
		if err == nil && code != http.StatusOK {
			return fmt.Errorf("%s returned %d: %s", path, code, body)
		}
		return err
	})
}

// AwaitStatus decodes /status into an S until ok accepts it, and returns the last one. It fails if the relay ends.
func (d *Daemon) AwaitStatus[S any](ctx context.Context, what string, ok func(S) bool) (last S, err error) {
	err = Poll(ctx, func() (bool, error) {
		if !d.Running() {
			return false, fmt.Errorf("the relay ended with code %d", d.ExitCode())
		}
		var status S
		if d.Endpoint().Status(ctx, &status) != nil {
			return false, nil
		}
		last = status
		return ok(status), nil
	})
	if err != nil {
		text, _ := json.Marshal(last) // it was decoded from JSON
		return last, fmt.Errorf("waiting until %s: %w; the last status was %s", what, err, text)
	}
	return last, nil
}

// StopCleanly sends SIGTERM. It returns an error unless the relay was running, and exits with code 0 before ctx ends.
func (d *Daemon) StopCleanly(ctx context.Context) error {
	if !d.Running() {
		return fmt.Errorf("a relay stopped with code %d before SIGTERM; the end of its log:\n%s", d.ExitCode(), d.LogTail(20))
	}
	if err := d.Stop(ctx); err != nil {
		return fmt.Errorf("%w; the end of its log:\n%s", err, d.LogTail(20))
	}
	if code := d.ExitCode(); code != 0 {
		return fmt.Errorf("a relay stopped with code %d; the end of its log:\n%s", code, d.LogTail(20))
	}
	return nil
}

// Ended describes a relay that has exited by itself.
func (d *Daemon) Ended() error {
	return fmt.Errorf("the relay ended (%v); the end of its log:\n%s", d.Cmd.ProcessState, d.LogTail(20))
}

// Freeze suspends the relay with SIGSTOP, like a paused virtual machine.
func (d *Daemon) Freeze() { d.Signal(syscall.SIGSTOP) }

// Thaw ends Freeze.
func (d *Daemon) Thaw() { d.Signal(syscall.SIGCONT) }
