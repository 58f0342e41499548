package kafkastore

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/IBM/sarama"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// Partitions is the number of partitions that the topic must have. With one, its last record is the last checkpoint.
const Partitions = 1

// leader is the broker that leads the partition.
type leader struct {
	addr  string
	epoch int32
	// operations is the bit set of what the user may do with the topic (KIP-430), or unknownOperations.
	operations int32
}

const (
	unknownOperations = math.MinInt32
	mayWrite          = 1 << 4
	readAndWrite      = 1<<3 | mayWrite
)

// metadata fetches one broker's view of the topic.
func (c *cluster) metadata(b *sarama.Broker) (*sarama.MetadataResponse, error) {
	req := sarama.NewMetadataRequest(c.o.Conn.Version, []string{c.o.Topic})
	req.IncludeTopicAuthorizedOperations = req.Version >= 8
	meta, err := b.GetMetadata(req)
	if err != nil {
		return nil, err
	}
	if len(meta.Topics) != 1 || meta.Topics[0].Name != c.o.Topic {
		return nil, sarama.ErrIncompleteResponse
	}
	return meta, c.learn(meta)
}

// lookUp asks one broker for the leader. Its errMissing is only that broker's view, which may be stale.
func (c *cluster) lookUp(ctx context.Context) (leader, error) {
	var meta *sarama.MetadataResponse
	if err := c.atAny(ctx, func(b *sarama.Broker) (err error) { meta, err = c.metadata(b); return err }); err != nil {
		return leader{}, fmt.Errorf("fetching metadata: %w", err)
	}
	t := meta.Topics[0]
	switch t.Err {
	case sarama.ErrNoError, sarama.ErrLeaderNotAvailable, sarama.ErrReplicaNotAvailable:
	case sarama.ErrUnknownTopicOrPartition:
		return leader{}, errMissing
	default:
		return leader{}, t.Err
	}
	if n := len(t.Partitions); n > Partitions {
		return leader{}, unfit(fmt.Sprintf("the topic has %d partitions, but a checkpoint topic must have exactly one", n),
			problem.Run(problem.Fix, "set checkpoint.topic to a new topic, which you can create with",
				createCommand(c.o.commands(), c.o.Topic+".new")),
			problem.RepublishStep("if this relay has run before, "))
	}
	operations := int32(unknownOperations)
	if meta.Version >= 8 {
		operations = t.TopicAuthorizedOperations
	}
	for _, p := range t.Partitions {
		for _, b := range meta.Brokers {
			if b.ID() == p.Leader && p.Err != sarama.ErrLeaderNotAvailable {
				return leader{b.Addr(), p.LeaderEpoch, operations}, nil
			}
		}
	}
	return leader{}, sarama.ErrLeaderNotAvailable
}

// find waits for a leader. It returns errMissing only if the cluster confirms that the topic does not exist.
func (c *cluster) find(ctx context.Context) (l leader, err error) {
	err = c.retry(ctx, func() (err error) {
		if l, err = c.lookUp(ctx); errors.Is(err, errMissing) {
			err = c.confirmMissing(ctx)
		}
		if errors.Is(err, errStale) {
			c.rotation.Advance()
		}
		return err
	})
	return l, err
}

// confirmMissing asks the controller to validate, not perform, the topic's creation, and returns errMissing if it
// would succeed. If creation is not allowed, every broker must agree that the topic is missing.
func (c *cluster) confirmMissing(ctx context.Context) error {
	const defaultReplicas = -1 // any number that the cluster accepts will do
	switch err := c.requestTopic(ctx, defaultReplicas, minimalConfigs(), true); {
	case err == nil:
		return errMissing
	case errors.Is(err, sarama.ErrTopicAlreadyExists):
		return errStale
	case transient(err):
		return fmt.Errorf("confirming that the topic does not exist: %w", err)
	}
	for _, addr := range c.members() {
		err := c.at(ctx, addr, func(b *sarama.Broker) error {
			meta, err := c.metadata(b)
			if err == nil && meta.Topics[0].Err != sarama.ErrUnknownTopicOrPartition {
				return errStale
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("confirming that the topic does not exist: %w", err)
		}
	}
	return errMissing
}

// checkPolicy returns checkpoint.ErrUnfit if retention can delete the checkpoint. Any other error means that the
// policy is unknown: DescribeConfigs may be denied or unsupported.
func (c *cluster) checkPolicy(ctx context.Context, l leader) error {
	req := &sarama.DescribeConfigsRequest{Version: 2, Resources: []*sarama.ConfigResource{
		{Type: sarama.TopicResource, Name: c.o.Topic, ConfigNames: []string{"cleanup.policy"}},
	}}
	var resp *sarama.DescribeConfigsResponse
	err := c.at(ctx, l.addr, func(b *sarama.Broker) (err error) { resp, err = b.DescribeConfigs(req); return err })
	if err != nil {
		return err
	}
	for _, r := range resp.Resources {
		if r.ErrorCode != 0 {
			return sarama.KError(r.ErrorCode)
		}
		for _, e := range r.Configs {
			switch {
			case e.Name != "cleanup.policy":
			case strings.TrimSpace(e.Value) == "compact":
				return nil
			default:
				return unfit("the topic has cleanup.policy="+quote.Terminal(e.Value)+", so the checkpoint can expire",
					problem.Run(problem.Fix, "run", c.o.commands().AlterTopic(c.o.Topic, compacted)),
					problem.RepublishStep("if the cluster cannot change that setting, "+
						"set checkpoint.topic to a new topic and, if this relay has run before, "))
			}
		}
	}
	return sarama.ErrIncompleteResponse
}

// requireCompaction is checkPolicy with a warning in place of the error for an unknown policy.
func (c *cluster) requireCompaction(ctx context.Context, l leader) error {
	err := c.checkPolicy(ctx, l)
	if err == nil || errors.Is(err, checkpoint.ErrUnfit) || ctx.Err() != nil {
		return err
	}
	if unreachable := new(conn.Error); errors.As(err, &unreachable) {
		return err
	}
	c.o.Logger.Warn("cannot verify that the checkpoint topic is compacted", "topic", c.o.Topic, "err", err)
	return nil
}
