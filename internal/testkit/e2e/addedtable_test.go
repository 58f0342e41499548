package e2e_test

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/testkit/checklist"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay"
	"outbox-relay/relay/relaytest"
)

var addedRows = flag.Int("added-rows", 300_000, "rows of the table in TestALargeTableIsAddedBesideTheOthers")

// The steps are those of docs/run/sources.md.
//
//tier:slow
func TestALargeTableIsAddedBesideTheOthers(t *testing.T) {
	t.Parallel()
	s, kafka := newAgedSite(t, agedOptions{}), sandbox.SharedKafka(t)
	s.writeDay(*addedRows)
	s.exec("ANALYZE TABLE orders_outbox; CREATE TABLE present LIKE orders_outbox")
	s.exec("GRANT SELECT, UPDATE, DELETE ON present TO <user>")
	topic := kafka.NewTopic(t, 1, map[string]string{"message.timestamp.type": "LogAppendTime"})

	rule := func(table, topic string) string {
		return fmt.Sprintf("table: %s.%s, topic: %s%s", s.Database(), table, topic, checklist.RuleConfig(checklist.Retention))
	}
	present, added := rule("present", topic), rule("orders_outbox", s.topic)
	configure := func(source, rest string) {
		s.options.Config = fmt.Sprintf(`name: %s
source: {user: %s, password: relay, %s}
kafka: {brokers: [%q]}
checkpoint: {store: mysql}
audit: {enabled: true, delay: 2s}
http: {address: "127.0.0.1:0"}
%s
`, s.Name, s.Database(), source, kafka.Addrs()[0], rest)
	}
	warns := func(of string) bool {
		path := filepath.Join(t.TempDir(), "new.yaml")
		sandbox.Require(t, os.WriteFile(path, []byte(s.options.Config), 0o600))
		out, err := exec.CommandContext(s.ctx, s.relay.Cmd.Path, "check", "--config", path).CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return strings.Contains(string(out), of)
	}

	alone := fmt.Sprintf("address: %q, start: latest", s.server.Addr())
	configure(alone, "tables: [{"+present+"}]")
	s.publish()
	for from, want := range map[string]bool{
		"snapshot": true, "latest": false, `snapshot, snapshot: {where: "id < 1000"}`: false,
	} {
		configure(alone, fmt.Sprintf("tables: [{%s}, {%s, from: %s}]", present, added, from))
		if got := warns("long snapshot"); got != want {
			t.Errorf("with from: %s, check warns: %t", from, got)
		}
	}

	entries := fmt.Sprintf(`sources:
  - {name: shop, address: %[1]q, relay_name: %s, tables: [{%s}]}
  - {name: added, address: %[1]q, start: snapshot, tables: [{%[4]s, from: snapshot}]}`,
		s.server.Addr(), s.Name, present, added)
	configure("start: latest", strings.Replace(entries, "start: snapshot, ", "", 1))
	if !warns("no snapshot of") {
		t.Error("check does not say that the new entry leaves out the existing rows")
	}
	configure("", entries)
	if warns("long snapshot") || warns("no snapshot of") {
		t.Error("check warns of the way that it has advised")
	}
	stop(t, s.relay)
	r := start(t, s.Site, s.options)
	waitOverview(t, r, "the first source is back", func(v relay.Overview) bool { return v.Sources[0].CaughtUp })

	written, began, overtaken := 0, time.Now(), false
	sandbox.Require(t, r.WaitOverview(s.ctx, "the snapshot has ended", func(v relay.Overview) bool {
		_, err := s.DB.ExecContext(s.ctx, "INSERT INTO present (aggregate_type, aggregate_id, event_type, payload, "+
			"idempotency_key) VALUES ('a', ?, 'E', '{}', UUID())", time.Now().UnixMilli())
		sandbox.Require(t, err)
		written++

		running := v.Sources[1].Snapshot
		overtaken = overtaken || running != nil && v.Sources[0].LastAckedAt.After(running.StartedAt)
		return running == nil && v.Sources[1].CaughtUp
	}))
	ended := time.Now()
	waitOverview(t, r, "both sources are audited, without a problem", func(v relay.Overview) bool {
		return !slices.ContainsFunc(v.Sources, func(st relay.Status) bool {
			return !st.Audit.Verified || st.Audit.Through.Before(ended) || len(st.Problems) > 0
		})
	})

	var latencies []int64
	copied := 0
	both := relaytest.ConsumeOptions{Brokers: kafka.Addrs(), Topics: []string{topic, s.topic}}
	sandbox.Require(t, relaytest.Consume(s.ctx, both, func(m relaytest.Message) error {
		if m.Topic == s.topic {
			copied++
			return nil
		}
		inserted, err := strconv.ParseInt(string(m.Key), 10, 64)
		latencies = append(latencies, m.Appended-inserted)
		return err
	}))
	if !overtaken || copied != *addedRows || len(latencies) != written {
		t.Fatalf("Kafka has %d rows of the snapshot, and %d of %d others; some came meanwhile: %t",
			copied, len(latencies), written, overtaken)
	}
	slices.Sort(latencies)
	t.Logf("the snapshot took %v; of %d other rows, p50 %d ms, p99 %d ms",
		ended.Sub(began).Round(time.Second), written, latencies[written/2], latencies[written*99/100])
}
