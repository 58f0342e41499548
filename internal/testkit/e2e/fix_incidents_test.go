//tier:long

package e2e_test

import (
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/checklist"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

var incidentRows = flag.Int("incident-rows", 130, "bad rows in each incident of TestThreeIncidentsOnOneTable")

// incidentSite has the checklist's store, audit and cleanup, and a topic of three partitions that takes 3,000 bytes.
// A value begins with its row's number. Even rows are bad, and every tenth of those is junk that nobody corrects.
type incidentSite struct {
	fixSite

	rows int
}

func isJunk(n int) bool { return n%20 == 10 }

func newIncidentSite(t *testing.T, exactlyOnce bool, key string) *incidentSite {
	topic := sandbox.SharedKafka(t).NewTopic(t, 3, map[string]string{"max.message.bytes": "3000"})
	rule := `  - {table: <database>.events, preset: none, topic: "` + topic + `{typo}", key: "{k}", value: "{n} {v}", ` +
		`headers: [{name: id, value: "{id}"}, {name: "*", value: "{h}"}]` + checklist.RuleConfig(3*time.Second) + "}\n"
	s := newAuditSite(t, e2e.SiteOptions{MySQLStore: !exactlyOnce, ExactlyOnce: exactlyOnce, Rules: rule}, false)

	s.exec("CREATE TABLE events (" + key + ", n INT, k INT, typo CHAR(1), v TEXT, h JSON, " +
		"created_at DATETIME(6) DEFAULT NOW(6)); GRANT SELECT, UPDATE, DELETE ON " + s.Database() + ".* TO <user>")
	s.options.Args = []string{"--set=source.heartbeat=1s", "--set=checkpoint.interval=1s", "--set=kafka.compression=lz4"}
	s.run()
	return &incidentSite{fixSite: fixSite{s, topic}}
}

// deploy writes bad rows with some values for typo, v and h. The sound rows between them fit only when compressed.
func (s *incidentSite) deploy(bad string) {
	var statements strings.Builder
	for range *incidentRows {
		const pair = "INSERT INTO events (n, k, typo, v, h) VALUES (%d, %d, %s), (%d, %d, '', REPEAT('x', 4000), NULL);"
		fmt.Fprintf(&statements, pair, s.rows, s.rows%7, bad, s.rows+1, s.rows%11)
		s.rows += 2
	}
	s.exec(statements.String())
}

// end takes one fix and one giving up, as status prints it.
func (s *incidentSite) end(code problem.Code, givingUp string) {
	s.t.Helper()
	id := s.awaitStep(code, givingUp).ID
	s.exec("UPDATE events SET typo = '', v = 'corrected', h = NULL WHERE n % 2 = 0 AND n % 20 <> 10")

	began := time.Now()
	s.fix(exitOpen, "not corrected, in ", id, "--yes")
	s.fix(0, "is resolved", shownCommand(s.t, onlyProblem(s.t, s.relay, code), givingUp)[1:]...)
	s.t.Logf("%s has ended in %v", code, time.Since(began))

	if c := checkpointOf(s.t, s.relay); len(c.Skipped)+len(c.Filled)+len(c.Losses) > 0 {
		s.t.Fatalf("%s has left %+v, %+v and %+v", code, c.Skipped, c.Filled, c.Losses)
	}
	noProblem(s.t, s.relay) // at this retention, the sweeper may have seen rows between their skip and their repair
}

func (s *incidentSite) awaitStep(code problem.Code, words string) (p problem.Problem) {
	sandbox.Eventually(s.t, "status offers to "+words, func() bool {
		p = s.listed(code)
		return strings.Contains(p.Steps.Shown().Line(), words)
	})
	return p
}

func TestThreeIncidentsOnOneTable(t *testing.T) {
	inBothDeliveries(t, func(t *testing.T, exactlyOnce bool) {
		key, mostCopies := serialKey, 3
		if exactlyOnce {
			key, mostCopies = "id CHAR(36) DEFAULT (UUID()) PRIMARY KEY", 1
		}
		s := newIncidentSite(t, exactlyOnce, key)

		s.deploy("'', '" + noise[:4500] + "', NULL")
		s.end(problem.PoisonRow, "discard all")
		if hasSkippedRows(s.relay) {
			t.Error("oversized rows were listed as skipped, which pages")
		}
		s.deploy("'x', '', NULL")
		s.end(problem.TopicStalled, "permanently discard")
		if !strings.Contains(s.relay.Log(), `request="/skip?by=fix-give-up&`) {
			t.Error("the log does not say that fix has given up rows")
		}
		s.deploy("'', '', '[1]'")
		s.end(problem.PoisonRow, "discard all")

		s.await("SELECT COUNT(*) FROM events", strconv.Itoa(s.rows/20))
		s.expectCopies(mostCopies)
		s.expectOneFate()
	})
}

func (s *incidentSite) expectCopies(most int) {
	copies := make([]int, s.rows)
	for _, value := range s.values() {
		n, _ := strconv.Atoi(strings.Fields(value)[0])
		copies[n]++
	}

	for n, got := range copies {
		if got > most || isJunk(n) != (got == 0) {
			s.t.Fatalf("Kafka has row %d %d times", n, got)
		}
	}
	s.t.Logf("no row has more than %d copies", slices.Max(copies))
}

// expectOneFate compares status and verify with the table. It traces a sound, a corrected and a junk row of each
// incident.
func (s *incidentSite) expectOneFate() {
	table, junk := s.Database()+".events", s.rows/20
	for _, want := range []string{fmt.Sprintf(`"delivered":%d,`, s.rows-junk), fmt.Sprintf(`"skipped":%d`, junk)} {
		expectCommand(s.t, s.relay, 0, want, "verify", "--table", table, "--json")
	}
	expectCommand(s.t, s.relay, 0, fmt.Sprintf(`"skipped":%d`, junk), "verify", "--table", table, "--from=table", "--json")

	for first := 0; first < s.rows; first += 2 * *incidentRows {
		for n, status := range map[int]string{first: "delivered", first + 1: "delivered", first + 10: "skipped"} {
			out, err := s.relay.Command(s.t.Context(), "trace", strconv.Itoa(n), "--column=n", "--table", table, "--json")
			if err != nil || !strings.Contains(out.Stdout, `"status":"`+status) {
				s.t.Errorf("row %d is not %s: %+v, %v", n, status, out, err)
			}
		}
	}

	s.audited()
	expectCodes(s.t, s.relay)
}

func TestOldJunkHoldsBackNoSkippedRow(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	r := s.start("action: mark")
	s.add("no topic!", "junk")
	s.command(r, "fix", onlyProblem(t, r, problem.PoisonRow).ID, "--give-up", "--yes")

	s.fill(3, "'oder'")
	skipAndFix(s, r)
	s.await(statusCounts, "1 FAILED,1000 PUBLISHED")
}

// verify cannot tell whether rows from the millisecond of the first commit are older than the relay's first start.
func TestSkippedRowsFromAroundTheFirstStartArePublished(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.add("order", "delivered")
	s.fill(3, "'oder'")
	first := s.value("SELECT CAST(MIN(created_at) AS CHAR) FROM orders_outbox")
	s.exec("UPDATE orders_outbox SET created_at = '" + first + "'")

	skipAndFix(s, s.start("action: mark"))
	s.await(statusCounts, "1001 PUBLISHED")
}

// skipAndFix corrects 1,000 misspelled rows, skips their topic by hand, and runs fix once.
func skipAndFix(s markSite, r *e2e.Relay) {
	stall := onlyProblem(s.t, r, problem.TopicStalled, "1000 rows")
	s.exec("UPDATE orders_outbox SET aggregate_type = 'order' WHERE aggregate_type = 'oder'")
	s.command(r, "skip", "--topic", stall.Topic)

	listed := func() problem.Problem { return onlyProblem(s.t, r, problem.RowsSkipped) }
	sandbox.Eventually(s.t, "all are listed", func() bool { return listed().Rows.Count == 1000 })
	expectCommand(s.t, r, 0, `"published":1000`, "fix", listed().ID, "--yes", "--json")
	expectCodes(s.t, r)
}

func TestFixEndsAStallWhileAnotherHoldsTheCheckpoint(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.add("test", "junk")
	s.add("oder", "a", "b")
	r := s.start("action: mark")
	var stall problem.Problem
	waitStatus(t, r, "both topics stall", func(st status.Status) bool {
		for _, p := range st.Problems {
			if p.Rows.Count == 2 {
				stall = p
			}
		}
		return stall.ID != "" && len(st.Problems) == 2
	})

	s.exec("UPDATE orders_outbox SET aggregate_type = 'order' WHERE aggregate_type = 'oder'")
	expectCommand(t, r, 0, "Published 2 rows", shownCommand(t, stall, "wrong topic")...)
	s.command(r, shownCommand(t, onlyProblem(t, r, problem.TopicStalled, "1 row"), "permanently discard")...)
	noProblem(t, r)
	s.await(rowStatuses, "junk=FAILED a=PUBLISHED b=PUBLISHED")
}

func TestFixGivesUpAPolledStall(t *testing.T) {
	t.Parallel()
	s := newPollSite(t, e2e.SiteOptions{})
	s.add("oder", "junk", "corrected")
	r := s.start("action: mark")
	stall := onlyProblem(t, r, problem.TopicStalled, "2 rows")

	s.exec("UPDATE orders_outbox SET aggregate_type = 'order' WHERE aggregate_id = 'corrected'")
	s.command(r, shownCommand(t, stall, "permanently discard")...)
	noProblem(t, r)
	s.await(rowStatuses, "junk=FAILED corrected=PUBLISHED")
}

// The audit stores only 200 skipped rows.
func TestARestartAfterAStallOfManyRowsRaisesNoAlarm(t *testing.T) {
	t.Parallel()
	s := newAuditSite(t, e2e.SiteOptions{}, false)
	s.run(auditWaits)
	s.fill(3, "'oder'")
	stall := onlyProblem(t, s.relay, problem.TopicStalled, "1000 rows")
	s.exec("UPDATE orders_outbox SET aggregate_type = 'order' WHERE id % 10 > 0")
	s.command(s.relay, "fix", stall.ID, "--give-up", "--yes")

	stop(t, s.relay)
	s.run()
	s.audited()
	expectCodes(t, s.relay)
}

//tier:slow
func TestAMisspelledTopicThatACLsHideStopsNoLaterVerify(t *testing.T) {
	t.Parallel()
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Authorizer: true, Listeners: map[string]sandbox.KafkaListener{
		"LOGIN": {Mechanisms: []string{"PLAIN"}, Users: map[string]string{"relay": "relay"}},
	}})
	const login = ", sasl: {mechanism: plain, user: relay, password: relay}"
	s := newAuditSite(t, e2e.SiteOptions{Kafka: k, KafkaConfig: login}, false)
	acl := sandbox.ACL{User: "relay", Resource: "topic", Name: s.Name + ".order", Operation: sarama.AclOperationAll}
	sandbox.Require(t, k.Grant(acl))
	s.options.Brokers = k.ListenerAddrs("LOGIN")
	s.run()

	s.add("oder", "junk", "corrected")
	stall := onlyProblem(t, s.relay, problem.TopicStalled, "2 rows")
	s.exec("UPDATE orders_outbox SET aggregate_type = 'order' WHERE aggregate_id = 'corrected'")
	s.command(s.relay, "fix", stall.ID, "--give-up", "--yes")

	expectCommand(t, s.relay, 0, `"skipped":1`, "verify", "--from=table", "--json")
	s.exec("DELETE FROM orders_outbox")
	expectCommand(t, s.relay, 0, `"delivered":1`, "verify", "--json")
}
