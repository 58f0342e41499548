package e2e_test

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

var reloads = flag.Int("reloads", 10, "reloads in TestReloadsUnderLoadLoseAndRepeatNothing")

func configOf(t *testing.T, r *e2e.Relay) string {
	t.Helper()
	config, err := r.Config()
	if err != nil {
		t.Fatal(err)
	}
	return config
}

func reload(t *testing.T, r *e2e.Relay, config string, want bool) {
	t.Helper()
	if applied, err := r.Reload(testContext(t), config); err != nil || applied != want {
		t.Fatalf("applied: %v, want %v (%v)", applied, want, err)
	}
	got, err := r.Metric(testContext(t), "outbox_relay_config_last_reload_successful")
	if err != nil || (got == 1) != want {
		t.Fatalf("last_reload_successful is %v (%v)", got, err)
	}
}

func withRevision(config string, n int) string {
	return strings.ReplaceAll(config, "preset: outbox",
		fmt.Sprintf(`preset: outbox, headers: [{name: revision, value: "%d"}]`, n))
}

// revisions demands that every row was published once and in order, and counts the records by their revision header.
func revisions(t *testing.T, s *e2e.Site) map[string]int {
	t.Helper()
	v := relaytest.NewValidator(relaytest.Options{})
	if err := s.ReadOracle(testContext(t), v); err != nil {
		t.Fatal(err)
	}
	seen := map[string]int{}
	err := s.Consume(testContext(t), func(m relaytest.Message) error {
		for i, h := range m.Headers {
			if h.Key == "revision" {
				seen[string(h.Value)]++
				m.Headers = slices.Delete(m.Headers, i, i+1)
				break
			}
		}
		v.Received(m)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	report := v.Report()
	if t.Log(report); report.Err() != nil || report.Duplicates != 0 {
		t.Fail()
	}
	return seen
}

//tier:slow
func TestReloadsUnderLoadLoseAndRepeatNothing(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]e2e.SiteOptions{
		"file": {}, "mysql": {MySQLStore: true}, "exactly-once": {ExactlyOnce: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := site(t, o)
			r := start(t, s, e2e.RelayOptions{})
			waitMarked(t, s, r)
			start(t, s, e2e.RelayOptions{}) // if this standby took over, revisions would be missing
			load, err := s.StartLoad(e2e.Load{Seed: 1, MaxRows: 5, Rate: 200, Workers: 4})
			if err != nil {
				t.Fatal(err)
			}
			defer load.Stop()
			config := configOf(t, r)
			for i := range *reloads {
				reload(t, r, withRevision(config, i), true)
				waitStatus(t, r, "the new rules have published", func(st status.Status) bool { return !st.LastAckedAt.IsZero() })
			}
			if err := load.Stop().Err; err != nil {
				t.Fatal(err)
			}
			waitMarked(t, s, r)
			if seen := revisions(t, s); len(seen) != *reloads {
				t.Errorf("records by revision: %v", seen)
			}
		})
	}
}

func TestBadReloadKeepsTheOldConfiguration(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{})
	if _, err := s.DB.ExecContext(t.Context(), "CREATE TABLE added LIKE orders_outbox"); err != nil {
		t.Fatal(err)
	}
	r := start(t, s, e2e.RelayOptions{})
	waitMarked(t, s, r)
	config := withRevision(configOf(t, r), 1)
	for _, c := range []struct{ old, changed, message string }{
		{"tables:", "tabels:", "did you mean"},
		{`value: "1"`, `value: "{no_such_column}"`, "no_such_column"},
		{"heartbeat: 1s", "heartbeat: 2s, server_id: 7", "need a restart: source.server_id, source.heartbeat"},
		{".shipments_outbox", ".added", ".added"},
		{`.shipment"`, `.shipmnet"`, ".shipmnet"},
	} {
		reload(t, r, strings.ReplaceAll(config, c.old, c.changed), false)
		if !strings.Contains(r.Log(), c.message) {
			t.Errorf("the log lacks %q", c.message)
		}
	}
	insert(t, s, three...)
	waitRelayed(t, s, r)
	if seen := revisions(t, s); len(seen) != 0 {
		t.Errorf("refused rules published %v", seen)
	}

	reload(t, r, config+"log: {level: error}\n", true)
	waitMarked(t, s, r)
	stop(t, r)
	if seen := revisions(t, s); seen["1"] != 1 || strings.Contains(r.Log(), "outbox-relay ends") {
		t.Errorf("the rules or the log level were not applied; records by revision: %v", seen)
	}
}

func TestRulesAreNotReloadedWhileAServerIsDown(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{})
	mysql := sandbox.RunProxy(t, sandbox.SharedMySQL(t).Addr())
	kafka := sandbox.RunProxy(t, sandbox.SharedKafka(t).Addrs()[0])
	r := start(t, s, e2e.RelayOptions{Source: mysql.Addr(), Brokers: []string{kafka.Addr()}})
	waitMarked(t, s, r)
	config := withRevision(configOf(t, r), 1)
	for server, proxy := range map[string]*sandbox.Proxy{"MySQL": mysql, "Kafka": kafka} {
		proxy.Refuse(true)
		reload(t, r, config, false)
		if want := "reload when " + server + " responds"; !strings.Contains(r.Log(), want) {
			t.Errorf("the log lacks %q", want)
		}
		proxy.Refuse(false)
	}
	reload(t, r, config, true)
}

func TestReloadEndsAHaltAndKeepsAPause(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{})
	r := start(t, s, e2e.RelayOptions{})
	insert(t, s, e2e.Row{Kind: "not a topic", Key: "halts"})
	waitStatus(t, r, "the relay halts", func(st status.Status) bool { return st.Halted != "" })
	config := strings.ReplaceAll(configOf(t, r), "{aggregate_type}", "payment")
	reload(t, r, config, true)
	waitRelayed(t, s, r)
	if n, _ := deliveriesOf(t, s, "halts"); n != 1 {
		t.Errorf("the row was published %d times", n)
	}

	if _, text, err := r.Control(testContext(t), "/pause"); err != nil || !strings.Contains(text, "paused") {
		t.Fatal(text, err)
	}
	reload(t, r, withRevision(config, 1), true)
	waitStatus(t, r, "the relay is still paused", func(st status.Status) bool {
		return st.Role == status.RoleActive && st.Cause == status.CausePaused
	})
}
