package sandbox

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/IBM/sarama"
)

// adminTimeout bounds each administrative step whose context has no earlier end.
const adminTimeout = time.Minute

func adminConfig() *sarama.Config {
	c := sarama.NewConfig()
	c.ClientID = "sandbox"
	c.Version = sarama.V2_8_0_0 // the oldest broker
	c.Metadata.AllowAutoTopicCreation = false
	c.Net.DialTimeout = 5 * time.Second
	c.Net.ReadTimeout = 10 * time.Second
	c.Admin.Timeout = 20 * time.Second
	c.Metadata.Retry.Max = 20
	c.Metadata.Retry.Backoff = 50 * time.Millisecond
	return c
}

// Admin returns a client for administration that passes no proxy and needs no login. The
// caller closes it.
func (k *Kafka) Admin() (sarama.ClusterAdmin, error) {
	admin, err := sarama.NewClusterAdmin(k.internalAddrs(), adminConfig())
	if err != nil {
		return nil, fmt.Errorf("connecting to Kafka: %w", err)
	}
	return admin, nil
}

// internalAddrs returns the INTERNAL listeners of the running brokers.
func (k *Kafka) internalAddrs() []string {
	if k.program == nil {
		return k.external
	}
	var addrs []string
	for _, b := range k.brokers {
		if b.Running() {
			addrs = append(addrs, b.node.internal)
		}
	}
	return addrs
}

// CreateTopic creates a topic and returns when every running broker knows a leader for
// each of its partitions, and the leaders serve them. For replicas 0 the cluster's default is taken.
// configs are topic settings such as max.message.bytes.
func (k *Kafka) CreateTopic(ctx context.Context, name string, partitions, replicas int, configs map[string]string) error {
	detail := &sarama.TopicDetail{NumPartitions: int32(partitions), ReplicationFactor: int16(replicas),
		ConfigEntries: map[string]*string{}}
	if replicas == 0 {
		detail.ReplicationFactor = -1
	}
	for key, value := range configs {
		detail.ConfigEntries[key] = &value
	}
	create := func() error {
		config := adminConfig()
		config.Admin.Retry.Max = 0 // retryCreation must see each attempt
		admin, err := sarama.NewClusterAdmin(k.internalAddrs(), config)
		if err != nil {
			return fmt.Errorf("connecting to Kafka: %w", err)
		}
		defer admin.Close()
		return admin.CreateTopic(name, detail, false)
	}
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	if err := retryCreation(ctx, create, replicas <= len(k.Addrs())); err != nil {
		return fmt.Errorf("creating topic %s: %w", name, err)
	}
	led := func(p *sarama.PartitionMetadata) bool { return p.Err == sarama.ErrNoError && k.runs(p.Leader) }
	if err := k.awaitTopic(ctx, name, partitions, led); err != nil {
		return fmt.Errorf("creating topic %s: %w", name, err)
	}
	for err := k.serves(name, partitions); err != nil; err = k.serves(name, partitions) {
		if sleep(ctx, 20*time.Millisecond); ctx.Err() != nil {
			return fmt.Errorf("creating topic %s: %w", name, err)
		}
	}
	return nil
}

// DeleteTopics deletes the topics whose names match, and does not wait for the brokers. Topics that stay on a shared
// broker slow down all later tests: it checkpoints each partition, and most clients begin by listing them all.
func (k *Kafka) DeleteTopics(matches func(name string) bool) error {
	client, err := sarama.NewClient(k.internalAddrs(), adminConfig())
	if err != nil {
		return fmt.Errorf("connecting to Kafka: %w", err)
	}
	defer client.Close()

	names, err := client.Topics()
	if names = slices.DeleteFunc(names, func(name string) bool { return !matches(name) }); len(names) == 0 {
		return err
	}
	controller, err := client.Controller()
	if err != nil {
		return err
	}
	_, err = controller.DeleteTopics(sarama.NewDeleteTopicsRequest(client.Config().Version, names, adminTimeout))
	return err
}

// retryCreation calls create until the topic is created, a broker refuses it for good, or ctx ends.
func retryCreation(ctx context.Context, create func() error, enoughBrokers bool) error {
	unanswered := false
	for {
		err := create()
		var refusal *sarama.TopicError
		switch {
		case err == nil:
			return nil
		case !errors.As(err, &refusal):
			unanswered = true // a node may just have been killed
		case refusal.Err == sarama.ErrTopicAlreadyExists && unanswered:
			return nil // the attempt without an answer has created it
		case refusal.Err == sarama.ErrNotController:
			// The next attempt finds the new controller.
		case refusal.Err == sarama.ErrInvalidReplicationFactor && enoughBrokers:
			// A broker may have lost its session for a moment.
		default:
			return err
		}
		if sleep(ctx, 50*time.Millisecond); ctx.Err() != nil {
			return err
		}
	}
}

