package main

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/testkit/sandbox"
)

func TestCommandsAndProbesWorkWithATokenAndTLS(t *testing.T) {
	t.Parallel()
	s, ca := newPrintSite(t, "file"), sandbox.NewAuthority(t, "http")
	install := func(name, from string) {
		text, err := os.ReadFile(from)
		if err != nil {
			t.Fatal(err)
		}
		s.write(name, string(text))
	}
	issue := func(name string) sandbox.Certificate {
		return ca.Issue(sandbox.CertificateOptions{Name: name, Hosts: []string{"relay.example"}})
	}
	first, second := issue("first"), issue("second")
	install("cert", first.CertFile)
	install("key", first.KeyFile)
	s.write("token", "first-token\r\n")
	const tls = " --set=http.tls.cert=cert --set=http.tls.key=key"
	const secure = tls + " --set=http.token_file=token"
	running := s.start(strings.Fields("run" + secure)...)
	running.awaitLog("msg=ready")

	settings := ca.ClientConfig()
	settings.ServerName = "relay.example"
	client := http.Client{Transport: &http.Transport{TLSClientConfig: settings, DisableKeepAlives: true}}
	expect := func(user, path string, code int) {
		t.Helper()
		response, err := client.Get("https://" + user + s.http + path)
		if err != nil {
			t.Fatal(err)
		}
		if response.Body.Close(); response.StatusCode != code {
			t.Errorf("%s%s: got %d, want %d", user, path, response.StatusCode, code)
		}
	}
	for path, code := range map[string]int{"/healthz": 200, "/readyz": 200, "/metrics": 200, "/status": 401, "/": 401} {
		expect("", path, code)
		expect("anyone:first-token@", path, 200)
	}
	s.prints(0, "status"+secure, "ready        yes")
	s.prints(0, "pause"+secure, "paused")
	s.prints(0, "status --live"+tls, "alive")
	s.prints(1, "skip x#1"+secure, "not halted")
	s.prints(1, "dismiss 1"+secure, "no possible loss has the id")
	s.prints(1, "resume"+tls, "give this command the relay's http.token_file")
	s.prints(1, "resume", "speaks HTTPS")
	s.prints(1, fmt.Sprint("resume", secure, " --set=http.tls.cert=", second.CertFile), "not the one in http.tls.cert")

	install("key", second.KeyFile)
	expect("", "/healthz", 200) // in the middle of a renewal
	install("cert", second.CertFile)
	s.write("token", "second-token")
	expect("anyone:first-token@", "/status", 401)
	s.prints(0, "resume"+secure, "resumed")
	s.write("token", "")
	expect("anyone:@", "/status", 401)

	running.stop()
	log := running.err.String()
	holds(t, log, []string{`msg="control request" request="/pause?source=" caller=127.0.0.1:`, "outbox-relay (uid "})
	if strings.Contains(log, "-token") {
		t.Errorf("the log has a token:\n%s", log)
	}
	s.prints(exitConfiguration, "run"+secure, "http.token_file", "must hold one line")
	s.prints(exitConfiguration, "run --set=http.tls.cert=cert", "needs cert and key")
	s.prints(exitConfiguration, "run --set=http.tls.cert=cert --set=http.tls.key=token", "reading the certificate")
}

// A service has a private /var/tmp, so a token in such a spool directory would be hidden from root's commands.
func TestTheTokenGoesBesideTheCheckpointBeforeAnyTemporaryDirectory(t *testing.T) {
	t.Parallel()
	working, err := os.Getwd()
	sandbox.Require(t, err)
	temporary := filepath.Clean(os.TempDir())
	for _, c := range []struct {
		checkpoint, spool string
		want              []string
	}{
		{"relay.checkpoint", "", []string{working, temporary}},
		{"/state/relay.checkpoint", "/var/tmp/spool", []string{"/state", "/var/tmp/spool", temporary}},
	} {
		cfg := config.Default()
		cfg.Checkpoint.Path, cfg.Limits.SpoolDir = c.checkpoint, c.spool
		if got := tokenDirs(cfg); !slices.Equal(got, c.want) {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
