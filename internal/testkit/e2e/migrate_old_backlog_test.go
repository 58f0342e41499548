//tier:long

package e2e_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// The topic has the limit of MSK's Express brokers.
func TestABacklogBeyondTheTimestampBoundIsPublishedAuditedAndDeleted(t *testing.T) {
	t.Parallel()
	for name, afterPublish := range map[string]string{
		"delete": "action: delete", "delayed delete": "action: delete, retention: 24h",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			site, topic := newPlainSite(t, e2e.SiteOptions{}, false, serialKey+", created_at TIMESTAMP(6) DEFAULT NOW(6)",
				idHeader+", after_publish: {"+afterPublish+"}")
			s := fixSite{site, topic}
			alterTopics(t, s.kafka, map[string]string{"message.timestamp.before.max.ms": "86400000"}, topic)

			s.expectCheck(0, "remove kafka.timestamp: commit", "--set=kafka.timestamp=commit")
			out, err := s.Command(testContext(t), "check", "--json")
			sandbox.Require(t, err)
			if out.Code != 0 || strings.Contains(out.Stdout, "message.timestamp") {
				t.Fatalf("with the default timestamps, check prints %+v", out)
			}

			s.run()
			s.audited()
			stop(t, s.relay)
			for _, value := range []string{"a", "b", "c"} {
				s.exec(agedSQL(30*time.Hour, fmt.Sprintf("INSERT INTO plain_1 (k, v) VALUES ('k', '%s')", value)))
			}

			s.run()
			s.expectVerified(3)
			s.await("SELECT COUNT(*) FROM plain_1", "0")
			s.expectValues("abc")
			if st := s.audited(); len(st.Problems) > 0 || st.Audit.Missing+st.Audit.Unknown > 0 {
				t.Errorf("the relay reports %+v, and the audit %+v", st.Problems, st.Audit)
			}
		})
	}
}

// The topics keep records for Kafka's default of a week.
func TestEveryProducerGivesAnExpiredRecordTheCurrentTime(t *testing.T) {
	inBothDeliveries(t, func(t *testing.T, exactlyOnce bool) {
		const day, week = 24 * time.Hour, "604800000"
		began := time.Now()
		dead := sandbox.SharedKafka(t).NewTopic(t, 1, map[string]string{"retention.ms": week})
		site, topic := newPlainSite(t, e2e.SiteOptions{ExactlyOnce: exactlyOnce}, false,
			serialKey+", created_at TIMESTAMP(6) DEFAULT NOW(6), KEY (status, id)",
			idHeader+marks+", poison: {policy: dead_letter, topic: "+dead+"}")
		s := fixSite{site, topic}
		alterTopics(t, s.kafka, map[string]string{"retention.ms": week, "max.message.bytes": "2000"}, topic)
		s.exec("ALTER TABLE plain_1 MODIFY v TEXT")
		s.options.Args = []string{"--set=source.heartbeat=1s", "--set=kafka.compression=none"}
		s.run()
		s.audited()

		// expectAges lists the first letter of each record, with the age of its timestamp in days.
		expectAges := func(topic, want string) {
			t.Helper()
			var got []string
			sandbox.Eventually(t, "the records are committed", func() bool {
				got = nil
				for _, m := range committedMessages(t, topic) {
					got = append(got, fmt.Sprintf("%c%d", m.Value[0], began.Sub(time.UnixMilli(m.Millis)).Round(day)/day))
				}
				return len(got) >= len(strings.Fields(want))
			})
			if strings.Join(got, " ") != want {
				t.Fatalf("the records and their ages are %q, want %q", got, want)
			}
		}
		insert := func(age time.Duration, row string) { s.exec(agedSQL(age, strings.TrimSuffix(row, ";"))) }

		insert(8*day, rowsOf("a"))
		insert(day, rowsOf("b"))
		s.expectVerified(2)
		expectAges(topic, "a0 b1")
		expectCommand(t, s.relay, 0, "delivered", "trace", "1", "--table", s.Database()+".plain_1")
		expectCommand(t, s.relay, 0, "", "verify", "--strict")

		expectCommand(t, s.relay, 0, "", "replay", "--from", "binlog", "--since", "200h", "--yes")
		expectAges(topic, "a0 b1 a0 b1")

		insert(8*day, largeRow("c"))
		s.awaitLetters(1)
		expectAges(dead, "c0")

		// This dead letter is fresh for its own topic, but too old for the topic to which it is redriven.
		insert(3*day, largeRow("d"))
		s.awaitLetters(2)
		expectAges(dead, "c0 d3")
		alterTopics(t, s.kafka, map[string]string{"retention.ms": "259200000", "max.message.bytes": "100000"}, topic)
		expectCommand(t, s.relay, 0, "2 dead letters published", "dead-letter", "redrive")
		expectAges(topic, "a0 b1 a0 b1 c0 d0")

		// The audit finds a row that bypassed the binlog, and fix publishes it.
		insert(8*day, "SET sql_log_bin = 0; "+rowsOf("e"))
		s.listed(problem.PossibleLoss)
		s.fix(0, "", "--yes")
		expectAges(topic, "a0 b1 a0 b1 c0 d0 e0")
		expectCommand(t, s.relay, 0, "", "verify", "--strict")
	})
}
