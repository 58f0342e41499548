package publisher_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/problem/loss"
)

// An aborted transaction, a reload and a skip each replace the publisher.
func TestLossBetweenTwoPublishersIsNoticed(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		happen func(*testing.T, *kfake.Cluster)
		lost   bool
		topics []string
	}{
		"nothing": {func(*testing.T, *kfake.Cluster) {}, false, nil},
		"the topic is re-created": {func(t *testing.T, c *kfake.Cluster) {
			mustDo(t, c.DeleteTopic("t"), c.CreateTopic("t", 1, nil))
		}, true, []string{"t"}},
		"the offset goes back": {func(_ *testing.T, c *kfake.Cluster) {
			c.ControlKey(kmsg.Produce.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
				asked, resp := req.(*kmsg.ProduceRequest).Topics[0], req.ResponseKind().(*kmsg.ProduceResponse)
				p := kmsg.NewProduceResponseTopicPartition() // at offset 0
				resp.Topics = []kmsg.ProduceResponseTopic{
					{Topic: asked.Topic, TopicID: asked.TopicID, Partitions: []kmsg.ProduceResponseTopicPartition{p}},
				}
				return resp, nil, true
			})
		}, true, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster, brokers := fake(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "t", "other"))
			shared := new(conn.Identity)
			session := func(topic string) *harness {
				h := start(t, brokers, func(o *setup) { o.Cluster = shared })
				h.publish(topic, 1, 5)
				h.drain(patience)
				mustDo(t, h.stop())
				return h
			}
			session("t").wantLoss("")
			session("other").wantLoss("")
			c.happen(t, cluster)
			if c.lost {
				session("t").wantLoss(loss.KafkaTruncated, c.topics...)
			}
			session("t").wantLoss("") // a loss is reported once
		})
	}
}
