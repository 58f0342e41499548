//tier:long

package e2e_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

var (
	ruleChanges    = flag.Int("rule-changes", 10, "changes in each run of TestRandomRuleChanges")
	ruleChangeSeed = flag.Uint64("rule-change-seed", 1, "seed of TestRandomRuleChanges")
)

// changingSite is an audited relay under load, whose rules change at random.
type changingSite struct {
	*auditSite

	random     *rand.Rand
	polls      bool
	began      time.Time
	stopLoad   func() error
	head, tail string // of the configuration, around the rules

	topic, key, value, header int
	ignores                   bool
	added                     []string // tables
	deck                      []int    // the kinds of change that come next
}

func newChangingSite(t *testing.T, polls bool) *changingSite {
	s := &changingSite{
		auditSite: newAuditSite(t, e2e.SiteOptions{MySQLStore: true}, polls),
		random:    rand.New(rand.NewPCG(*ruleChangeSeed, 0)), polls: polls, began: time.Now(),
	}
	s.exec("GRANT SELECT, UPDATE, DELETE ON " + s.Database() + ".* TO <user>")
	s.run()
	s.head, s.tail, _ = strings.Cut(configOf(t, s.relay), "tables:\n")
	s.tail = s.tail[strings.Index(s.tail, "kafka:"):]
	reload(t, s.relay, s.config(), true)
	load, err := s.StartLoad(e2e.Load{Seed: *ruleChangeSeed, MaxRows: 3, Rate: 10, Workers: 2})
	sandbox.Require(t, err)
	s.stopLoad = func() error { return load.Stop().Err }
	t.Cleanup(func() { load.Stop() })
	return s
}

func (s *changingSite) config() string {
	rule := func(table, retention, more string) string {
		return fmt.Sprintf(`  - {table: %s.%s, topic: %s, key: "%d-{aggregate_id}", value: "[%d, {payload}]", `+
			`headers: [{name: revision, value: "%d"}], after_publish: {action: mark, retention: %s}%s}`+"\n",
			s.Database(), table, s.Topics()[s.topic%len(s.Topics())], s.key, s.value, s.header, retention, more)
	}
	var condition, from string
	if s.ignores {
		condition = ", when_not: {aggregate_type: [payment]}, otherwise: ignore"
	}
	if !s.polls {
		from = ", from: latest"
	}
	// Shipments stay, so that verify has old rows to read in poll mode too.
	rules := rule("orders_outbox", "1s", condition) + rule("shipments_outbox", "24h", "")
	for _, table := range s.added {
		rules += rule(table, "1s", from)
	}
	return s.head + "tables:\n" + rules + s.tail
}

// edit makes change n to the rules. Each kind comes once before any comes again.
func (s *changingSite) edit(n int) {
	edits := []func(){
		func() { s.topic++ },
		func() { s.key++ },
		func() { s.value++ },
		func() { s.header++ },
		func() { s.ignores = !s.ignores },
		func() { s.addOrRetire(n) },
		func() { s.addOrRetire(n) },
	}
	if len(s.deck) == 0 {
		s.deck = s.random.Perm(len(edits))
	}
	edits[s.deck[0]]()
	s.deck = s.deck[1:]
	if n%12 == 0 { // the server searches the whole file at each connection
		s.exec("FLUSH BINARY LOGS")
	}
}

func (s *changingSite) addOrRetire(n int) {
	if len(s.added) > 0 {
		s.await("SELECT COUNT(*) FROM "+s.added[0]+" WHERE status <> 'PUBLISHED'", "0")
		s.added = nil
		return
	}
	s.added = []string{fmt.Sprint("added_", n)}
	s.exec("CREATE TABLE " + s.added[0] + " LIKE orders_outbox")
}

// apply puts the rules into effect by a reload, a rollout or a kill.
func (s *changingSite) apply() {
	old, next := s.relay, e2e.RelayOptions{Config: s.config()}
	switch s.random.IntN(3) {
	case 0:
		reload(s.t, old, next.Config, true)
	case 1:
		s.relay = start(s.t, s.Site, next)
		waitStandby(s.t, s.relay)
		stop(s.t, old)
	default:
		old.Kill()
		s.relay = start(s.t, s.Site, next)
	}
}

// awaitPublishing returns a status of the new rules.
func (s *changingSite) awaitPublishing() (last status.Status) {
	waitStatus(s.t, s.relay, "the new rules have published", func(st status.Status) bool {
		last = st
		return st.Audit != nil && !st.LastAckedAt.IsZero()
	})
	for _, table := range s.added {
		insertInto(s.t, s.Site, table)
	}
	return last
}

func (s *changingSite) expectQuiet(st status.Status) {
	s.t.Helper()
	if len(st.PossibleLosses) > 0 || st.Audit.Missing+st.Audit.Unknown > 0 {
		s.t.Fatalf("%s\n%q", st.Audit.Summary, st.Warnings)
	}
}

