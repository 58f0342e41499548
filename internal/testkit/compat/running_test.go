package compat

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

var (
	metricName   = regexp.MustCompile(`(?:"|# TYPE )(outbox_relay_\w+)`)
	labelValue   = regexp.MustCompile(`((?:source|table|topic|version|commit|go)=)"[^"]*"`)
	metricSeries = regexp.MustCompile(`^(outbox_relay_\w+)(\{.*\})? `)
	anyValue     = regexp.MustCompile(`="[^"]*"`)
)

// Each build takes a snapshot, publishes, dead-letters, pauses and halts.
// Routes, metrics, JSON and exit codes are compared.
func TestRunningRelay(t *testing.T) {
	t.Parallel()
	server := mysqlForEveryRelease(t)
	wantKept(t, releases, 200, func(b *build, facts surface) {
		s := newSiteOn(t, server)
		s.insert(`('existing', 'Placed', '{}')`)
		address, stop := s.start(b)
		status := func() string { _, body := request(t, "GET", address, "/status"); return body }
		metrics := func() string { _, body := request(t, "GET", address, "/metrics"); return body }
		sandbox.Eventually(t, "readiness", func() bool {
			code, _ := request(t, "GET", address, "/readyz")
			return code == 200
		})
		sandbox.Eventually(t, "the snapshot", func() bool { return len(consume(t, s.topic)) == 1 })
		s.sql("DELETE FROM outbox")
		s.insert(`('a', 'Placed', '{}'), ('b', 'Other', '{}'), (NULL, 'Placed', '{}')`)
		sandbox.Eventually(t, "the dead letter", func() bool { return len(consume(t, s.dead)) == 1 })
		sandbox.Eventually(t, "the retention check", func() bool {
			return strings.Contains(metrics(), "binlog_retention_seconds{")
		})
		if b.atLeast(fourth) {
			sandbox.Eventually(t, "the count of dead letters", func() bool {
				return strings.Contains(metrics(), "outbox_relay_waiting_dead_letters{")
			})
			code, _ := request(t, "GET", address, "/readyz?for=pod")
			facts.add("route", "GET /readyz?for=pod", code)
		}
		for _, route := range []string{
			"GET /", "GET /healthz", "GET /metrics", "GET /status", "POST /pause", "GET /readyz", "POST /resume",
			"POST /skip",
		} {
			method, path, _ := strings.Cut(route, " ")
			if code, _ := request(t, method, address, path); b != first || path != "/skip" {
				facts.add("route", route, code)
			}
		}
		s.insert(`(NULL, 'Strict', '{}')`)
		sandbox.Eventually(t, "the halt", func() bool { return strings.Contains(status(), "halted at") })
		sandbox.Eventually(t, "the source to close", func() bool { return !strings.Contains(status(), `"server_uuid"`) })
		addJSON(t, facts, "/status", status())
		addMetrics(facts, metrics())
		// The changelog announces that this code is gone. Its series was always 0.
		delete(facts, `metric outbox_relay_problems{code="other_warning",source=}`+"\n")
		// A counter with labels is not scraped before it counts, so names are also taken from the source.
		for _, m := range metricName.FindAllStringSubmatch(productionSource(t, b)+metrics(), -1) {
			facts.add("metric name", m[1])
		}
		for _, command := range []string{"check", "checkpoint show", "dead-letter list", "config grants"} {
			addJSON(t, facts, command, run(t, s.dir, b.binary, strings.Fields(command+" --json")...))
		}
		report, _ := output(s.dir, b.binary, "check", "--json", "--set=poison.topic=missing") // fails, with commands
		addJSON(t, facts, "check", report)
		exitCode := func(command string) {
			var exit *exec.ExitError
			if _, err := output(s.dir, b.binary, strings.Fields(command)...); errors.As(err, &exit) {
				facts.add("exit code", command, exit.ExitCode())
			}
		}
		exitCode("run --no-standby")
		stop()
		for _, command := range []string{"run --set on_halt=exit", "run now", "run --set on_halt=never"} {
			exitCode(command)
		}
	})
}

