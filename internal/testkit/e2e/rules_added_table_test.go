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

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/checklist"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

var addedRows = flag.Int("added-rows", 300_000, "rows of the table in TestALargeTableIsAddedBesideTheOthers")

// growingSite publishes the table "present". Its orders_outbox has a day of rows, and no rule yet.
type growingSite struct {
	*agedSite

	presentTopic   string
	present, added string // the tables' rules, without braces
}

func newGrowingSite(t *testing.T, rows int) *growingSite {
	t.Helper()
	s := &growingSite{agedSite: newAgedSite(t, agedOptions{})}
	s.writeDay(rows)
	s.exec("ANALYZE TABLE orders_outbox; CREATE TABLE present LIKE orders_outbox")
	s.exec("GRANT SELECT, UPDATE, DELETE ON present TO <user>")
	s.presentTopic = sandbox.SharedKafka(t).NewTopic(t, 1, map[string]string{"message.timestamp.type": "LogAppendTime"})

	rule := func(table, topic string) string {
		return fmt.Sprintf("table: %s.%s, topic: %s%s", s.Database(), table, topic, checklist.RuleConfig(checklist.Retention))
	}
	s.present, s.added = rule("present", s.presentTopic), rule("orders_outbox", s.topic)
	s.configure(s.alone(), "tables: [{"+s.present+"}]")
	s.publish()
	return s
}

// configure sets the configuration of the next relay, with more keys for its source and for the top level.
func (s *growingSite) configure(source, rest string) {
	s.options.Config = fmt.Sprintf(`name: %s
source: {user: %s, password: relay, %s}
kafka: {brokers: [%q]}
checkpoint: {store: mysql}
audit: {enabled: true, delay: 2s}
http: {address: "127.0.0.1:0"}
%s
`, s.Name, s.Database(), source, sandbox.SharedKafka(s.t).Addrs()[0], rest)
}

func (s *growingSite) alone() string {
	return fmt.Sprintf("address: %q, start: latest", s.server.Addr())
}

// addRule gives the one source both rules.
func (s *growingSite) addRule(from string) {
	s.configure(s.alone(), fmt.Sprintf("tables: [{%s}, {%s, from: %s}]", s.present, s.added, from))
}

// entries returns a source for each rule, as in docs/run/sources.md.
func (s *growingSite) entries() string {
	return fmt.Sprintf(`sources:
  - {name: shop, address: %[1]q, relay_name: %s, tables: [{%s}]}
  - {name: added, address: %[1]q, start: snapshot, tables: [{%[4]s, from: snapshot}]}`,
		s.server.Addr(), s.Name, s.present, s.added)
}

// warns reports whether check has a finding about the next configuration.
func (s *growingSite) warns(of string) bool {
	s.t.Helper()
	path := filepath.Join(s.t.TempDir(), "new.yaml")
	sandbox.Require(s.t, os.WriteFile(path, []byte(s.options.Config), 0o600))
	out, err := exec.CommandContext(s.ctx, s.relay.Cmd.Path, "check", "--config", path).CombinedOutput()
	if err != nil {
		s.t.Fatalf("%v: %s", err, out)
	}
	return strings.Contains(string(out), of)
}

func (s *growingSite) waitAuditedWithoutProblems(r *e2e.Relay, through time.Time) {
	s.t.Helper()
	waitOverview(s.t, r, "both sources are audited, without a problem", func(v status.Overview) bool {
		return !slices.ContainsFunc(v.Sources, func(st status.Status) bool {
			return st.Audit == nil || !st.Audit.Verified || st.Audit.Through.Before(through) || len(st.Problems) > 0
		})
	})
}

//tier:slow
func TestARuleMovesToANewSourceDuringItsSnapshot(t *testing.T) {
	t.Parallel()
	const rows = 20_000
	s := newGrowingSite(t, rows)
	s.addRule("latest")
	if !s.warns("old rows of") {
		t.Error("check does not mention the rows that from: latest leaves out")
	}
	s.addRule("snapshot, snapshot: {chunk: 1}") // slow enough to be paused
	if s.warns("old rows of") {
		t.Error("check advises a repair of the rows that a snapshot will publish")
	}

	added := time.Now()
	reload(t, s.relay, s.options.Config, true)
	waitStatus(t, s.relay, "the snapshot has published a row", func(st status.Status) bool {
		return st.Snapshot != nil && st.LastAckedAt.After(added)
	})
	commandSays(t, s.relay, 0, "paused", "pause")
	if !checkpointOf(t, s.relay).Snapshot.Reading() {
		t.Fatal("the snapshot has ended too soon")
	}

	s.configure("", s.entries())
	if s.warns("lost checkpoint") {
		t.Error("check takes the records of the old source for a sign of a lost checkpoint")
	}
	r := start(t, s.Site, s.options)
	waitOverview(t, r, "one source stands by, and the other has taken its snapshot", func(v status.Overview) bool {
		old, added := v.Sources[0], v.Sources[1]
		return old.Role == status.RoleStandby && old.Ready && len(old.Problems) == 0 && added.CaughtUp &&
			added.Snapshot == nil
	})
	stop(t, s.relay)
	waitOverview(t, r, "it takes over", func(v status.Overview) bool { return v.Sources[0].Cause == status.CausePaused })
	commandSays(t, r, 0, "resumed", "resume", "--source", s.Name)
	s.exec(agedInsert(1, agedPayload))
	s.waitAuditedWithoutProblems(r, time.Now())

	keys := map[string]bool{}
	moved := relaytest.ConsumeOptions{Brokers: sandbox.SharedKafka(t).Addrs(), Topics: []string{s.topic}}
	sandbox.Require(t, relaytest.Consume(s.ctx, moved, func(m relaytest.Message) error {
		keys[string(m.Key)] = true
		return nil
	}))
	if len(keys) != rows+1 {
		t.Errorf("Kafka has %d of %d rows", len(keys), rows+1)
	}
}

