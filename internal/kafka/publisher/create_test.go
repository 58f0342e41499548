package publisher_test

import (
	"log/slog"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/testkit/sandbox"
)

func TestCreatesTopicsWithTheBrokersDefaults(t *testing.T) {
	t.Parallel()
	k := sandbox.SharedKafka(t)
	unasked := uniqueTopic(t)
	off := start(t, k.Addrs(), nil)
	off.publish(unasked, 1, 1)
	off.awaitStall(publisher.StallMissing)
	o := publisher.Options{Brokers: k.Addrs()}
	if err := publisher.Probe(t.Context(), o, polledWatch(t, o, unasked), []string{unasked}); err != nil {
		t.Errorf("Probe: %v", err)
	}
	for _, create := range []publisher.CreateTopics{
		{Enabled: true, Partitions: -1, ReplicationFactor: -1}, {ByBroker: true},
	} {
		topic := uniqueTopic(t)
		h := start(t, k.Addrs(), func(o *setup) { o.CreateTopics = create })
		h.publish(topic, 10, 100)
		h.drain(patience)
		h.verify(topic)
	}
	in, err := publisher.Inspect(t.Context(), publisher.Options{Brokers: k.Addrs()}, []string{unasked})
	if err != nil || in.Topics[0].Exists {
		t.Errorf("a topic was created without opting in: %+v, %v", in, err)
	}
}

func TestFailedCreationIsNotLoggedAtEveryRetry(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t)
	fault := cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.CreateTopics}, Err: kerr.PolicyViolation, Count: -1})
	var log lockedBuffer
	h := start(t, brokers, func(o *setup) {
		o.CreateTopics = publisher.CreateTopics{Enabled: true, Partitions: 1, ReplicationFactor: 1}
		o.Logger = slog.New(slog.NewTextHandler(&log, nil))
	})
	h.publish("t", 1, 1)
	if err := fault.Wait(ctxTimeout(t, patience), 4); err != nil {
		t.Fatal(err)
	}
	if n := log.count("reason=" + publisher.StallCreation); n != 1 {
		t.Errorf("logged %d times", n)
	}
}

func TestCreatingATopicIsNoStall(t *testing.T) {
	t.Parallel()
	for _, create := range []publisher.CreateTopics{
		{Enabled: true, Partitions: 1, ReplicationFactor: 1}, {ByBroker: true},
	} {
		_, brokers := fake(t, kfake.AllowAutoTopicCreation())
		var log lockedBuffer
		h := start(t, brokers, func(o *setup) {
			o.CreateTopics = create
			o.Logger = slog.New(slog.NewTextHandler(&log, nil))
		})
		h.publish("new", 1, 1)
		h.drain(patience)
		if n := log.count("stalled"); n != 0 {
			t.Errorf("%+v: %d log lines about a stall", create, n)
		}
		if err := h.p.State().LastError; err != nil {
			t.Errorf("%+v: the last error is %v", create, err)
		}
	}
}

func TestADeletedTopicIsLeftAloneUntilItsNextRecord(t *testing.T) {
	t.Parallel()
	k := sandbox.SharedKafka(t)
	for name, create := range map[string]publisher.CreateTopics{
		"by the relay":  {Enabled: true, Partitions: 1, ReplicationFactor: 1},
		"by the broker": {ByBroker: true},
		"by nobody":     {},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var log lockedBuffer
			var losses atomic.Int32
			h := start(t, k.Addrs(), func(o *setup) {
				o.CreateTopics = create
				o.Logger = slog.New(slog.NewTextHandler(&log, nil))
				o.Lost = func(loss.Loss) { losses.Add(1) }
			})
			obsolete := k.NewTopic(t, 1, nil)
			h.publish(obsolete, 1, 1)
			h.drain(patience)
			exists := func() bool {
				in, err := publisher.Inspect(t.Context(), publisher.Options{Brokers: k.Addrs()}, []string{obsolete})
				return err != nil || in.Topics[0].Exists
			}
			admin, err := k.Admin()
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = admin.Close() }()
			if err := admin.DeleteTopic(obsolete); err != nil {
				t.Fatal(err)
			}
			sandbox.Eventually(t, "the topic is gone", func() bool { return !exists() })

			for range 3 {
				before := h.p.AskedAt(obsolete)
				h.p.Refresh(obsolete)
				sandbox.Eventually(t, "a refresh", func() bool { return h.p.AskedAt(obsolete).After(before) })
			}
			if exists() || losses.Load() > 0 || log.count("stalled") > 0 {
				t.Fatalf("exists: %t, possible losses: %d, stalls: %d", exists(), losses.Load(), log.count("stalled"))
			}

			h.publish(obsolete, 1, 1)
			if !create.Enabled && !create.ByBroker {
				h.awaitStall(publisher.StallMissing)
				return
			}
			h.drain(patience)
			sandbox.Eventually(t, "a possible loss", func() bool { return losses.Load() > 0 })
		})
	}
}