// lose writes a row that neither mode publishes, and returns its id.
func (s *changingSite) lose(key string) string {
	s.exec("SET sql_log_bin = 0; INSERT INTO orders_outbox (aggregate_type, aggregate_id, event_type, payload, " +
		"idempotency_key, status, published_at) VALUES ('order', '" + key + "', 'Lost', '0', UUID(), 'PUBLISHED', NOW(6))")
	return s.idOf(key)
}

// expectRepaired compares the ids of all records that a repair has published.
func (s *changingSite) expectRepaired(want []string) {
	s.t.Helper()
	var got []string
	sandbox.Require(s.t, s.Consume(testContext(s.t), func(m relaytest.Message) error {
		headers := map[string]string{}
		for _, h := range m.Headers {
			headers[h.Key] = string(h.Value)
		}
		if headers["outbox-relay-replay"] != "" {
			got = append(got, headers["id"])
		}
		return nil
	}))
	slices.Sort(got)
	if !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		s.t.Fatalf("repairs have published the rows %v, want %v", got, want)
	}
}

// repairAsAdvised demands that the audit names some rows, and runs the commands that it prints.
func (s *changingSite) repairAsAdvised(ids ...string) {
	s.t.Helper()
	s.audited()
	p := onlyLoss(s.t, s.relay, loss.Audit)
	out, _ := runAdvised(s.t, p.Repair+" --yes")
	for _, id := range ids {
		if !strings.Contains(out, "orders_outbox id "+id+" ") {
			s.t.Fatalf("row %s is not named: %s\n%s", id, p.Problem().Line(), out)
		}
	}
	s.command(s.relay, "dismiss", p.ID)
}

// finish demands that retention catches up by itself, and that verify finds nothing to repair.
func (s *changingSite) finish() {
	s.t.Helper()
	if s.ignores { // retention keeps the rows that today's rules ignore
		s.ignores = false
		reload(s.t, s.relay, s.config(), true)
	}
	sandbox.Require(s.t, s.stopLoad())
	s.await("SELECT COUNT(*) FROM orders_outbox WHERE aggregate_type = 'order' OR status = 'PUBLISHED'", "0")
	st := s.audited()
	s.expectQuiet(st)
	out, err := s.relay.Command(testContext(s.t), "verify", "--since", s.began.Format(time.RFC3339),
		"--repair", "--yes", "--json")
	sandbox.Require(s.t, err)
	var report struct{ Counts map[string]int }
	err = json.Unmarshal([]byte(out.Stdout), &report)
	if n := report.Counts; err != nil || n["delivered"] == 0 || n["missing"]+n["different"]+n["unknown"] > 0 {
		s.t.Errorf("verify says %.3000s%s", out.Stdout, out.Stderr)
	}
	s.t.Logf("the audit has checked %d rows, the history has %d bytes, and verify counts %v",
		st.Audit.Checked, len(checkpointOf(s.t, s.relay).RuleHistory), report.Counts)
}

// runAdvised runs a command as the relay has printed it.
func runAdvised(t *testing.T, command string) (output string, code int) {
	t.Helper()
	binary, err := sandbox.Relay(testContext(t), sandbox.Build{})
	sandbox.Require(t, err)
	cmd := exec.CommandContext(testContext(t), "sh", "-c", quote.Shell(binary)+strings.TrimPrefix(command, "outbox-relay"))
	cmd.Env = []string{}
	out, _ := cmd.CombinedOutput()
	return string(out), cmd.ProcessState.ExitCode()
}

//tier:slow
func TestRandomRuleChangesRaiseNoAlarm(t *testing.T) {
	inBothModes(t, func(t *testing.T, polls bool) {
		s := newChangingSite(t, polls)
		for n := 1; n <= *ruleChanges; n++ {
			s.edit(n)
			s.apply()
			s.expectQuiet(s.awaitPublishing())
			if n%25 == 0 { // the changes can come faster than the passes
				s.expectQuiet(s.audited())
			}
		}
		s.finish()
		s.expectRepaired(nil)
	})
}

//tier:slow
func TestRandomRuleChangesHideNoLostRow(t *testing.T) {
	inBothModes(t, func(t *testing.T, polls bool) {
		s := newChangingSite(t, polls)
		var lost []string
		for n := 1; n <= *ruleChanges; n++ {
			s.edit(n)
			if n%10 != 0 {
				s.apply()
				s.expectQuiet(s.awaitPublishing())
				continue
			}
			before := s.lose(fmt.Sprint("before ", n))
			s.apply()
			after := s.lose(fmt.Sprint("after ", n))
			s.awaitPublishing()
			s.repairAsAdvised(before, after)
			lost = append(lost, before, after)
			s.expectRepaired(lost)
		}
		s.finish()
		s.expectRepaired(lost)
	})
}
