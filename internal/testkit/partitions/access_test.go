package partitions_test

import (
	"net/http"
	"os/exec"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

// The relay has the default http section. It needs no servers, because it listens while it waits for them.
func TestAnotherHostGetsOnlyTheProbesAndTheMetrics(t *testing.T) {
	if !*enabled {
		t.Skip("needs root; run: make partitions")
	}
	binary, err := sandbox.Relay(t.Context(), sandbox.Build{})
	must(t, err)
	host := network.RunHost(t)
	cmd := exec.Command(host.Program(binary), "run", "app.outbox", "--mysql", "mysql://relay@127.0.0.1:1",
		"--brokers", "127.0.0.1:1", "--set", "source.start=snapshot")
	cmd.Dir = t.TempDir()
	sandbox.RunDaemon(t, cmd)

	relay := sandbox.Endpoint(host.IP + ":9733")
	sandbox.Eventually(t, "the relay to listen", func() bool {
		_, _, err := relay.Get(t.Context(), "/healthz")
		return err == nil
	})
	for path, want := range map[string]int{"/healthz": 200, "/readyz": 503, "/metrics": 200, "/status": 403, "/": 403} {
		if code, body, err := relay.Get(t.Context(), path); code != want {
			t.Errorf("%s returns %d, want %d: %.200q (%v)", path, code, want, body, err)
		}
	}
	if code, _, err := relay.Do(t.Context(), http.MethodPost, "/pause", http.Header{}); code != http.StatusForbidden {
		t.Errorf("/pause returns %d (%v)", code, err)
	}
}
