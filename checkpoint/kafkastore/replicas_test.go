package kafkastore_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/checkpoint/kafkastore"
)

func TestTheTopicAsksForThreeReplicasWhateverTheBrokersDefault(t *testing.T) {
	t.Parallel()
	cluster, o := fake(t, kfake.NumBrokers(3))
	requests := make(chan kmsg.CreateTopicsRequestTopic, 1)
	cluster.ControlKey(kmsg.CreateTopics.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		if req := r.(*kmsg.CreateTopicsRequest); !req.ValidateOnly {
			cluster.DropControl()
			requests <- req.Topics[0]
		}
		return nil, nil, false
	})
	must(t, kafkastore.EnsureTopic(t.Context(), o))

	topic, configs := <-requests, map[string]string{}
	for _, c := range topic.Configs {
		configs[c.Name] = *c.Value
	}
	if topic.ReplicationFactor != 3 || configs["min.insync.replicas"] != "2" || configs["cleanup.policy"] != "compact" {
		t.Errorf("it has %d replicas and the settings %v", topic.ReplicationFactor, configs)
	}
}
