package main

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// cluster is the Kafka side of a run.
type cluster struct {
	*sandbox.Kafka

	ctx        context.Context
	name       string         // the relay's; every topic of the run has it in its name
	bootstrap  *sandbox.Proxy // kafka.brokers
	partitions int32          // of the next topic that is created
}

func (c *cluster) topic(table string) string { return c.name + "." + table }

func (c *cluster) deadLetterTopic() string { return c.name + "-dead-letters" }

func (c *cluster) checkpointTopic() string { return "outbox-relay." + c.name + ".checkpoint" }

// setReachable opens or closes the relay's way to the brokers.
func (c *cluster) setReachable(reachable bool) {
	for id := range len(c.Addrs()) {
		proxy := c.Broker(id + 1).ListenerProxy(relayListener)
		if proxy.Refuse(!reachable); !reachable {
			proxy.Cut()
		}
	}
}

func (c *cluster) admin(work func(sarama.ClusterAdmin) error) {
	retry(c.ctx, func() error {
		admin, err := c.Admin()
		if err != nil {
			return err
		}
		defer admin.Close()
		return work(admin)
	})
}

// createTopic creates a table's topic. On three brokers its replicas are on 2 and 3, and it allows unclean elections.
func (c *cluster) createTopic(table string) {
	detail := &sarama.TopicDetail{NumPartitions: c.partitions, ReplicationFactor: 1}
	if len(c.Addrs()) > 1 {
		detail = &sarama.TopicDetail{
			NumPartitions: -1, ReplicationFactor: -1, ReplicaAssignment: map[int32][]int32{},
			ConfigEntries: map[string]*string{"min.insync.replicas": new("1"), "unclean.leader.election.enable": new("true")},
		}
		for p := range c.partitions {
			detail.ReplicaAssignment[p] = []int32{2, 3}
		}
	}
	c.create(c.topic(table), detail)
}

func (c *cluster) create(topic string, detail *sarama.TopicDetail) {
	c.admin(func(admin sarama.ClusterAdmin) error {
		return ignore(admin.CreateTopic(topic, detail, false), sarama.ErrTopicAlreadyExists)
	})
	retry(c.ctx, func() error { return c.WaitInSync(c.ctx, topic) })
}

// deleteTopics deletes the run's topics whose names contain part, and waits until they are gone.
func (c *cluster) deleteTopics(part string) {
	c.admin(func(admin sarama.ClusterAdmin) error {
		topics, err := admin.ListTopics()
		for topic := range topics {
			if strings.Contains(topic, c.name) && strings.Contains(topic, part) {
				err = errors.Join(err, ignore(admin.DeleteTopic(topic), sarama.ErrUnknownTopicOrPartition))
			}
		}
		return err
	})
}

// awaitPartitions waits until broker 1 describes every partition of the tables' topics as wanted.
func (c *cluster) awaitPartitions(wanted func(*sarama.PartitionMetadata) bool) {
	config := sarama.NewConfig()
	config.Version = sarama.V2_8_0_0
	broker := sarama.NewBroker(c.Broker(1).Addr())
	must(broker.Open(config))
	defer broker.Close()
	must(sandbox.Poll(c.ctx, func() (bool, error) {
		time.Sleep(pollPause)
		metadata, err := broker.GetMetadata(sarama.NewMetadataRequest(config.Version, c.topics()))
		return err == nil && !slices.ContainsFunc(metadata.Topics, func(t *sarama.TopicMetadata) bool {
			return slices.ContainsFunc(t.Partitions, func(p *sarama.PartitionMetadata) bool { return !wanted(p) })
		}), err
	}))
}

func (c *cluster) topics() (topics []string) {
	for _, table := range tables {
		topics = append(topics, c.topic(table))
	}
	return topics
}

// read returns the records of the tables' topics, each partition's in order. If committed is set, it leaves out
// aborted records, and fails while a transaction stays open.
func (c *cluster) read(committed bool) (records []record, err error) {
	ctx, cancel := context.WithTimeout(c.ctx, 10*time.Second)
	defer cancel()
	o := relaytest.ConsumeOptions{Brokers: c.Addrs(), Topics: c.topics(), ReadCommitted: committed}
	err = relaytest.Consume(ctx, o, func(m relaytest.Message) error {
		var payload struct {
			N int `json:"n"`
		}
		_ = json.Unmarshal(m.Value, &payload) // no row has the number 0, so the oracle reports it
		table := strings.TrimPrefix(m.Topic, c.name+".")
		records = append(records, record{lane: lane{table, string(m.Key)}, number: payload.N, partition: m.Partition})
		return nil
	})
	return records, err
}

func ignore(err, expected error) error {
	if errors.Is(err, expected) {
		return nil
	}
	return err
}
