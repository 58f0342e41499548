package kafkastore

import (
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/golden"
)

func TestStatusGolden(t *testing.T) {
	t.Parallel()
	o := &Options{Name: "orders", Topic: "outbox-relay.checkpoints", Brokers: []string{golden.Broker}}
	golden.Check(t, "52 The Kafka checkpoint store", func(s *golden.Section) {
		for _, c := range []struct {
			title string
			err   error
		}{
			{"The user may not write to the topic", sarama.ErrTopicAuthorizationFailed},
			{"The user may not use the transactional id", sarama.ErrTransactionalIDAuthorizationFailed},
			{"Too few replicas are in sync", sarama.ErrNotEnoughReplicas},
			{"The cluster has no transaction coordinator", sarama.ErrConsumerCoordinatorNotAvailable},
			{"The checkpoint is too large", sarama.ErrMessageSizeTooLarge},
		} {
			failure := failed(t.Context(), "saving checkpoint", o, c.err)
			s.Sample(c.title, func(tr *golden.Trouble) { tr.SaveErr = failure })
		}

		deleted := failed(t.Context(), "loading checkpoint", o, truncated(o, 7312))
		s.Sample("Retention has deleted the checkpoint", func(tr *golden.Trouble) { tr.LoadErr = deleted })
	})
}