// newSiteAfterASnapshot returns a stopped site whose source has published a snapshot of some rows of orders_outbox, and
// then one more row from the binlog.
func newSiteAfterASnapshot(t *testing.T, rows int) *growingSite {
	t.Helper()
	s := newGrowingSite(t, rows)
	s.addRule("snapshot")
	stop(t, s.relay)
	s.publish()

	s.exec(agedInsert(1, agedPayload))
	written := time.Now()
	waitStatus(t, s.relay, "the new row is audited", func(st status.Status) bool {
		return st.Audit != nil && st.Audit.Through.After(written)
	})
	stop(t, s.relay)
	return s
}

//tier:slow
func TestARuleThatMovesAfterItsSnapshotHasNoDuplicates(t *testing.T) {
	t.Parallel()
	const rows = 1000
	s := newSiteAfterASnapshot(t, rows)

	s.configure("", s.entries())
	r := start(t, s.Site, s.options)
	s.exec(agedInsert(1, agedPayload))
	s.waitAuditedWithoutProblems(r, time.Now())

	if n := len(committedMessages(t, s.topic)); n != rows+2 {
		t.Errorf("Kafka has %d records of %d rows", n, rows+2)
	}
}

// The first source runs without the rule before the other source gets it, so the other source takes its own snapshot.
//
//tier:slow
func TestARuleThatMovesInTwoStepsReportsDuplicates(t *testing.T) {
	t.Parallel()
	s := newSiteAfterASnapshot(t, 1000)
	s.configure(s.alone(), "tables: [{"+s.present+"}]")
	s.publish()
	stop(t, s.relay)

	s.configure("", s.entries())
	r := start(t, s.Site, s.options)
	waitOverview(t, r, "the new source names the former one", func(v status.Overview) bool {
		problems := v.Sources[1].Problems
		return len(problems) == 1 && problems[0].Code == problem.CheckpointLost &&
			strings.Contains(problems[0].What, "a rule has moved to this new source from the relay "+s.Name+" (")
	})
}

// The steps are those of docs/run/sources.md.
//
//tier:slow
func TestALargeTableIsAddedBesideTheOthers(t *testing.T) {
	t.Parallel()
	s := newGrowingSite(t, *addedRows)
	for from, want := range map[string]bool{
		"snapshot": true, "latest": false, `snapshot, snapshot: {where: "id < 1000"}`: false,
	} {
		s.addRule(from)
		if got := s.warns("long snapshot"); got != want {
			t.Errorf("with from: %s, check warns: %t", from, got)
		}
	}

	s.configure("start: latest", strings.Replace(s.entries(), "start: snapshot, ", "", 1))
	if !s.warns("no snapshot of") {
		t.Error("check does not say that the new entry leaves out the existing rows")
	}
	s.configure("", s.entries())
	if s.warns("long snapshot") || s.warns("no snapshot of") {
		t.Error("check warns of the way that it has advised")
	}
	stop(t, s.relay)
	r := start(t, s.Site, s.options)
	waitOverview(t, r, "the first source is back", func(v status.Overview) bool { return v.Sources[0].CaughtUp })

	written, began, overtaken := 0, time.Now(), false
	sandbox.Require(t, r.WaitOverview(s.ctx, "the snapshot has ended", func(v status.Overview) bool {
		_, err := s.DB.ExecContext(s.ctx, "INSERT INTO present (aggregate_type, aggregate_id, event_type, payload, "+
			"idempotency_key) VALUES ('a', ?, 'E', '{}', UUID())", time.Now().UnixMilli())
		sandbox.Require(t, err)
		written++

		running := v.Sources[1].Snapshot
		overtaken = overtaken || running != nil && v.Sources[0].LastAckedAt.After(running.StartedAt)
		return running == nil && v.Sources[1].CaughtUp
	}))
	ended := time.Now()
	s.waitAuditedWithoutProblems(r, ended)

	var latencies []int64
	copied := 0
	both := relaytest.ConsumeOptions{Brokers: sandbox.SharedKafka(t).Addrs(), Topics: []string{s.presentTopic, s.topic}}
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
