package e2e_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

func TestReadinessKeepsNamingAMissingTopic(t *testing.T) {
	t.Parallel()
	for _, remedy := range [][]string{{"by_broker=true"}, {"enabled=true", "partitions=-1", "replication_factor=-1"}} {
		t.Run(remedy[0], func(t *testing.T) {
			t.Parallel()
			s := site(t, e2e.SiteOptions{})
			r := start(t, s, e2e.RelayOptions{Args: []string{"--set", "source.heartbeat=1s"}})
			if err := s.ExecMany(testContext(t), e2e.InsertStatement(e2e.Row{Kind: "new", Key: "k"})); err != nil {
				t.Fatal(err)
			}
			waitStatus(t, r, "the topic is named after three heartbeats", func(st status.Status) bool {
				if strings.Contains(st.Reason, ": ;") {
					t.Fatalf("the reason is %q", st.Reason)
				}
				return st.Sink.OldestSeconds > 4 && strings.Contains(st.Reason, s.Name+".new does not exist")
			})
			r.Kill()
			var args []string
			for _, setting := range remedy {
				args = append(args, "--set", "kafka.create_topics."+setting)
			}
			r = start(t, s, e2e.RelayOptions{Args: args})
			waitRelayed(t, s, r)
			stop(t, r)
		})
	}
}

func TestPublishTimeReplacesTheCommitTimeButNotAColumn(t *testing.T) {
	t.Parallel()
	const old = 1_500_000_000_000
	k := sandbox.SharedKafka(t)
	topic := k.NewTopic(t, 1, map[string]string{"retention.ms": "-1"})
	rule := `  - {table: <database>.timed, preset: none, topic: ` + topic + `, key: "{k}", value: "{k}", `
	s := site(t, e2e.SiteOptions{
		Kafka: k, KafkaConfig: ", timestamp: publish",
		Rules: rule + "when: {k: [column]}, timestamp: at}\n" + rule + "when: {k: [commit]}}\n",
	})
	err := s.ExecMany(testContext(t), fmt.Sprintf("CREATE TABLE timed (k VARCHAR(9) PRIMARY KEY, at BIGINT); "+
		"INSERT INTO timed VALUES ('column', %[1]d), ('commit', %[1]d)", old))
	if err != nil {
		t.Fatal(err)
	}
	committed := time.Now().UnixMilli()
	r := start(t, s, e2e.RelayOptions{})
	waitRelayed(t, s, r)
	stop(t, r)
	got := map[string]int64{}
	from := relaytest.ConsumeOptions{Brokers: k.Addrs(), Topics: []string{topic}}
	err = relaytest.Consume(testContext(t), from, func(m relaytest.Message) error {
		got[string(m.Key)] = m.Millis
		return nil
	})
	if err != nil || got["column"] != old || got["commit"] <= committed {
		t.Errorf("rows committed by %d have the timestamps %v: %v", committed, got, err)
	}
}
