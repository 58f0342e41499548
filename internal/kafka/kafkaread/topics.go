package kafkaread

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"
)

// This file asks about many topics at once. Each function returns a lookup for the topics that it was given. If the
// shared request has failed for a topic, the lookup asks for that one alone, with retries.

// Lookup returns what is known of a topic. It may block for the network.
type Lookup[T any] func(topic string) (T, error)

// orAlone returns the Lookup of some results.
func orAlone[T any](known map[string]T, alone Lookup[T]) Lookup[T] {
	return func(topic string) (T, error) {
		if result, ok := known[topic]; ok {
			return result, nil
		}
		return alone(topic)
	}
}

// PartitionsOfAll is Partitions with one request.
func (c *Cluster) PartitionsOfAll(ctx context.Context, topics []string) Lookup[int32] {
	return orAlone(c.countPartitions(topics), func(topic string) (int32, error) { return c.Partitions(ctx, topic) })
}

// countPartitions leaves out the topics that it cannot count.
func (c *Cluster) countPartitions(topics []string) map[string]int32 {
	if len(topics) < 2 { // a request without topics is for all
		return nil
	}
	err := c.client.RefreshMetadata(topics...)
	if err != nil && !errors.Is(err, sarama.ErrUnknownTopicOrPartition) && !Denied(err) {
		return nil
	}
	counts := make(map[string]int32, len(topics))
	for _, topic := range topics {
		if partitions, err := c.client.Partitions(topic); err == nil {
			counts[topic] = int32(len(partitions))
		}
	}
	return counts
}

// DescribeAll is Describe with one request, and one more to each broker.
func (c *Cluster) DescribeAll(ctx context.Context, topics []string) Lookup[Topic] {
	counts := c.countPartitions(topics)
	led := map[*sarama.Broker][]string{}
	for topic := range counts {
		if leader, err := c.client.Leader(topic, 0); err == nil {
			led[leader] = append(led[leader], topic)
		}
	}
	known := make(map[string]Topic, len(counts))
	for leader, its := range led {
		resp, err := leader.DescribeConfigs(describeConfigs(its...))
		if err != nil {
			leader.Close() // a late response would be matched to the next request
			continue
		}
		for _, resource := range resp.Resources {
			if resource.ErrorCode == 0 {
				known[resource.Name] = topicOf(counts[resource.Name], resource)
			}
		}
	}
	return orAlone(known, func(topic string) (Topic, error) { return c.Describe(ctx, topic) })
}

func describeConfigs(topics ...string) *sarama.DescribeConfigsRequest {
	req := &sarama.DescribeConfigsRequest{Version: 2}
	for _, name := range topics {
		req.Resources = append(req.Resources,
			&sarama.ConfigResource{Type: sarama.TopicResource, Name: name, ConfigNames: settingNames})
	}
	return req
}

// settingNames are those that topicOf reads.
var settingNames = []string{
	"max.message.bytes", "cleanup.policy", "delete.retention.ms", "retention.ms", "retention.bytes",
}

func topicOf(partitions int32, resource *sarama.ResourceResponse) Topic {
	settings := map[string]string{}
	for _, setting := range resource.Configs {
		settings[setting.Name] = setting.Value
	}
	number := func(name string) int64 {
		n, _ := strconv.ParseInt(settings[name], 10, 43) // saturates within a Duration
		return max(n, 0)
	}
	t := Topic{
		Partitions: partitions, MaxMessage: int(number("max.message.bytes")),
		Compacted:          strings.Contains(settings["cleanup.policy"], "compact"),
		TombstoneRetention: time.Duration(number("delete.retention.ms")) * time.Millisecond,
	}
	if strings.Contains(settings["cleanup.policy"], "delete") {
		t.Retention, t.SizeLimit = time.Duration(number("retention.ms"))*time.Millisecond, number("retention.bytes") > 0
	}
	return t
}

// OffsetsOfAll is Offsets with one request to each broker. partitions has the number of each topic's.
func (c *Cluster) OffsetsOfAll(ctx context.Context, partitions map[string]int32, millis int64) Lookup[[]int64] {
	known, _ := c.listOffsets(partitions, millis) // Offsets reports a lasting error
	return orAlone(known, func(topic string) ([]int64, error) { return c.Offsets(ctx, topic, partitions[topic], millis) })
}
