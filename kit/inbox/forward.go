package inbox

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/kit/internal/sqlutil"
)

// failureHeader is the last header of a record in a retry or dead-letter topic. Its value is a failure in JSON.
const failureHeader = "inbox-failure"

// failure says where a record came from and why it was forwarded. Times are Unix milliseconds.
type failure struct {
	Consumer  string `json:"consumer"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	Timestamp int64  `json:"timestamp"`
	FailedAt  int64  `json:"failed_at"`
	Error     string `json:"error"`
}

// forward stores m durably in topic, or in the dead-letter table if topic is empty or m is too large for it.
func (c *Consumer) forward(
	ctx context.Context, producer sarama.SyncProducer, topic string,
	m *Message, subject string, failedAt time.Time, cause error,
) (Outcome, error) {
	if topic == "" {
		return DeadLettered, c.storeDeadLetter(ctx, m, subject, cause)
	}
	value, err := json.Marshal(failure{
		Consumer: c.config.Name, Topic: m.Topic, Partition: m.Partition, Offset: m.Offset,
		Timestamp: m.Timestamp.UnixMilli(), FailedAt: failedAt.UnixMilli(), Error: sqlutil.Excerpt(cause.Error()),
	})
	if err != nil {
		return Failed, err
	}
	record := &sarama.ProducerMessage{Topic: topic, Key: sarama.ByteEncoder(m.Key), Value: sarama.ByteEncoder(m.Value)}
	for _, h := range m.Headers {
		record.Headers = append(record.Headers, *h)
	}
	record.Headers = append(record.Headers, sarama.RecordHeader{Key: []byte(failureHeader), Value: value})
	_, _, err = producer.SendMessage(record)
	switch {
	case errors.Is(err, sarama.ErrMessageSizeTooLarge):
		return DeadLettered, c.storeDeadLetter(ctx, m, subject, cause)
	case err != nil:
		return Failed, fmt.Errorf("writing to topic %s: %w", topic, err)
	case topic == c.config.DeadLetterTopic:
		return DeadLettered, nil
	default:
		return Deferred, nil
	}
}

// unwrap restores a forwarded record. In a shared topic, the failure may be another consumer's. A record that was not
// forwarded is returned as it is, and counts as this consumer's.
func (c *Consumer) unwrap(r *sarama.ConsumerMessage) (original *sarama.ConsumerMessage, f failure) {
	last := len(r.Headers) - 1
	if last < 0 || string(r.Headers[last].Key) != failureHeader || json.Unmarshal(r.Headers[last].Value, &f) != nil {
		return r, failure{Consumer: c.config.Name, FailedAt: r.Timestamp.UnixMilli()}
	}
	return &sarama.ConsumerMessage{
		Topic: f.Topic, Partition: f.Partition, Offset: f.Offset, Timestamp: time.UnixMilli(f.Timestamp),
		Key: r.Key, Value: r.Value, Headers: r.Headers[:last],
	}, f
}
