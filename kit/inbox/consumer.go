// Package inbox consumes Kafka events with exactly one effect each. It commits an event's id and its effect in one
// MySQL transaction and the offset afterwards, so a repeated delivery finds the id and changes nothing.
package inbox

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/kit/internal/callback"
	"outbox-relay/kit/internal/sqlutil"
	"outbox-relay/kit/internal/txn"
	"outbox-relay/kit/outbox"
)

const maxIDBytes = 255

// Consumer applies events. Its methods may be called concurrently, and only Run joins the consumer group.
type Consumer struct {
	config   Config
	log      *slog.Logger
	outcomes *[len(outcomes)]atomic.Int64
	// running is the Kafka client of Run, or nil while Run has none. Run owns the client.
	running atomic.Pointer[sarama.Client]
}

// New validates the configuration. It connects to nothing.
func New(config Config) (*Consumer, error) {
	config.setDefaults()
	if err := config.validate(); err != nil {
		return nil, fmt.Errorf("inbox: %w", err)
	}
	log := config.Logger.With("consumer", config.Name)
	return &Consumer{config: config, log: log, outcomes: new([len(outcomes)]atomic.Int64)}, nil
}

// Name returns Config.Name.
func (c *Consumer) Name() string { return c.config.Name }

// Outcomes returns how often each outcome has occurred since New, including zeros.
func (c *Consumer) Outcomes() map[Outcome]int64 {
	counts := map[Outcome]int64{}
	for i, outcome := range outcomes {
		counts[outcome] = c.outcomes[i].Load()
	}
	return counts
}

// Process makes one attempt at a record that the caller has fetched, and returns Applied, Duplicate, Stale or Failed.
// It stores neither an offset nor a dead letter, and parks nothing.
func (c *Consumer) Process(ctx context.Context, record *sarama.ConsumerMessage) (Outcome, error) {
	return c.attemptOnce(ctx, c.message(record))
}

// Prune forgets the events that this consumer applied or discarded more than age ago, and returns the number of rows.
// Such an event is applied if it is delivered again, so age must exceed the retention of the topics, outbox rows and
// dead letters.
func (c *Consumer) Prune(ctx context.Context, age time.Duration) (int64, error) {
	return txn.Aging{
		Table: "inbox_events", Time: "processed_at", Key: [2]string{"source", "event_id"},
		Where: fmt.Sprintf("consumer = X'%x'", c.config.Name),
	}.Prune(ctx, c.config.DB, age)
}

// message identifies a record. Source and ID stay empty unless both are valid.
func (c *Consumer) message(record *sarama.ConsumerMessage) *Message {
	m := &Message{ConsumerMessage: record}
	m.Type = cmp.Or(m.Header(outbox.HeaderType), m.Header("ce_type"))
	err := callback.Call("Identify", func() error {
		if source, id := c.config.Identify(m); source != "" && id != "" && max(len(source), len(id)) <= maxIDBytes {
			m.Source, m.ID = source, id
		}
		return nil
	})
	if err != nil {
		c.logFor(m).Error("cannot identify the message", "error", err)
	}
	return m
}

func (c *Consumer) observe(m *Message, outcome Outcome, cause error) {
	c.outcomes[slices.Index(outcomes[:], outcome)].Add(1)
	err := callback.Call("Observe", func() error {
		c.config.Observe(m, outcome, cause)
		return nil
	})
	if err != nil {
		c.logFor(m).Error("cannot report the outcome", "outcome", outcome, "error", err)
	}
}

func (c *Consumer) logFor(m *Message) *slog.Logger {
	log := c.log.With("topic", m.Topic, "partition", m.Partition, "offset", m.Offset, "event_id", m.ID)
	var payload struct {
		CorrelationID string `json:"correlation_id"`
	}
	_ = json.Unmarshal(m.Value, &payload) // the commands and replies of sagas have one
	if id := cmp.Or(m.Header("correlation_id"), payload.CorrelationID); id != "" {
		log = log.With("correlation_id", sqlutil.Excerpt(id))
	}
	return log
}