// Each build marks a row and is asked about it, in both modes.
func TestMarkingPollingAndVerify(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"binlog", "poll"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			wantKept(t, since(t, second), 120, func(b *build, facts surface) {
				s := newMarkingSite(t, mode)
				run(t, s.dir, b.binary, "run", "--until-caught-up") // so that no row goes through the snapshot
				address, stop := s.start(b)
				defer stop()
				metrics := func() string { _, body := request(t, "GET", address, "/metrics"); return body }
				sandbox.Eventually(t, "readiness", func() bool {
					code, _ := request(t, "GET", address, "/readyz")
					return code == 200
				})
				s.insert(`('a', 'Placed', '{}')`)
				s.awaitMarked()
				measuredLater := []string{"outbox_relay_marked_rows_total{", "outbox_relay_pending_rows{"}
				if mode == "binlog" {
					measuredLater = append(measuredLater, "outbox_relay_binlog_retention_seconds{")
				}
				for _, series := range measuredLater {
					sandbox.Eventually(t, series, func() bool { return strings.Contains(metrics(), series) })
				}
				for line := range strings.Lines(metrics()) {
					if strings.HasPrefix(line, "# TYPE outbox_relay_") {
						facts.add("metric", line)
					} else if m := metricSeries.FindStringSubmatch(line); m != nil {
						facts.add("labels of", m[1], anyValue.ReplaceAllString(m[2], ""))
					}
				}
				for _, command := range []string{"verify", "trace 1", "replay --where TRUE --dry-run", "check"} {
					out := run(t, s.dir, b.binary, strings.Fields(command+" --json")...)
					addJSON(t, facts, command, strings.ReplaceAll(out, s.topic, "TOPIC"))
				}
				s.sql("UPDATE outbox SET payload = '2'")
				report, err := output(s.dir, b.binary, "verify", "--json")
				addJSON(t, facts, "verify", report)
				if exit, ok := errors.AsType[*exec.ExitError](err); ok {
					facts.add("exit code of verify", exit.ExitCode())
				}
			})
		})
	}
}

func TestRecordBytes(t *testing.T) {
	t.Parallel()
	s := newSiteOn(t, mysqlForEveryRelease(t))
	catchUp := func(b *build) {
		run(t, s.dir, b.binary, "run", "--until-caught-up", "--set", "checkpoint.path="+b.name)
	}
	for _, b := range append([]*build{current}, releases...) {
		catchUp(b)
	}
	s.insert(`('größe', 'Placed', '{"a": [1, 2.5, null], "注文": "x"}'), ('2', 'Placed', '"text"')`)
	seen := 0
	wantKept(t, releases, 2, func(b *build, facts surface) {
		catchUp(b)
		for _, m := range consume(t, s.topic)[seen:] {
			// The table has no idempotency key, so the preset now repeats the id. The changelog announces that header.
			if b == current {
				if h := m.Headers[3]; h.Key != router.RowIDHeader || string(h.Value) != string(m.Headers[0].Value) {
					t.Errorf("the record does not repeat its id: %q", m.Headers)
				}
				m.Headers = slices.Delete(m.Headers, 3, 4)
			}
			facts.add(fmt.Sprintf("record %q %q %q %d", m.Key, m.Value, m.Headers, m.Millis))
			seen++
		}
	})
}

// start runs the relay and returns its HTTP address.
func (s *site) start(b *build, args ...string) (address string, stop func()) {
	s.t.Helper()
	relay := s.startDaemon(b, args)
	return string(relay.Endpoint()), func() { must(s.t, relay.StopCleanly(s.t.Context())) }
}

// startToKill is start for a relay that ends with SIGKILL.
func (s *site) startToKill(b *build, args ...string) (address string, kill func()) {
	s.t.Helper()
	relay := s.startDaemon(b, args)
	return string(relay.Endpoint()), relay.Kill
}

func (s *site) startDaemon(b *build, args []string) *sandbox.Daemon {
	s.t.Helper()
	cmd := exec.Command(b.binary, append([]string{"run"}, args...)...)
	cmd.Dir = s.dir
	relay := sandbox.RunDaemon(s.t, cmd)
	ctx, cancel := context.WithTimeout(s.t.Context(), 5*time.Minute)
	defer cancel()
	must(s.t, relay.AwaitResponse(ctx, "/healthz"))
	return relay
}

func request(t *testing.T, method, address, path string) (int, string) {
	t.Helper()
	code, body, err := sandbox.Endpoint(address).Do(t.Context(), method, path, http.Header{"Outbox-Relay-Control": {"1"}})
	must(t, err)
	return code, string(body)
}

func addJSON(t *testing.T, facts surface, from, text string) {
	t.Helper()
	var tree any
	must(t, json.Unmarshal([]byte(text), &tree))
	leaves("", tree, func(path string, value any) { facts.add("JSON of", from, path, fmt.Sprintf("%T", value)) })
}

// addMetrics adds each metric's type, and each series without its value or the names that differ between sites.
func addMetrics(facts surface, text string) {
	for line := range strings.SplitSeq(labelValue.ReplaceAllString(text, "$1"), "\n") {
		if strings.HasPrefix(line, "# TYPE outbox_relay_") {
			facts.add("metric", line)
		} else if series, _, _ := strings.Cut(line, " "); strings.HasPrefix(series, "outbox_relay_") {
			facts.add("metric", series)
		}
	}
}