// Settle returns when every running broker has applied the administrative changes made so far. The controller confirms
// a change before the brokers know it, and a broker describes a change before it acts on it. But a broker applies
// changes in order: one that knows the second of two new topics has finished all that came before the first.
func (k *Kafka) Settle(ctx context.Context) error {
	admin, err := k.Admin()
	if err != nil {
		return err
	}
	defer admin.Close()
	for range 2 {
		name := "settle-" + rand.Text()
		err := admin.CreateTopic(name, &sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: 1}, false)
		if err == nil {
			err = k.awaitTopic(ctx, name, 1, func(*sarama.PartitionMetadata) bool { return true })
		}
		if err != nil {
			return fmt.Errorf("waiting for the brokers to apply a change: %w", err)
		}
	}
	return nil
}

// serves asks for the offset of each partition. A broker lists itself as a leader before it has opened the log.
func (k *Kafka) serves(topic string, partitions int) error {
	config := adminConfig()
	config.Metadata.Full = false
	client, err := sarama.NewClient(k.internalAddrs(), config)
	if err != nil {
		return err
	}
	defer client.Close()
	for p := range int32(partitions) {
		if _, err := client.GetOffset(topic, p, sarama.OffsetNewest); err != nil {
			return err
		}
	}
	return nil
}

// Leader returns the id of the broker that leads the partition. It waits until all running
// brokers name the same one and that one runs: after the kill of a leader, the next.
func (k *Kafka) Leader(ctx context.Context, topic string, partition int) (int, error) {
	leaders := map[int32]bool{}
	same := func(m *sarama.TopicMetadata) bool {
		for _, p := range m.Partitions {
			if p.ID == int32(partition) && k.runs(p.Leader) {
				leaders[p.Leader] = true
				return len(leaders) == 1
			}
		}
		return false
	}
	if err := k.awaitMetadata(ctx, topic, func() { clear(leaders) }, same); err != nil {
		return 0, fmt.Errorf("finding the leader of partition %d of topic %s: %w", partition, topic, err)
	}
	for id := range leaders {
		return int(id), nil
	}
	return 0, fmt.Errorf("no broker runs to tell the leader of topic %s", topic)
}

// runs reports whether the node is a broker that runs (any, of a cluster from outside).
func (k *Kafka) runs(id int32) bool {
	if k.program == nil {
		return id >= 0
	}
	return id >= 1 && int(id) <= len(k.brokers) && k.brokers[id-1].Running()
}

// WaitInSync returns when every running broker says that all replicas of the topic are in
// sync: after a broker's restart, the cluster is whole again.
func (k *Kafka) WaitInSync(ctx context.Context, topic string) error {
	full := func(p *sarama.PartitionMetadata) bool { return k.runs(p.Leader) && len(p.Isr) == len(p.Replicas) }
	if err := k.awaitTopic(ctx, topic, 1, full); err != nil {
		return fmt.Errorf("waiting for the replicas of topic %s: %w", topic, err)
	}
	return nil
}

// awaitTopic waits until all running brokers describe the topic with at least so many
// partitions, all of them good.
func (k *Kafka) awaitTopic(ctx context.Context, topic string, partitions int, good func(*sarama.PartitionMetadata) bool) error {
	return k.awaitMetadata(ctx, topic, func() {}, func(m *sarama.TopicMetadata) bool {
		for _, p := range m.Partitions {
			if !good(p) {
				return false
			}
		}
		return len(m.Partitions) >= partitions
	})
}

// awaitMetadata asks all running brokers, in rounds that begin with a call of begin, until
// good holds for all their answers of a round.
func (k *Kafka) awaitMetadata(ctx context.Context, topic string, begin func(), good func(*sarama.TopicMetadata) bool) error {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	for {
		begin()
		addrs := k.internalAddrs()
		all := len(addrs) > 0
		for _, addr := range addrs {
			m, err := brokerMetadata(addr, []string{topic})
			all = all && err == nil && len(m.Topics) == 1 && m.Topics[0].Err == sarama.ErrNoError && good(m.Topics[0])
		}
		if all {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("not all brokers know it as wanted: %w", ctx.Err())
		}
		sleep(ctx, 20*time.Millisecond)
	}
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// WaitForgotten waits until the coordinator of a transactional.id has forgotten it (transactional.id.expiration.ms). The cluster has one broker.
func (k *Kafka) WaitForgotten(ctx context.Context, id string) error {
	b := sarama.NewBroker(k.internalAddrs()[0])
	config := adminConfig()
	config.Version = sarama.V3_6_0_0
	if err := b.Open(config); err != nil {
		return err
	}
	defer b.Close()
	for ctx.Err() == nil {
		resp, err := b.ListTransactions(&sarama.ListTransactionsRequest{DurationFilter: -1})
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(resp.TransactionStates, func(s sarama.ListTransactionsResponseTransactionState) bool { return s.TransactionalID == id }) {
			return nil
		}
	}
	return ctx.Err()
}
