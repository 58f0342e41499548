package kafkaread

import (
	"context"
	"errors"
	"math"

	"github.com/IBM/sarama"
)

// CanRead returns an error if a topic cannot be described, searched or fetched, as verify does. It transfers no record.
func (c *Cluster) CanRead(ctx context.Context, topic string) error {
	if _, err := c.Describe(ctx, topic); err != nil {
		return err
	}
	if _, err := c.Offsets(ctx, topic, 1, sarama.OffsetNewest); err != nil {
		return err
	}

	r := &Reader{Topic: topic, LeaderEpoch: -1, Next: math.MaxInt64}
	return c.onLeader(ctx, topic, 0, func(b *sarama.Broker) error {
		if _, _, err := r.Committed(b.Fetch); !errors.Is(err, sarama.ErrOffsetOutOfRange) {
			return err
		}
		return nil // the broker checks the ACLs first
	})
}

// Denied reports whether err is for the lack of an ACL on a topic.
func Denied(err error) bool { return errors.Is(err, sarama.ErrTopicAuthorizationFailed) }

// InvalidName reports whether err says that no topic can have the name.
func InvalidName(err error) bool { return errors.Is(err, sarama.ErrInvalidTopic) }
