package kafkastore

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/newtopic"
	"outbox-relay/internal/problem"
)

const segmentBytes = 16 << 20

// preferredConfigs returns the settings of a new topic. Only closed segments are compacted and each save leaves a
// transaction marker, so small segments and a short retention of markers keep the topic quick to read.
func preferredConfigs() map[string]string {
	c := minimalConfigs()
	c["segment.bytes"] = strconv.Itoa(segmentBytes)
	c["delete.retention.ms"] = strconv.FormatInt((10 * time.Minute).Milliseconds(), 10)
	return c
}

func minimalConfigs() map[string]string { return map[string]string{"cleanup.policy": "compact"} }

// ensure creates the topic if it is missing, waits for its leader and checks its settings.
func (c *cluster) ensure(ctx context.Context) (l leader, err error) {
	err = c.retry(ctx, func() (err error) {
		if l, err = c.lookUp(ctx); !errors.Is(err, errMissing) {
			return err
		}
		if err := c.create(ctx, false); err != nil {
			return err
		}
		return errStale
	})
	if err != nil {
		return leader{}, err
	}
	return l, c.requireCompaction(ctx, l)
}

// create creates the topic, unless it exists. Managed services restrict topic settings, so after a refusal it requests
// compaction alone.
func (c *cluster) create(ctx context.Context, validateOnly bool) error {
	err := c.requestTopic(ctx, newtopic.Automatic, preferredConfigs(), validateOnly)
	if err != nil && !transient(err) && !errors.Is(err, sarama.ErrTopicAlreadyExists) {
		err = c.requestTopic(ctx, newtopic.Automatic, minimalConfigs(), validateOnly)
	}
	switch {
	case err == nil && !validateOnly:
		c.o.Logger.Info("checkpoint topic created", "topic", c.o.Topic)
	case err == nil, errors.Is(err, sarama.ErrTopicAlreadyExists):
	case errors.Is(err, sarama.ErrTopicAuthorizationFailed), errors.Is(err, sarama.ErrClusterAuthorizationFailed):
		return unfit("the topic does not exist, and the user may not create it",
			problem.Run(problem.Fix, "create the topic with", createCommand(c.o.commands(), c.o.Topic)),
			problem.Run(problem.Fix, "or grant the ACL with", c.o.commands().Allow(admin.CheckpointTopic(c.o.Topic))))
	case refusesTopic(err):
		return unfit(fmt.Sprintf("the topic does not exist, and the cluster refuses to create it: %v", err),
			problem.Run(problem.Fix, "create the topic with", c.o.commands().CreateTopic(c.o.Topic, Partitions, 0,
				compacted)))
	default:
		return fmt.Errorf("creating the topic: %w", err)
	}
	return nil
}

func refusesTopic(err error) bool {
	switch code, _ := errors.AsType[sarama.KError](err); code {
	case sarama.ErrPolicyViolation, sarama.ErrInvalidConfig, sarama.ErrInvalidReplicationFactor,
		sarama.ErrInvalidRequest, sarama.ErrUnsupportedVersion:
		return true
	}
	return false
}

// requestTopic sends CreateTopics to the controller. In KRaft mode the metadata names a broker that forwards the
// request.
func (c *cluster) requestTopic(
	ctx context.Context, replicas int16, configs map[string]string, validateOnly bool,
) error {
	detail := &sarama.TopicDetail{
		NumPartitions: Partitions, ReplicationFactor: replicas, ConfigEntries: map[string]*string{},
	}
	for key, value := range configs {
		detail.ConfigEntries[key] = &value
	}
	topics := map[string]*sarama.TopicDetail{c.o.Topic: detail}
	req := sarama.NewCreateTopicsRequest(c.o.Conn.Version, topics, readTimeout/2, validateOnly)

	var results map[string]*sarama.TopicError
	err := c.at(ctx, c.controller, func(b *sarama.Broker) (err error) {
		results, err = newtopic.Create(b, c.o.Conn.Version, req)
		return err
	})
	if err != nil {
		return err
	}
	if e := results[c.o.Topic]; e.Err != sarama.ErrNoError {
		return e
	}
	return nil
}
