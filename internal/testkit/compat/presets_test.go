package compat

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/internal/testkit/sandbox"
)

// The presets of release 0.11.0 leave out the headers column, and give a CloudEvent the row's id. The tests in this
// file replace that release by today's build, and the reverse, while rows are written, audited and deleted.

func TestThePresetsChangeDuringAStall(t *testing.T) {
	t.Parallel()
	eachPreset(t, func(t *testing.T, s *site, from, to *build) {
		missing := s.topic + "-late"
		run(t, s.dir, from.binary, "run", "--until-caught-up")
		before := s.startDaemon(from, nil)
		stopWriting := s.keepWriting(s.topic, missing)
		s.awaitStatus(string(before.Endpoint()), "the stall", func(status status.Status) bool {
			return len(status.Problems) > 0 && status.Problems[0].Code == problem.TopicStalled
		})
		must(t, before.StopCleanly(t.Context()))

		after := s.startDaemon(to, nil)
		must(t, sandbox.SharedKafka(t).CreateTopic(t.Context(), missing, 1, 1, nil))
		s.wantAllDelivered(to, after, stopWriting, problem.TopicStalled, s.topic, missing)
	})
}

func TestThePresetsChangeDuringASnapshot(t *testing.T) {
	t.Parallel()
	eachPreset(t, func(t *testing.T, s *site, from, to *build) {
		// A row without a key halts the relay in the middle of the snapshot.
		for n := range 40 {
			must(t, s.write(t.Context(), s.topic, n))
		}
		s.sql("UPDATE outbox SET aggregate_id = NULL WHERE id = 21")
		before := s.startDaemon(from, nil)
		stopWriting := s.keepWriting(s.topic)
		s.awaitStatus(string(before.Endpoint()), "the halt", func(status status.Status) bool {
			return len(status.Problems) > 0 && status.Problems[0].Code == problem.PoisonRow
		})
		must(t, before.StopCleanly(t.Context()))
		if published := len(consume(t, s.topic)); published == 0 || published > 20 {
			t.Fatalf("the snapshot has published %d rows before the halt", published)
		}

		s.sql("UPDATE outbox SET aggregate_id = 'k0' WHERE id = 21")
		s.wantAllDelivered(to, s.startDaemon(to, nil), stopWriting, "", s.topic)
	})
}

// The audit has not seen the last rows of the first build, so the second build must know that build's records.
func TestThePresetsChangeBeforeTheAudit(t *testing.T) {
	t.Parallel()
	eachPreset(t, func(t *testing.T, s *site, from, to *build) {
		run(t, s.dir, from.binary, "run", "--until-caught-up")
		address, stop := s.start(from)
		s.awaitAudited(address, 0)
		stop()

		stopWriting := s.keepWriting(s.topic)
		_, stop = s.start(from, "--set=audit.delay=1h")
		sandbox.Eventually(t, "some records", func() bool { return len(consume(t, s.topic)) > 10 })
		stop()
		s.wantAllDelivered(to, s.startDaemon(to, nil), stopWriting, "", s.topic)
	})
}

// Release 0.11.0 ran such a file without the audit, and let any local user control the relay.
func TestAPairWithoutTokenOrAuditUpgradesOneInstanceAtATime(t *testing.T) {
	t.Parallel()
	need(t, eleventh)
	s := newPresetSite(t, "outbox")
	file := filepath.Join(s.dir, "outbox-relay.yaml")
	text, err := os.ReadFile(file)
	must(t, err)
	pair := strings.Replace(string(text), "audit: {enabled: true, delay: 1s}", "checkpoint: {store: mysql}", 1)
	must(t, os.WriteFile(file, []byte(pair), 0o600))

	start := func(b *build, role string, flags ...string) *sandbox.Daemon {
		daemon := s.startDaemon(b, flags)
		s.awaitStatus(string(daemon.Endpoint()), "the role "+role, func(status status.Status) bool {
			return status.Ready && string(status.Role) == role
		})
		return daemon
	}
	active, standby := start(eleventh, "active"), start(eleventh, "standby")
	stopWriting := s.keepWriting(s.topic)
	sandbox.Eventually(t, "some records", func() bool { return len(consume(t, s.topic)) > 10 })

	must(t, standby.StopCleanly(t.Context()))
	standby = start(current, "standby", "--set=audit.delay=1s")
	must(t, active.StopCleanly(t.Context()))
	s.awaitAudited(string(standby.Endpoint()), 1)
	start(current, "standby", "--set=audit.delay=1s")
	s.wantAllDelivered(current, standby, stopWriting, "", s.topic)
}

