package inbox

import (
	"cmp"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"regexp"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/kit/internal/delay"
	"outbox-relay/kit/internal/sqlutil"
	"outbox-relay/kit/outbox"
)

// Config describes a consumer. Name, DB, Brokers, Topics and Handler are required.
type Config struct {
	// Name is the Kafka consumer group and the consumer column, up to 128 bytes. A new name applies every event again.
	Name    string
	DB      *sql.DB
	Brokers []string
	Topics  []string
	Handler Handler

	// Kafka holds TLS, SASL, timeouts and the like. It is copied, and the copy always reads committed records, starts a
	// new group at the oldest offset, commits the offsets of finished messages periodically, and produces with acks=all.
	// It never creates a topic, and refreshes the metadata of its own topics at least every 5 s.
	Kafka *sarama.Config
	// Runner runs the transactions.
	Runner outbox.Runner
	// Identify returns an event's source and its never-reused id, each of 1 to 255 bytes. The default returns the source
	// header, or else the topic, and the idempotency_key header. A message without an id becomes a dead letter.
	Identify func(*Message) (source, id string)
	// Version, if set, returns the aggregate that an event describes, such as "order/42", and its version. An event below
	// the highest applied version is Stale, and the handler does not see it. Use it only for events that carry the whole
	// state. An empty aggregate exempts an event. It needs the table inbox_versions.
	Version func(*Message) (aggregate string, version int64, err error)

	// Timeout, if set, limits one call of the handler. Its context then ends, its transaction is rolled back, and an
	// attempt is used up. A handler that ignores its context is left running.
	Timeout time.Duration
	// Attempts is how often a failing message is tried in place, which keeps the order. The default is 5, or 1 with
	// RetryTopics. A saga's command is not tried again once it is older than a tenth of its step's Timeout.
	Attempts int
	// Backoff is the longest delay before the second attempt. It doubles up to 50 times its value. The default is 100 ms.
	Backoff time.Duration
	// RetryTopics take a message in turn when its attempts are used up. Later messages overtake it.
	RetryTopics []RetryTopic
	// DeadLetterTopic takes the messages that still fail. Empty means the table inbox_dead_letters, which also takes
	// those that are too large for a retry or dead-letter topic.
	DeadLetterTopic string
	// AllowOvertaking lets later records pass a dead letter of their key, as they always do with RetryTopics or a
	// DeadLetterTopic.
	//
	// By default, the consumer keeps the order of a key: later records with the same topic and key are parked. They
	// become dead letters without being tried, and Redrive applies them in order. The commands and replies of sagas are
	// never parked, and nothing is parked behind them.
	AllowOvertaking bool
	// ParkKeys insists on the default order. New then refuses RetryTopics, DeadLetterTopic and AllowOvertaking.
	ParkKeys bool

	// Observe, if set, is called after each outcome and before the offset moves, concurrently for different partitions.
	// The error is nil for Applied, Duplicate, Stale and Parked.
	Observe func(*Message, Outcome, error)
	// Logger defaults to slog.Default().
	Logger *slog.Logger
}

// RetryTopic holds failed messages until Delay has passed since their failure.
type RetryTopic struct {
	Topic string
	Delay time.Duration
}

// metadataRefresh is half of the longest time for which a group overlooks an added partition.
const metadataRefresh = 5 * time.Second

var topicName = regexp.MustCompile(`^[A-Za-z0-9._-]{1,249}$`)

func (c *Config) validate() error {
	switch {
	case c.DB == nil:
		return errors.New("DB is required")
	case c.Handler == nil:
		return errors.New("Handler is required")
	case len(c.Brokers) == 0:
		return errors.New("Brokers is required")
	case len(c.Topics) == 0:
		return errors.New("Topics is required")
	case c.Attempts < 0:
		return errors.New("Attempts must not be negative")
	case c.ParkKeys && (len(c.RetryTopics) > 0 || c.DeadLetterTopic != ""):
		return errors.New("ParkKeys keeps the order in the table inbox_dead_letters; remove RetryTopics and DeadLetterTopic")
	case c.ParkKeys && c.AllowOvertaking:
		return errors.New("ParkKeys and AllowOvertaking contradict each other; remove one")
	}
	for _, broker := range c.Brokers {
		if _, port, err := net.SplitHostPort(broker); err != nil || port == "" {
			return fmt.Errorf("%q in Brokers is not host:port", broker)
		}
	}
	for _, retry := range c.RetryTopics {
		if err := delay.Check("a Delay in RetryTopics", retry.Delay); err != nil {
			return err
		}
	}
	topics := c.allTopics()
	for i, topic := range topics {
		if !topicName.MatchString(topic) {
			return fmt.Errorf("topic %q must be 1 to 249 letters, digits, '.', '_' or '-'", topic)
		}
		if slices.Contains(topics[:i], topic) {
			return fmt.Errorf("topic %q occurs twice in Topics, RetryTopics and DeadLetterTopic", topic)
		}
	}
	return errors.Join(sqlutil.CheckText("Name", c.Name, 128), delay.Check("Backoff", c.Backoff),
		delay.Check("Timeout", c.Timeout), c.Kafka.Validate())
}

func (c *Config) setDefaults() {
	if c.Attempts == 0 {
		c.Attempts = 5
		if len(c.RetryTopics) > 0 {
			c.Attempts = 1
		}
	}
	if c.Backoff == 0 {
		c.Backoff = 100 * time.Millisecond
	}
	if c.Identify == nil {
		c.Identify = identifyByHeaders
	}
	if c.Observe == nil {
		c.Observe = func(*Message, Outcome, error) {}
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	kafka := sarama.NewConfig()
	if c.Kafka != nil {
		*kafka = *c.Kafka
	}
	kafka.Metadata.AllowAutoTopicCreation = false // a mistyped topic would look like an idle one
	kafka.Metadata.RefreshFrequency = min(cmp.Or(kafka.Metadata.RefreshFrequency, metadataRefresh), metadataRefresh)
	kafka.Metadata.Full = false
	kafka.Consumer.IsolationLevel = sarama.ReadCommitted
	kafka.Consumer.Offsets.Initial = sarama.OffsetOldest
	kafka.Consumer.Offsets.AutoCommit.Enable = true
	kafka.Consumer.Return.Errors = true
	kafka.Producer.RequiredAcks = sarama.WaitForAll
	kafka.Producer.Return.Successes = true
	kafka.Producer.Return.Errors = true
	kafka.Producer.MaxMessageBytes = int(sarama.MaxRequestSize) - 1<<20 // the topic's own limit decides
	c.Kafka = kafka
}

// parksKeys reports whether later records wait behind a dead letter of their key. Only the table can keep that order.
func (c *Config) parksKeys() bool {
	return !c.AllowOvertaking && len(c.RetryTopics) == 0 && c.DeadLetterTopic == ""
}

func (c *Config) subscriptions() []string {
	topics := slices.Clone(c.Topics)
	for _, retry := range c.RetryTopics {
		topics = append(topics, retry.Topic)
	}
	return topics
}

func (c *Config) allTopics() []string {
	if c.DeadLetterTopic == "" {
		return c.subscriptions()
	}
	return append(c.subscriptions(), c.DeadLetterTopic)
}
