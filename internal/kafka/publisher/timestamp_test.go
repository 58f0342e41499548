package publisher_test

import (
	"bytes"
	"errors"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/testkit/sandbox"
)

const (
	beforeMax     = "message.timestamp.before.max.ms"
	afterMax      = "message.timestamp.after.max.ms"
	differenceMax = "message.timestamp.difference.max.ms"
	oneHour       = "3600000"
	oneWeek       = "604800000"
)

// sendAged publishes a record of a rule with an old timestamp, and returns that.
func (h *harness) sendAged(topic string, rule int32, age time.Duration) int64 {
	h.t.Helper()
	h.seq++
	r := record(topic, "k", h.seq)
	r.Rule, r.TimestampMillis = rule, time.Now().Add(-age).UnixMilli()
	h.send(r)
	return r.TimestampMillis
}

//tier:long
func TestExplicitTimestampBoundOverridesTheDeprecatedOne(t *testing.T) {
	t.Parallel()
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Version: "3.9"})
	for setting, age := range map[string]time.Duration{beforeMax: 2 * time.Hour, afterMax: -2 * time.Hour} {
		topic := k.NewTopic(t, 1, map[string]string{differenceMax: oneHour, setting: oneWeek})
		h := start(t, k.Addrs(), nil)
		h.sendAged(topic, 0, age)
		h.drain(patience)
		h.verify(topic)

		h = start(t, k.Addrs(), nil)
		h.sendAged(topic, 0, -age)
		if e := h.awaitPoison(patience); !containsAll(e.Error(), publisher.ReasonInvalidTimestamp, differenceMax) {
			t.Errorf("in the other direction than %s: %v", setting, e)
		}
	}
}

type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) count(text string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.b.String(), text)
}

func TestChosenTimestampsDoNotExpireWithoutAWarning(t *testing.T) {
	t.Parallel()
	k := sandbox.SharedKafka(t)
	type config = map[string]string
	for name, c := range map[string]struct {
		config  config
		ratio   float64
		setting string // that the warning names
	}{
		"past retention":  {config{"retention.ms": "1800000"}, 1.5, "retention.ms"},
		"near retention":  {config{"retention.ms": oneHour}, 0.75, "retention.ms"},
		"near the bound":  {config{beforeMax: oneHour}, 0.75, beforeMax},
		"far from both":   {config{"retention.ms": "10800000"}, 0.25, ""},
		"kept for ever":   {config{"retention.ms": "-1"}, 0, ""},
		"compacted":       {config{"retention.ms": oneHour, "cleanup.policy": "compact"}, 0, ""},
		"log append time": {config{"retention.ms": oneHour, "message.timestamp.type": "LogAppendTime"}, 0, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			topic, registry, log := k.NewTopic(t, 1, c.config), prometheus.NewRegistry(), &lockedBuffer{}
			h := start(t, k.Addrs(), func(o *setup) {
				o.Registerer, o.Logger = registry, slog.New(slog.NewTextHandler(log, nil))
			})
			for _, age := range []time.Duration{44 * time.Minute, 45 * time.Minute, 0} {
				h.sendAged(topic, 0, age)
				h.drain(patience)
			}
			want, warnings := min(len(c.setting), 1), h.p.State().Warnings
			if len(warnings) != want || want == 1 && !containsAll(warnings[0].Line(), topic, c.setting, "kafka.timestamp") {
				t.Errorf("warnings: %v", warnings)
			}
			if n := log.count(`level=WARN msg="records are near`); n != want {
				t.Errorf("%d warnings logged, want %d", n, want)
			}
			families, err := registry.Gather()
			ratio := -1.0
			for _, f := range families {
				if f.GetName() == "outbox_relay_record_age_ratio" {
					ratio = f.GetMetric()[0].GetGauge().GetValue()
				}
			}
			if err != nil || math.Abs(ratio-c.ratio) > 0.06 {
				t.Errorf("the gauge is %v, want %v: %v", ratio, c.ratio, err)
			}
		})
	}
}

