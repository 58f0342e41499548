//tier:long

package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/display"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/sandbox"
)

const (
	insertSample = "INSERT INTO shop.outbox_events SET aggregate_type = 'order', aggregate_id = '42', " +
		"event_type = 'OrderPlaced', payload = '{}', idempotency_key = UUID()"
	insertBadSample = insertSample + ", headers = JSON_QUOTE('{}')"
)

// runbookSample says how to cause a problem whose section of the runbook begins with the output of status.
type runbookSample struct {
	code  problem.Code
	topic string   // of the rule; by default one that exists
	set   []string // settings of the run
	sql   []string
	cause func(*sampleSite) // runs after sql
	final string            // a part of the output that the problem lacks when it is first listed
}

var runbookSamples = []runbookSample{
	{code: problem.PoisonRow, sql: []string{insertBadSample}},
	{code: problem.BinlogPurged, cause: (*sampleSite).purgeUnreadRow},
	{code: problem.Paused, cause: func(s *sampleSite) { s.exits(0, "pause") }},
	{code: problem.MySQLUnavailable, cause: func(s *sampleSite) { s.restartWithout("source.address", "db1:3306") }},
	{code: problem.KafkaUnavailable, cause: func(s *sampleSite) { s.restartWithout("kafka.brokers", "k1:9092") }},
	{code: problem.TopicStalled, topic: "outbox.event.oder", sql: []string{insertSample}, final: "give up"},
	{code: problem.PossibleLoss, set: []string{"audit.delay=1s"}, cause: (*sampleSite).hideRowFromBinlog},
	{
		code: problem.DeadLetters, set: []string{"poison.policy=dead_letter"}, sql: []string{insertBadSample},
		final: "invalid_headers",
	},
	{code: problem.RowsSkipped, set: []string{"poison.policy=skip"}, sql: []string{insertBadSample}},
	{
		code: problem.RowsUpdated,
		sql:  []string{"BEGIN", insertSample, "UPDATE shop.outbox_events SET payload = '[]'", "COMMIT"},
	},
}

// With -update, this test rewrites the samples.
func TestRunbookSamples(t *testing.T) {
	t.Parallel()
	const name = "docs/runbook.md"
	m, k := sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.SharedKafka(t)

	for _, sample := range runbookSamples {
		t.Run(string(sample.code), func(t *testing.T) {
			s := startSampleSite(t, m, k, sample)
			mysqlExec(t, m, sample.sql...)
			if sample.cause != nil {
				sample.cause(s)
			}

			opening := "\n### " + string(sample.code) + "\n\n```text\n"
			before, rest, found := strings.Cut(readPage(t, name), opening)
			if !found {
				t.Fatal("the section does not begin with a sample")
			}
			shown, after, _ := strings.Cut(rest, "```")

			var printed string
			if !sandbox.Within(30*time.Second, func() bool {
				printed = s.printed(sample.code)
				complete := printed != "" && strings.Contains(printed, sample.final)
				return complete && (*update || printed == shown)
			}) {
				t.Fatalf("run this test with -update; the runbook has:\n%s\nstatus prints:\n%s\nthe log:\n%s",
					shown, printed, s.relay.err.String())
			}

			if *update {
				page := before + opening + printed + "```" + after
				sandbox.Require(t, os.WriteFile(filepath.Join(repository, name), []byte(page), 0o644))
			}
		})
	}
}

// sampleSite is a running relay of the recommended table.
type sampleSite struct {
	*site

	mysql   *sandbox.MySQL
	relay   *child
	aliases []string // pairs of a name in this run and the runbook's name for it
}

