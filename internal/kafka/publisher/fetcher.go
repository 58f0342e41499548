package publisher

import (
	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/kafkaread"
)

// fetcher reads the committed records of a partition through a sarama client.
type fetcher struct {
	client    sarama.Client
	topic     string
	partition int32
	next      int64 // first offset that has not been read

	reader kafkaread.Reader
}

// fetch waits briefly for records and advances next; see [kafkaread.Reader.Committed].
func (f *fetcher) fetch() (messages []*sarama.ConsumerMessage, stable int64, err error) {
	broker, err := f.client.Leader(f.topic, f.partition)
	if err != nil {
		return nil, 0, err
	}
	r := &f.reader
	r.Topic = f.topic
	r.Partition = f.partition
	r.LeaderEpoch = -1
	r.Next = f.next
	if messages, stable, err = r.Committed(broker.Fetch); err != nil {
		_ = broker.Close()                    // a late response would be matched to the next request
		_ = f.client.RefreshMetadata(f.topic) // the leader may have moved
		return nil, 0, err
	}
	f.next = r.Next
	return messages, stable, nil
}