func TestAHigherRetentionEndsTheAgeWarning(t *testing.T) {
	t.Parallel()
	k := sandbox.SharedKafka(t)
	topic := k.NewTopic(t, 1, map[string]string{"retention.ms": oneHour})
	h := start(t, k.Addrs(), func(*setup) {})
	h.sendAged(topic, 0, 45*time.Minute)
	h.drain(patience)
	if warnings := h.p.State().Warnings; len(warnings) != 1 {
		t.Fatalf("warnings: %v", warnings)
	}
	admin, err := k.Admin()
	sandbox.Require(t, err)
	defer admin.Close()
	forEver := map[string]*string{"retention.ms": new("-1")}
	sandbox.Require(t, admin.AlterConfig(sarama.TopicResource, topic, forEver, false))
	if !sandbox.Within(30*time.Second, func() bool { return len(h.p.State().Warnings) == 0 }) {
		t.Errorf("the warning stays: %v", h.p.State().Warnings)
	}
}

func publishTimeForRule0(o *setup) {
	o.Stamping = func(_ string, rule int32) publisher.Stamping {
		if rule == 0 {
			return publisher.RenewAll
		}
		return publisher.KeepAll
	}
}

func TestPublishTimeKeepsABacklogFromExpiring(t *testing.T) {
	t.Parallel()
	k := sandbox.SharedKafka(t)
	topic := k.NewTopic(t, 1, map[string]string{"retention.ms": oneHour, beforeMax: oneHour})
	h := start(t, k.Addrs(), publishTimeForRule0)
	began, own := time.Now().UnixMilli(), map[uint64]int64{}
	for range 2 { // before and after the topic's limits are known
		h.sendAged(topic, 0, 48*time.Hour)
		millis := h.sendAged(topic, 1, 10*time.Minute)
		own[h.seq] = millis
		h.sendAged(topic, 0, 48*time.Hour)
		h.drain(patience)
	}
	for _, g := range h.verify(topic)[topic] {
		got := g.msg.Timestamp.UnixMilli()
		if want, ok := own[g.seq]; ok && got != want || !ok && (got < began || got > time.Now().UnixMilli()) {
			t.Errorf("record %d has the timestamp %v", g.seq, g.msg.Timestamp)
		}
	}
	if w := h.p.State().Warnings; len(w) > 0 {
		t.Errorf("warnings: %v", w)
	}
}

func TestPublishTimeDoesNotAgeDuringAnOutage(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.SeedTopics(1, "t"))
	fault := cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.NotEnoughReplicas, Count: -1})
	h := start(t, brokers, publishTimeForRule0)
	h.publish("t", 1, 1)
	h.awaitStall(publisher.StallReplicas)
	during := time.Now().Truncate(time.Millisecond)
	if err := fault.Wait(ctxTimeout(t, patience), fault.Hits()+1); err != nil {
		t.Fatal(err)
	}
	fault.Remove()
	h.drain(patience)
	if got := h.verify("t")["t"][0].msg.Timestamp; got.Before(during) {
		t.Errorf("the timestamp %v is from before %v", got, during)
	}
}

// defaultStamping undoes the harness's choice to keep all timestamps.
func defaultStamping(o *setup) { o.Stamping = nil }

// expectRenewed publishes records of the given ages in one batch. Those in renewed must get the current time, and the
// others must keep their own.
func (h *harness) expectRenewed(topic string, ages []time.Duration, renewed ...time.Duration) {
	h.t.Helper()
	began, kept := time.Now().UnixMilli(), map[uint64]int64{}
	first := h.seq + 1
	for _, age := range ages {
		if millis := h.sendAged(topic, 0, age); !slices.Contains(renewed, age) {
			kept[h.seq] = millis
		}
	}
	h.drain(patience)

	for _, g := range h.verify(topic)[topic] {
		if g.seq < first {
			continue
		}
		got := g.msg.Timestamp.UnixMilli()
		if want, ok := kept[g.seq]; ok && got != want || !ok && (got < began || got > time.Now().UnixMilli()) {
			h.t.Errorf("the record of age %v has the timestamp %v", ages[g.seq-first], g.msg.Timestamp)
		}
	}
	if s := h.p.State(); len(s.Warnings) > 0 || s.AgeRatio > 0 {
		h.t.Errorf("the age ratio is %v, with the warnings %v", s.AgeRatio, s.Warnings)
	}
}

