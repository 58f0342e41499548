package compat

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

// A package upgrade replaces the command before it restarts the relay.
func TestTheCommandControlsAReleasedRelay(t *testing.T) {
	t.Parallel()
	for _, released := range since(t, eleventh) {
		s := newSite(t)
		token := filepath.Join(s.dir, "http.secret")
		must(t, os.WriteFile(token, []byte("secret"), 0o600))

		for _, setting := range []string{"--set=http.token_file=", "--set=http.token_file=" + token} {
			address, stop := s.start(released, setting)
			await := func(text string) {
				sandbox.Eventually(t, "/readyz to report "+text, func() bool {
					_, body := request(t, "GET", address, "/readyz")
					return strings.Contains(body, text)
				})
			}
			await("active")
			run(t, s.dir, current.binary, "pause", "--set=http.address="+address, setting)
			await("paused")
			run(t, s.dir, current.binary, "resume", "--set=http.address="+address, setting)
			await("active")
			stop()
		}
	}
}
