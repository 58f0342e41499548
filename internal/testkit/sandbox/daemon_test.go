package sandbox_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

// startScript runs a shell script in place of a relay.
func startScript(t *testing.T, log, script string) *sandbox.Daemon {
	t.Helper()
	d, err := sandbox.StartDaemon(exec.Command("sh", "-c", script), log)
	sandbox.Require(t, err)
	t.Cleanup(d.Kill)
	return d
}

func wantError(t *testing.T, err error, part string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), part) {
		t.Errorf("got %v, want an error with %q", err, part)
	}
}

func TestADaemonIsFoundByItsOwnRunInASharedLog(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, map[string]string{"/status": `{"ready": true}`, "/metrics": "rows_total 1\nrows 7\n"}[r.URL.Path])
	}))
	defer server.Close()
	const starts = `echo 'msg="outbox-relay starts" http=%s sources=1'; `
	log := filepath.Join(t.TempDir(), "log")
	earlier := startScript(t, log, fmt.Sprintf(starts, "127.0.0.1:1")+"echo 'panic: no luck'")
	sandbox.Require(t, earlier.Wait())
	wantError(t, earlier.Check(), "no luck")

	d := startScript(t, log, fmt.Sprintf(starts, server.Listener.Addr())+"exec sleep 600")
	type status struct{ Ready bool }
	_, err := d.AwaitStatus(t.Context(), "it is ready", func(s status) bool { return s.Ready })
	sandbox.Require(t, err)
	sandbox.Require(t, d.Check())
	if rows, err := d.Metric(t.Context(), "rows"); rows != 7 {
		t.Errorf("the metric is %v, want 7: %v", rows, err)
	}
}

func TestADaemonThatHasEndedFailsEachWaitAndTheStop(t *testing.T) {
	t.Parallel()
	d := startScript(t, filepath.Join(t.TempDir(), "log"), "echo last words")
	_, err := d.AwaitStatus(t.Context(), "it responds", func(any) bool { return true })
	wantError(t, err, "ended with code 0")
	wantError(t, d.AwaitResponse(t.Context(), "/readyz"), "last words")
	wantError(t, d.StopCleanly(t.Context()), "last words")
}

func TestOnlyExitCodeZeroIsACleanStop(t *testing.T) {
	t.Parallel()
	stop := func(code string) error {
		d := startScript(t, filepath.Join(t.TempDir(), "log"),
			"trap 'exit "+code+"' TERM; echo started; while :; do sleep 0.05; done")
		sandbox.Eventually(t, "the trap", func() bool { return d.Log() != "" })
		return d.StopCleanly(t.Context())
	}
	sandbox.Require(t, stop("0"))
	wantError(t, stop("3"), "stopped with code 3")
}