func TestARecordThatIsTooOldForItsTopicGetsTheCurrentTime(t *testing.T) {
	t.Parallel()
	k := sandbox.SharedKafka(t)
	const young, aging, ancient = 10 * time.Minute, 40 * time.Minute, 8 * 24 * time.Hour
	type config = map[string]string
	for name, c := range map[string]struct {
		config  config
		renewed []time.Duration
	}{
		"the defaults":    {config{"retention.ms": oneWeek}, []time.Duration{ancient}},
		"short retention": {config{"retention.ms": oneHour}, []time.Duration{aging, ancient}},
		"a bound":         {config{"retention.ms": "-1", beforeMax: oneHour}, []time.Duration{aging, ancient}},
		"kept for ever":   {config{"retention.ms": "-1"}, nil},
		"compacted":       {config{"retention.ms": oneHour, "cleanup.policy": "compact"}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			topic, h := k.NewTopic(t, 1, c.config), start(t, k.Addrs(), defaultStamping)
			for range 2 { // before and after the topic's limits are known
				h.expectRenewed(topic, []time.Duration{young, ancient, 0, aging}, c.renewed...)
			}
			if err := h.p.State().LastError; errors.Is(err, sarama.ErrInvalidTimestamp) {
				t.Errorf("the broker had to reject a record: %v", err)
			}
		})
	}
}

func TestKafkasDefaultRetentionIsAssumedIfTheSettingsCannotBeRead(t *testing.T) {
	t.Parallel()
	_, brokers := fake(t, kfake.SeedTopics(1, "t"), upTo(kmsg.DescribeConfigs, -1))
	const day = 24 * time.Hour
	start(t, brokers, defaultStamping).expectRenewed("t", []time.Duration{3 * day, 4 * day}, 4*day)
}

// The publisher's copy of the limits has no bound, as if the user could not read them.
func TestAnOldRecordIsResentIfTheTopicHasAnUnknownBound(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.SeedTopics(1, "t"))
	cluster.ControlKey(kmsg.Produce.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		topic := r.(*kmsg.ProduceRequest).Topics[0]
		var batch kmsg.RecordBatch
		if err := batch.ReadFrom(topic.Partitions[0].Records); err != nil {
			t.Error(err)
		}
		if time.Since(time.UnixMilli(batch.FirstTimestamp)) < 24*time.Hour {
			return nil, nil, false
		}
		resp := r.ResponseKind().(*kmsg.ProduceResponse)
		resp.Topics = []kmsg.ProduceResponseTopic{{
			Topic: topic.Topic, TopicID: topic.TopicID,
			Partitions: []kmsg.ProduceResponseTopicPartition{{ErrorCode: kerr.InvalidTimestamp.Code}},
		}}
		return resp, nil, true
	})
	const old, older = 25 * time.Hour, 30 * time.Hour
	start(t, brokers, defaultStamping).expectRenewed("t", []time.Duration{older, old, time.Hour}, older, old)
}

func TestARecordIsPoisonIfItsNewTimestampIsRejectedToo(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.SeedTopics(1, "t"))
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.InvalidTimestamp, Count: -1})
	h := start(t, brokers, defaultStamping)
	h.sendAged("t", 0, time.Hour)
	if e := h.awaitPoison(patience); e.Reason != publisher.ReasonInvalidTimestamp {
		t.Errorf("got %v", e)
	}
}