func startSampleSite(t *testing.T, m *sandbox.MySQL, k *sandbox.Kafka, sample runbookSample) *sampleSite {
	t.Helper()
	topic, deadLetters := k.NewTopic(t, 1, nil), k.NewTopic(t, 1, nil)
	s := &sampleSite{mysql: m, site: newSite(t, fmt.Sprintf(`
source: {address: %q, user: root, start: snapshot, heartbeat: 1s}
kafka: {brokers: [%q]}
poison: {topic: %s}
tables: [{table: shop.outbox_events, topic: %s}]
`, m.Addr(), k.Addrs()[0], deadLetters, cmp.Or(sample.topic, topic)))}
	s.aliases = []string{
		m.Addr(), "db1:3306", k.Addrs()[0], "k1:9092", deadLetters, "outbox.dead-letter", topic, "outbox.event.order",
	}

	mysqlExec(t, m, "DROP DATABASE IF EXISTS shop", m.ResetSQL(), "CREATE DATABASE shop",
		s.exits(0, "schema", "--minimal", "--table=shop.outbox_events"))
	s.run(sample.set...)
	s.awaitReadyz(s.relay, http.StatusOK, "active")
	s.relay.awaitLog("snapshot ends")
	return s
}

func (s *sampleSite) run(settings ...string) {
	args := []string{"run", "--set=on_halt=wait"}
	for _, setting := range settings {
		args = append(args, "--set="+setting)
	}
	s.relay = s.start(args...)
}

// restartWithout points a setting at a port on which nothing listens.
func (s *sampleSite) restartWithout(key, alias string) {
	closed := sandbox.ReserveAddr(s.t)
	s.aliases = append(s.aliases, closed, alias)

	s.relay.stop()
	s.run(key + "=" + closed)
	s.awaitPage("/status", "refused")
}

func (s *sampleSite) purgeUnreadRow() {
	s.relay.stop()
	mysqlExec(s.t, s.mysql, insertSample, "FLUSH BINARY LOGS")
	sandbox.Require(s.t, s.mysql.PurgeAllBut(s.t.Context(), 1))
	s.run()
}

func (s *sampleSite) hideRowFromBinlog() {
	s.awaitPage("/status", "reads the table in order of id") // the audit begins at the table's end
	mysqlExec(s.t, s.mysql, "SET sql_log_bin = 0", insertSample, "SET sql_log_bin = 1")
}

// What differs from run to run, and the runbook's text for it.
var sampleConstants = []struct {
	varying *regexp.Regexp
	text    string
}{
	{regexp.MustCompile(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`), "33674907-01dc-11f2-b157-02fc00000001"},
	{regexp.MustCompile(`\d{4}-\d\d-\d\dT[\d:.]+Z`), "2026-12-27T09:59:31Z"},
	{regexp.MustCompile(`Z to [\dT:-]+Z`), "Z to 2026-12-27T10:00:31Z"},
	{regexp.MustCompile(`the oldest for [\d.]+ \w+`), "the oldest for 40 s"},
	{regexp.MustCompile(`room for another [\d.]+ \w+`), "room for another 5.0 GiB"},
	{regexp.MustCompile(` --set [^ "]+`), ""},
}

// printed returns what status prints of a problem, without the link to the runbook, or "" if it is not listed.
func (s *sampleSite) printed(code problem.Code) string {
	responded, body := s.get("/status")
	if responded != http.StatusOK {
		return ""
	}

	// The names are replaced first, because their lengths decide where the lines break.
	body = strings.NewReplacer(s.aliases...).Replace(body)
	for _, constant := range sampleConstants {
		body = constant.varying.ReplaceAllString(body, constant.text)
	}
	var status status.Status
	sandbox.Require(s.t, json.Unmarshal([]byte(body), &status))

	i := slices.IndexFunc(status.Problems, func(p problem.Problem) bool { return p.Code == code })
	if i < 0 {
		return ""
	}
	var out strings.Builder
	display.Problems(&out, status.Problems[i:i+1])
	text, _, _ := strings.Cut(out.String(), "  runbook ")
	id := status.Problems[i].ID
	return strings.ReplaceAll(text, id, "3ecad80a"+id[len("3ecad80a"):]) // some ids have a suffix
}
