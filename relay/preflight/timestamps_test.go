package preflight

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/kafka"
	"outbox-relay/router"
	"outbox-relay/router/debezium"
)

const (
	oneDay          = "86400000"
	adviseTimestamp = "set kafka.timestamp to publish"
	adviseColumn    = "remove the rule's timestamp column"
)

func TestWhichTimestampLimitsCauseAWarning(t *testing.T) {
	t.Parallel()
	const before, difference, unlimited = admin.TimestampBefore, admin.TimestampDifference, "9223372036854775807"
	type settings = map[string]string
	limited := settings{before: oneDay}

	for name, c := range map[string]struct {
		settings      settings
		rule          router.Rule
		publish       bool
		cause, advice string
	}{
		"unknown settings": {},
		"the defaults":     {settings: settings{before: unlimited, difference: unlimited}},
		"one day":          {settings: limited, cause: "24 hours old (" + before, advice: adviseTimestamp},
		"one year":         {settings: settings{before: "31536000000"}},
		"LogAppendTime":    {settings: settings{before: oneDay, timestampType: "LogAppendTime"}},
		"the publish time": {settings: limited, publish: true},
		"before Kafka 3.6": {settings: settings{difference: oneDay}, cause: difference, advice: adviseTimestamp},
		"the older setting is the fallback": {
			settings: settings{before: unlimited, difference: oneDay}, cause: difference, advice: adviseTimestamp,
		},
		"the newer setting overrides it": {settings: settings{before: "31536000000", difference: oneDay}},
		"a column": {
			settings: limited, rule: router.Rule{Timestamp: "at"}, publish: true, cause: before, advice: adviseColumn,
		},
		"a column of the Debezium preset": {
			settings: limited, rule: router.Rule{Debezium: &debezium.Options{Timestamp: "at"}},
			cause: before, advice: adviseColumn,
		},
	} {
		k := &cluster{plan: &plan{Options: Options{Rules: []router.Rule{c.rule}}}}
		if c.publish {
			k.plan.Kafka.PublishTime = func(int32) bool { return c.rule.Timestamp == "" }
		}
		k.timestampLimit("topic t", c.settings, []router.TopicUse{{Topic: "t"}})

		if c.advice == "" {
			if len(k.items) > 0 {
				t.Errorf("%s: got %+v", name, k.items)
			}
			continue
		}
		if len(k.items) != 1 || k.items[0].State != Warning ||
			!strings.Contains(k.items[0].Detail, c.cause) || !strings.Contains(k.items[0].Remedy, c.advice) {
			t.Errorf("%s: got %+v", name, k.items)
		}
	}
}

func TestTimestampLimitsAreCheckedOnTheTopicsOfRows(t *testing.T) {
	t.Parallel()
	fake, err := kfake.NewCluster(kfake.NumBrokers(1))
	sandbox.Require(t, err)
	t.Cleanup(fake.Close)
	limited := map[string]string{admin.TimestampBefore: oneDay}
	for _, topic := range []string{"fixed", "event.a", "event.b", "event.dead", "timed", "unrelated"} {
		sandbox.Require(t, fake.CreateTopic(topic, 1, limited))
	}

	p := &plan{Options: Options{
		Rules: []router.Rule{
			{Table: "app.a", Topic: "fixed"}, {Table: "app.b", Topic: "event.{event_type}"},
			{Table: "app.c", Topic: "timed", Timestamp: "at"},
		},
		DeadLetterTopics: []string{"event.dead"},
		Kafka: kafka.Options{
			Brokers:      fake.ListenAddrs(),
			CreateTopics: kafka.CreateTopics{Enabled: true, Partitions: 1, ReplicationFactor: 1, Configs: limited},
		},
	}}
	var got []string
	for _, item := range p.kafka(t.Context()) {
		if topics, _, found := strings.Cut(item.Detail, "Kafka rejects records"); found {
			got = append(got, strings.TrimSpace(item.Name+" "+topics))
		}
	}

	const want = "kafka.create_topics.configs; record timestamps each of fixed, event.a, event.b:; topic timed"
	if strings.Join(got, "; ") != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