func TestCheckShowsWhatAnUpgradeChanges(t *testing.T) {
	t.Parallel()
	need(t, eleventh)
	s := newPresetSite(t, "outbox")
	check := func(flags ...string) (string, error) {
		return output(s.dir, current.binary, append([]string{"check", "--json"}, flags...)...)
	}
	s.sql("ALTER TABLE outbox MODIFY id INT(5) ZEROFILL AUTO_INCREMENT")
	must(t, s.write(t.Context(), s.topic, 0))
	run(t, s.dir, eleventh.binary, "run", "--until-caught-up", "--set=audit.delay=1h")
	report, err := check()
	announcesHeaders := strings.Contains(report, "the upgrade adds headers to 1 of 1")
	if err != nil || !announcesHeaders || !strings.Contains(report, "00001") {
		t.Errorf("check does not announce the new headers and the padded id: %v\n%s", err, report)
	}

	s.sql("UPDATE outbox SET payload = JSON_QUOTE(REPEAT('x', 1500000))")
	if report, err := check(); err == nil || !strings.Contains(report, "only if it is compressed") {
		t.Errorf("check passes although a row needs LZ4: %v\n%s", err, report)
	}
	_, err = check("--set=kafka.compression=lz4")
	must(t, err)

	// Only the binlog has the next row.
	s.sql(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, headers, idempotency_key)
		SELECT aggregate_type, aggregate_id, event_type, '0', '"text"', 'other' FROM outbox`)
	s.sql("DELETE FROM outbox")
	if report, err := check(); err == nil || !strings.Contains(report, "the upgrade would halt the relay") {
		t.Errorf("check passes although a row's headers are not an object: %v\n%s", err, report)
	}
	file := filepath.Join(s.dir, "outbox-relay.yaml")
	text, err := os.ReadFile(file)
	must(t, err)
	must(t, os.WriteFile(file, append(text, "    columns: {headers: none}\n"...), 0o600))
	_, err = check()
	must(t, err)
}

// eachPreset runs a parallel subtest for each preset, for the upgrade and for the rollback.
func eachPreset(t *testing.T, test func(t *testing.T, s *site, from, to *build)) {
	eachDirection(t, eleventh, func(t *testing.T, from, to *build) {
		for _, preset := range []string{"outbox", "cloudevents"} {
			t.Run(preset, func(t *testing.T) {
				t.Parallel()
				test(t, newPresetSite(t, preset), from, to)
			})
		}
	})
}

// newPresetSite returns a site with the recommended columns, whose rows name their topic in aggregate_type.
func newPresetSite(t *testing.T, preset string) *site {
	t.Helper()
	s := newSite(t, ", headers JSON, idempotency_key VARCHAR(64) NOT NULL",
		", created_at TIMESTAMP(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6)")
	s.sql("ALTER TABLE outbox MODIFY aggregate_type VARCHAR(255)")
	text := fmt.Sprintf(`name: %.48[1]s
source: {address: %[2]q, user: root, start: snapshot, heartbeat: 1s}
kafka: {brokers: [%[3]q]}
http: {address: "127.0.0.1:0"}
audit: {enabled: true, delay: 1s}
tables:
  - table: %[1]s.outbox
    preset: %[4]s
    topic: "{aggregate_type}"
    on_update: ignore
    snapshot: {chunk: 5}
    after_publish: {action: delete, retention: 3s}
`, s.name, s.mysql.Addr(), sandbox.SharedKafka(t).Addrs()[0], preset)
	must(t, os.WriteFile(filepath.Join(s.dir, "outbox-relay.yaml"), []byte(text), 0o600))
	return s
}

// write inserts a row whose payload is n.
func (s *site) write(ctx context.Context, topic string, n int) error {
	return s.mysql.Exec(ctx, fmt.Sprintf(`INSERT INTO %s.outbox
		(aggregate_type, aggregate_id, event_type, payload, headers, idempotency_key)
		VALUES ('%s', 'k%d', 'Placed', '%d', '{"source": "shop"}', 'event-%[4]d')`, s.name, topic, n%4, n))
}

// keepWriting inserts rows for the topics in turn, numbered on from those in the table. stop returns the number of all
// rows.
func (s *site) keepWriting(topics ...string) (stop func() int) {
	n := strings.Count(kittest.Query(s.t, s.mysql.DB(s.t, s.name), "SELECT 'x' FROM outbox"), "x")
	stopped := make(chan struct{})
	var writer sync.WaitGroup
	writer.Go(func() {
		for tick := time.Tick(20 * time.Millisecond); ; n++ {
			select {
			case <-stopped:
				return
			case <-tick:
			}
			if err := s.write(context.Background(), topics[n%len(topics)], n); err != nil {
				s.t.Error(err)
				return
			}
		}
	})

	stop = sync.OnceValue(func() int {
		close(stopped)
		writer.Wait()
		return n
	})
	s.t.Cleanup(func() { stop() })
	return stop
}

var openedProblem = regexp.MustCompile(`problem opened.*code"?[=:]"?(\w+)`)

// wantAllDelivered lets the second build work under load, and then checks that every row has reached Kafka in order
// and has left the table. No problem but the expected one may have opened.
func (s *site) wantAllDelivered(
	b *build, daemon *sandbox.Daemon, stopWriting func() int, expected problem.Code, topics ...string,
) {
	t, address := s.t, string(daemon.Endpoint())
	t.Helper()
	s.awaitAuditedToNow(address, 1)
	written := stopWriting()
	s.awaitAuditedToNow(address, 1)
	db := s.mysql.DB(t, s.name)
	kittest.Await(t, "", func() string { return kittest.Query(t, db, "SELECT id FROM outbox") })
	status := s.awaitStatus(address, "no problems", func(status status.Status) bool { return len(status.Problems) == 0 })
	if status.Audit.Unknown > 0 {
		t.Errorf("the audit could not judge every row: %+v", status.Audit)
	}
	for _, opened := range openedProblem.FindAllStringSubmatch(daemon.Log(), -1) {
		if problem.Code(opened[1]) != expected {
			t.Errorf("%s has logged: %s", b.name, opened[0])
		}
	}

	delivered := map[int]bool{}
	for _, topic := range topics {
		last := map[string]int{}
		for _, m := range consume(t, topic) {
			n, err := strconv.Atoi(string(m.Value))
			must(t, err)
			if !delivered[n] { // a restart may repeat rows
				if n < last[string(m.Key)] {
					t.Errorf("row %d follows row %d in %s", n, last[string(m.Key)], topic)
				}
				delivered[n], last[string(m.Key)] = true, n
			}
		}
	}
	kittest.Equal(t, len(delivered), written)
	run(t, s.dir, b.binary, "verify", "--strict", "--since=1h")
	must(t, daemon.StopCleanly(t.Context()))
}
