package kafkaread

import (
	"context"

	"github.com/IBM/sarama"
)

// listOffsetsVersion is that of Kafka 2.0.
const listOffsetsVersion = 3

// Offsets is Offset for the first n partitions of a topic. It sends one request to each of their leaders.
func (c *Cluster) Offsets(ctx context.Context, topic string, n int32, millis int64) ([]int64, error) {
	var offsets map[string][]int64
	err := c.retry(ctx, topic, func() (err error) {
		offsets, err = c.listOffsets(map[string]int32{topic: n}, millis)
		return err
	})
	return offsets[topic], err
}

type partitionOf struct {
	topic  string
	number int32
}

// listOffsets leaves out the topics for which it has an error, and returns the last one.
func (c *Cluster) listOffsets(partitions map[string]int32, millis int64) (offsets map[string][]int64, failed error) {
	offsets = make(map[string][]int64, len(partitions))
	fail := func(topic string, err error) {
		delete(offsets, topic)
		failed = err
	}
	led := map[*sarama.Broker][]partitionOf{}
	for topic, n := range partitions {
		offsets[topic] = make([]int64, n)
		for number := range n {
			leader, err := c.client.Leader(topic, number)
			if err != nil {
				fail(topic, err)
				break
			}
			led[leader] = append(led[leader], partitionOf{topic, number})
		}
	}
	for leader, its := range led {
		req := &sarama.OffsetRequest{Version: listOffsetsVersion}
		for _, p := range its {
			req.AddBlock(p.topic, p.number, millis, 1)
		}
		resp, err := leader.GetAvailableOffsets(req)
		if err != nil {
			leader.Close() // a late response would be matched to the next request
			return nil, err
		}
		for _, p := range its {
			switch block := resp.GetBlock(p.topic, p.number); {
			case block == nil:
				fail(p.topic, sarama.ErrIncompleteResponse)
			case block.Err != sarama.ErrNoError:
				fail(p.topic, block.Err)
			case offsets[p.topic] != nil:
				offsets[p.topic][p.number] = block.Offset
			}
		}
	}
	return offsets, failed
}
