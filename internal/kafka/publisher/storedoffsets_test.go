package publisher_test

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/problem/loss"
)

// publishFive runs a publisher that sends five records to each topic in turn.
func publishFive(t *testing.T, brokers []string, cluster *conn.Identity, topics ...string) *harness {
	h := start(t, brokers, func(o *setup) { o.Cluster = cluster })
	for _, topic := range topics {
		h.publish(topic, 1, 5)
		h.drain(patience)
	}
	mustDo(t, h.stop())
	return h
}

func TestATruncationBetweenTwoProcessesIsReportedOnce(t *testing.T) {
	t.Parallel()
	_, brokers := fake(t, kfake.NumBrokers(1), kfake.SeedTopics(2, "t"), kfake.SeedTopics(1, "other"))
	first, next := new(conn.Identity), new(conn.Identity)
	publishFive(t, brokers, first, "t", "other").wantLoss("")

	// The checkpoint is ahead of all three partitions.
	first.Topics.Reached(conn.KeyOf("t", 0), 5)
	first.Topics.Reached(conn.KeyOf("t", 1), 5)
	ahead := strings.ReplaceAll(first.Topics.Offsets(), "=5", "=9")
	next.Topics.Load(first.Topics.State())
	next.Topics.LoadOffsets(ahead)

	h := start(t, brokers, func(o *setup) {
		report := o.Lost
		o.Cluster = next
		o.Lost = func(l loss.Loss) {
			if got := next.Topics.Offsets(); got != ahead {
				t.Errorf("a checkpoint without the loss would have the offsets %q", got)
			}
			report(l)
		}
	})
	for _, topic := range []string{"t", "other"} {
		h.publish(topic, 12, 12)
		h.drain(patience)
	}
	mustDo(t, h.stop())

	h.wantLoss(loss.KafkaTruncated)
	if len(h.losses) != 1 || next.Topics.Offsets() == ahead {
		t.Errorf("got the losses %+v and the offsets %q", h.losses, next.Topics.Offsets())
	}
}

func TestEachRecreationOfAQuietTopicIsReportedOnce(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "t"))
	shared := new(conn.Identity)
	publishFive(t, brokers, shared, "t").wantLoss("")

	for range 2 {
		mustDo(t, cluster.DeleteTopic("t"), cluster.CreateTopic("t", 1, nil))
		h := start(t, brokers, func(o *setup) { o.Cluster = shared })
		shared.Topics.AwaitSurvey(ctxTimeout(t, patience))
		h.wantLoss(loss.KafkaTruncated, "t")
		mustDo(t, h.stop())
	}
	publishFive(t, brokers, shared, "t").wantLoss("")
}
