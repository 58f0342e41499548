package preflight

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
	"outbox-relay/router/debezium"
)

const (
	oneDay          = "86400000"
	adviseTimestamp = "remove kafka.timestamp: commit"
	adviseColumn    = "remove the rule's timestamp column"
)

func keepAll(string, int32) publisher.Stamping { return publisher.KeepAll }

func TestWhichTimestampLimitsCauseAWarning(t *testing.T) {
	t.Parallel()
	const before, difference, unlimited = admin.TimestampBefore, admin.TimestampDifference, "9223372036854775807"
	type settings = map[string]string
	limited := settings{before: oneDay}

	for name, c := range map[string]struct {
		settings      settings
		rule          router.Rule
		renews        func(string, int32) publisher.Stamping
		cause, advice string
	}{
		"unknown settings": {},
		"the defaults":     {settings: settings{before: unlimited, difference: unlimited}},
		"one day":          {settings: limited, cause: "24 hours old (" + before, advice: adviseTimestamp},
		"one year":         {settings: settings{before: "31536000000"}},
		"LogAppendTime":    {settings: settings{before: oneDay, timestampType: "LogAppendTime"}},
		"the publish time": {settings: limited, renews: func(string, int32) publisher.Stamping { return publisher.RenewAll }},
		"the default time": {settings: limited, renews: func(string, int32) publisher.Stamping { return publisher.RenewOld }},
		"before Kafka 3.6": {settings: settings{difference: oneDay}, cause: difference, advice: adviseTimestamp},
		"the older setting is the fallback": {
			settings: settings{before: unlimited, difference: oneDay}, cause: difference, advice: adviseTimestamp,
		},
		"the newer setting overrides it": {settings: settings{before: "31536000000", difference: oneDay}},
		"a column": {
			settings: limited, rule: router.Rule{Timestamp: "at"}, cause: before, advice: adviseColumn,
		},
		"a column of the Debezium preset": {
			settings: limited, rule: router.Rule{Debezium: &debezium.Options{Timestamp: "at"}},
			cause: before, advice: adviseColumn,
		},
	} {
		k := &cluster{plan: &plan{Rules: []router.Rule{c.rule}}}
		k.plan.Kafka.Stamping = keepAll
		if c.renews != nil {
			k.plan.Kafka.Stamping = c.renews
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

	p := &plan{
		Rules: []router.Rule{
			{Table: "app.a", Topic: "fixed"}, {Table: "app.b", Topic: "event.{event_type}"},
			{Table: "app.c", Topic: "timed", Timestamp: "at"},
		},
		DeadLetterTopics: []string{"event.dead"},
		Kafka: publisher.Options{
			Brokers:      fake.ListenAddrs(),
			Stamping:     keepAll,
			CreateTopics: publisher.CreateTopics{Enabled: true, Partitions: 1, ReplicationFactor: 1, Configs: limited},
		},
	}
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

func TestTheBrokersTimestampLimitIsReportedBeforeATopicExists(t *testing.T) {
	t.Parallel()
	fake, err := kfake.NewCluster(kfake.NumBrokers(1))
	sandbox.Require(t, err)
	t.Cleanup(fake.Close)
	sandbox.Require(t, fake.CreateTopic("unlimited", 1, nil))
	sandbox.Require(t, fake.CreateTopic("limited.a", 1, map[string]string{admin.TimestampBefore: oneDay}))
	fake.ControlKey(kmsg.CreateTopics.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		fake.KeepControl()
		return validateWithOneDayLimit(t, r.(*kmsg.CreateTopicsRequest)), nil, true
	})

	byRelay := publisher.CreateTopics{Enabled: true, Partitions: 1, ReplicationFactor: 1}
	overridden := byRelay
	overridden.Configs = map[string]string{admin.TimestampBefore: "31536000000"}
	for name, c := range map[string]struct {
		topic  string
		create publisher.CreateTopics
		want   string
	}{
		"a fixed topic":             {"missing", byRelay, "new topics"},
		"a template":                {"event.{event_type}", byRelay, "new topics"},
		"the broker creates topics": {"missing", publisher.CreateTopics{ByBroker: true}, "new topics"},
		"nobody creates topics":     {"missing", publisher.CreateTopics{}, ""},
		"the limit is overridden":   {"missing", overridden, ""},
		"the topic exists":          {"unlimited", byRelay, ""},
		"a topic has the warning":   {"limited.{event_type}", byRelay, "topic limited.a"},
	} {
		p := &plan{
			Rules: []router.Rule{{Table: "app.a", Topic: c.topic}},
			Kafka: publisher.Options{Brokers: fake.ListenAddrs(), CreateTopics: c.create, Stamping: keepAll},
		}
		var got []string
		for _, item := range p.kafka(t.Context()) {
			if item.State == Warning && strings.Contains(item.Remedy, adviseTimestamp) {
				got = append(got, item.Name)
			}
		}
		if strings.Join(got, "; ") != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// validateWithOneDayLimit responds like a broker whose log.message.timestamp.before.max.ms is one day.
func validateWithOneDayLimit(t *testing.T, req *kmsg.CreateTopicsRequest) kmsg.Response {
	if !req.ValidateOnly {
		t.Errorf("check tries to create the topic %s", req.Topics[0].Topic)
	}

	limit := kmsg.CreateTopicsResponseTopicConfig{Name: admin.TimestampBefore, Value: new(oneDay)}
	for _, own := range req.Topics[0].Configs {
		limit.Value = own.Value
	}
	resp := req.ResponseKind().(*kmsg.CreateTopicsResponse)
	resp.Topics = []kmsg.CreateTopicsResponseTopic{
		{Topic: req.Topics[0].Topic, Configs: []kmsg.CreateTopicsResponseTopicConfig{limit}},
	}
	return resp
}
