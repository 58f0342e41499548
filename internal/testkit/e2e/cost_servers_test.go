package e2e_test

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/checklist"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// loggedSite is a site at the relay's default intervals, on a server of its own that logs each statement.
type loggedSite struct{ markSite }

func newLoggedSite(t *testing.T, o e2e.SiteOptions) loggedSite {
	o.MySQL = sandbox.RunMySQL(t, sandbox.MySQLOptions{Args: []string{"--log-output=TABLE"}})
	s := markSite{site(t, o), t}
	sandbox.Require(t, s.AddStatusColumns(t.Context()))
	return loggedSite{s}
}

// start runs a relay with one table, as the production checklist does.
func (s loggedSite) start(rule string) *e2e.Relay {
	args := []string{"--set=source.heartbeat=5s", "--set=audit.enabled=true"}
	r := start(s.t, s.Site, e2e.RelayOptions{OnlyOrders: true, RuleConfig: rule, Args: args})
	waitStatus(s.t, r, "ready", func(st status.Status) bool { return st.Ready })
	return r
}

// record logs what the server gets during work, and prints the most frequent statements.
func (s loggedSite) record(work func()) {
	s.exec("SET GLOBAL general_log = ON")
	work()
	s.exec("SET GLOBAL general_log = OFF")
	s.t.Log(s.value(`SELECT /*+ SET_VAR(group_concat_max_len = 1500) */ GROUP_CONCAT('\n', n, ' ', text ORDER BY n DESC)
		FROM (SELECT COUNT(*) n, CONCAT(command_type, ' ', LEFT(argument, 70)) text FROM mysql.general_log GROUP BY 2) g`))
}

// count returns how many of the relay's logged commands meet a condition.
func (s loggedSite) count(condition string) int {
	n, err := strconv.Atoi(s.value(fmt.Sprintf(
		"SELECT COUNT(*) FROM mysql.general_log WHERE user_host LIKE '%%[%s]%%' AND %s", s.Database(), condition)))
	sandbox.Require(s.t, err)
	return n
}

func (s loggedSite) binlogSize() (size int) {
	var other string
	row := s.DB.QueryRowContext(s.t.Context(), "SHOW BINARY LOG STATUS")
	sandbox.Require(s.t, row.Scan(&other, &size, &other, &other, &other))
	return size
}

//tier:slow
func TestAnIdlePairIsALightGuest(t *testing.T) {
	t.Parallel()
	for store, mostLogins := range map[string]float64{"kafka": 8, "mysql": 13} {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			kafka := sandbox.RunKafka(t, sandbox.KafkaOptions{Proxied: true})
			s := newLoggedSite(t, e2e.SiteOptions{Kafka: kafka, KafkaStore: store == "kafka", MySQLStore: store == "mysql"})
			rule := checklist.RuleConfig(checklist.Retention)
			leader := s.start(rule)
			s.start(rule)
			waitStatus(t, leader, "the first audit pass", func(st status.Status) bool { return st.Audit.Verified })
			const period = 5 * time.Minute // the longest of the relay's timers
			before := kafka.Broker(1).Proxy().Stats().Accepted
			s.record(func() { time.Sleep(period) })
			connections := float64(kafka.Broker(1).Proxy().Stats().Accepted-before) / period.Minutes()
			statements := float64(s.count("command_type = 'Query'")) / period.Minutes()
			logins := float64(s.count("command_type = 'Connect'")) / period.Minutes()
			t.Logf("per minute: %.0f statements, %.1f logins, %.1f new Kafka connections", statements, logins, connections)
			if statements > 280 || logins > mostLogins || connections > 4 {
				t.Errorf("want at most 280, %.0f and 4", mostLogins)
			}
		})
	}
}

//tier:long
func TestATrickleOfRowsCostsTheServerLittle(t *testing.T) {
	t.Parallel()
	s := newLoggedSite(t, e2e.SiteOptions{MySQLStore: true})
	r := s.start(checklist.RuleConfig(checklist.Retention))
	s.add("order", "first")
	saved := func(st status.Status) bool {
		return !st.LastAckedAt.IsZero() && st.Checkpoint.SavedAt.After(st.LastAckedAt) && !st.Audit.Since.IsZero()
	}
	waitStatus(t, r, "the first row is saved", saved)
	trickle := func(rows int) {
		for range rows {
			s.add("order", "next")
			time.Sleep(time.Second)
		}
	}

	// The audit requests several saves when it starts, and several for its pass once a minute. The measured minute begins
	// between the two, so that it contains one whole pass and nothing of the start.
	trickle(15)
	before, began := s.binlogSize(), time.Now()
	s.record(func() { trickle(60) })
	heartbeats := int(time.Since(began) / (5 * time.Second))
	if checks := s.count("argument LIKE 'SELECT CURRENT_USER()%'"); checks == 0 || checks > heartbeats+3 {
		t.Errorf("the relay and its audit checked the server %d times in %d heartbeats", checks, heartbeats)
	}
	rate := float64(s.binlogSize()-before) / time.Since(began).Seconds()
	t.Logf("the binlog grows by %.0f bytes per second; the checkpoint has %s", rate,
		s.value("SELECT LENGTH(checkpoint) FROM outbox_relay.checkpoints"))
	if rate > 2000 {
		t.Error("want at most 2000")
	}
	waitStatus(t, r, "the last row is saved", saved)
}

//tier:long
func TestAPolledBatchTakesTwelveRoundTrips(t *testing.T) {
	t.Parallel()
	s := newLoggedSite(t, e2e.SiteOptions{})
	sandbox.Require(t, s.Fill(t.Context(), 20_000, 1000))
	s.record(func() { s.drain(0, "action: mark", pollMode) })
	s.awaitAllPublished()
	// The shortest distance between two commits of a session leaves out scans, and the work that a timer starts.
	const perSession = `WITH
		numbered AS (SELECT thread_id, argument, ROW_NUMBER() OVER (PARTITION BY thread_id ORDER BY event_time) n
			FROM mysql.general_log WHERE command_type = 'Query'),
		commits AS (SELECT thread_id, n - LAG(n) OVER (PARTITION BY thread_id ORDER BY n) distance
			FROM numbered WHERE argument = 'COMMIT'),
		sessions AS (SELECT MIN(distance) distance FROM commits GROUP BY thread_id)
		SELECT GROUP_CONCAT(distance ORDER BY distance DESC) FROM sessions`
	if got := s.value(perSession); got != "7,5" {
		t.Errorf("a claim and its mark take %s round trips, want 7,5", got)
	}
}
