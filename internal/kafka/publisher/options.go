package publisher

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/txn"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/sink"
)

const (
	defaultClientID = "outbox-relay"
	defaultVersion  = "3.7.0"
	defaultWindow   = 12 << 20
	minWindow       = 64 << 10
	minMaxBatch     = 1 << 10
	// defaultMaxBatch is below a topic's default limit of 1,048,588 bytes, even if the broker's recompression enlarges the
	// batch a little.
	defaultMaxBatch = 1_000_000
	maxMaxBatch     = 1 << 20
)

// Options configure a [Publisher]. Only Brokers is required.
type Options struct {
	// Brokers are the bootstrap addresses, as host:port.
	Brokers []string
	// ClientID is the name that brokers log. Default "outbox-relay".
	ClientID string
	// Version is the newest protocol version to use, such as "3.7.0", and at least 2.1.0. Each connection falls back to
	// what its broker supports. The default is 3.7.0, plus Kafka 4.1's Produce by topic id.
	Version string
	// TLS returns the settings for a host. It is called at each connect, so renewed certificates take effect. A nil
	// function or result means plain text. An empty ServerName defaults to the host.
	TLS func(host string) (*tls.Config, error)
	// SASL is off while its Mechanism is empty.
	SASL conn.SASL
	// Compression is none (also ""), gzip, snappy, lz4 or zstd. Batches of up to 1 KiB stay uncompressed.
	Compression string
	// Partitioner is murmur2 (also ""), crc32 or fnv1a. A record that names its partition does not use it.
	Partitioner string
	// Idle is how long the publisher goes without a response before it pings a broker. Default 5 s.
	Idle time.Duration
	// MaxThrottle bounds the pause that a broker can request when a quota is exceeded. Default 15 s.
	MaxThrottle time.Duration
	// Window is the size of the in-flight buffer, which holds unacknowledged records, in bytes. A larger record is
	// accepted when the buffer is empty. Default 12 MiB.
	Window int64
	// MaxBatch bounds the uncompressed size of a batch, in bytes. The topic's limit applies too. Default 1,000,000, about
	// what one request holds.
	MaxBatch int
	// MaxRequestSize bounds a produce request after compression, in bytes; a record that needs more is poison. Set it to
	// the brokers' socket.request.max.bytes. Default 100 MiB, at least 64 KiB.
	MaxRequestSize int
	// Stamping says which timestamps the records of a table and a rule are sent with. It must not block, and its result
	// for the same arguments must not change. Default [RenewOld] for all records.
	Stamping func(table string, rule int32) Stamping
	// CreateTopics says whether and how missing topics are created.
	CreateTopics CreateTopics
	// Observer, if not nil, learns where and when the records with a Trace arrive.
	Observer Observer
	// Coordinator is only for [NewTransactional], which requires it. The caller must have fenced the transactional.id,
	// and nothing else may use it during Run.
	Coordinator *txn.Coordinator
	// Cluster, if not nil, is the cluster of earlier publishers; otherwise the first broker decides. With a Coordinator
	// it is the Coordinator's. Run ends with a [*FatalError] if Brokers come to lead to another cluster.
	Cluster *conn.Identity
	// Step, if not nil, is called with a Step constant at each stage of a transaction, so that tests can stop there.
	Step func(string)
	// Parking, if not nil, keeps the order of keys that have dead letters. It needs Hooks.Judge.
	Parking *Parking
	// Logger receives changes of state, such as lost brokers and stalled topics. nil discards them.
	Logger *slog.Logger
	// Registerer receives the metrics. Any source label is the Registerer's to add. nil leaves them unregistered.
	Registerer prometheus.Registerer
	// TopicsLimit is how many topics get a metric label of their own; later ones count as "other". Default 1000.
	TopicsLimit int
	// Relay describes the whole configuration, so that advised commands fit it. It may be left zero.
	Relay admin.Relay
	// Dialer opens connections to brokers; nil is TCP. It must end when ctx does.
	Dialer func(ctx context.Context, network, address string) (net.Conn, error)
}

// CreateTopics says how a missing topic is created. Leave it off if a wrong topic name must not create a topic.
type CreateTopics struct {
	Enabled           bool
	Partitions        int32             // -1 = the broker's default
	ReplicationFactor int16             // -1 = the broker's default; 0 = three, or one per broker if there are fewer
	Configs           map[string]string // topic configuration, such as retention.ms
	// ByBroker asks the broker to auto-create a missing topic with its own defaults. Enabled takes precedence.
	ByBroker bool
}

// settings are the options and the hooks after validation.
type settings struct {
	Options
	sink.Hooks

	conn        conn.Options
	version     sarama.KafkaVersion
	codec       sarama.CompressionCodec
	partitioner func(key []byte, n int32) int32

	sharedRequest int           // bytes of a request with several batches
	byTopicID     bool          // produce requests may name topics by id
	extraTimeout  time.Duration // added to produceTimeout and responseTimeout
	reportsLosses bool          // the caller has set Lost
}

// clientSettings validates the options for a caller that connects but does not publish.
func (o Options) clientSettings() (*settings, error) {
	return o.settings(sink.Hooks{Acked: func([]uint64) {}, Poisoned: func(*poison.Poison) {}})
}

// settings validates the options and applies their defaults. The error lists everything that is invalid.
func (o Options) settings(hooks sink.Hooks) (*settings, error) {
	s := &settings{Options: o, Hooks: hooks}
	var errs []error
	invalid := func(format string, args ...any) { errs = append(errs, fmt.Errorf("kafka: "+format, args...)) }

	if len(o.Brokers) == 0 {
		invalid("no broker address")
	}
	for _, b := range o.Brokers {
		if _, port, err := net.SplitHostPort(b); err != nil || port == "" {
			invalid("broker address %q is not host:port", b)
		}
	}
	if s.Acked == nil || s.Poisoned == nil {
		invalid("Acked and Poisoned are required")
	}

	s.applyDefaults()
	var err error
	if s.version, err = sarama.ParseKafkaVersion(s.Version); err != nil {
		invalid("version: %w", err)
	} else if !s.version.IsAtLeast(sarama.V2_1_0_0) {
		invalid("version %s is below 2.1.0, the oldest supported protocol", s.Version)
	}
	// In a transaction, Produce from version 12 on implies transactions v2, which package txn does not use.
	s.byTopicID = o.Coordinator == nil && (o.Version == "" || s.version.IsAtLeast(sarama.V4_1_0_0))
	if slices.ContainsFunc(o.Brokers, isEventHubs) {
		s.extraTimeout = eventHubsTimeout - produceTimeout
	}

	var ok bool
	if s.codec, ok = codecs[s.Compression]; !ok {
		invalid("compression %q is not one of none, gzip, snappy, lz4, zstd", s.Compression)
	}
	if s.partitioner, ok = partitioners[s.Partitioner]; !ok {
		invalid("partitioner %q is not one of murmur2, crc32, fnv1a", s.Partitioner)
	}

	if s.Window < minWindow {
		invalid("window of %d bytes is below %d", s.Window, minWindow)
	}
	if s.MaxBatch < minMaxBatch || s.MaxBatch > maxMaxBatch {
		invalid("batch of %d bytes is not between %d and %d", s.MaxBatch, minMaxBatch, maxMaxBatch)
	}
	if s.MaxRequestSize < minMaxRequestSize {
		invalid("request limit of %d bytes is below %d", s.MaxRequestSize, minMaxRequestSize)
	}
	s.sharedRequest = min(s.MaxRequestSize, sharedRequestSize)
	// A full batch must fit into a request, whatever the name of its topic.
	s.MaxBatch = min(s.MaxBatch, s.MaxRequestSize-s.framing()-batchFraming-maxTopicName)

	if s.Idle < 0 || s.MaxThrottle < 0 {
		invalid("Idle and MaxThrottle must not be negative")
	}
	if c := s.CreateTopics; c.Enabled && (c.Partitions == 0 || c.Partitions < -1 || c.ReplicationFactor < -1) {
		invalid("create topics: %d partitions, replication factor %d: each is above 0, or -1 for the broker's default",
			c.Partitions, c.ReplicationFactor)
	}
	if err := s.SASL.Validate(); err != nil {
		errs = append(errs, err)
	}

	s.conn = conn.Options{
		ClientID: s.ClientID, Version: s.version, TLS: s.TLS, SASL: s.SASL, Dialer: s.Dialer, Cluster: s.Cluster,
		Bootstrap: s.Brokers, Relay: s.Relay,
	}
	return s, errors.Join(errs...)
}

// produceVersion returns the newest version of Produce that the configured protocol allows. Version 8 adds record
// errors (KIP-467), and version 10 the new leader (KIP-951).
func (s *settings) produceVersion() int16 {
	switch {
	case s.version.IsAtLeast(sarama.V3_7_0_0):
		return 10
	case s.version.IsAtLeast(sarama.V2_4_0_0):
		return 8
	default:
		return 7
	}
}

// isEventHubs reports whether an address is an Azure Event Hubs namespace, in any of Azure's clouds.
func isEventHubs(addr string) bool { return strings.Contains(strings.ToLower(addr), ".servicebus.") }

func (s *settings) applyDefaults() {
	if s.Coordinator != nil {
		s.Cluster = s.Coordinator.Cluster()
	}
	if s.Cluster == nil {
		s.Cluster = new(conn.Identity)
	}
	s.reportsLosses = s.Lost != nil
	if s.Lost == nil {
		s.Lost = func(loss.Loss) {}
	}
	s.ClientID = cmp.Or(s.ClientID, defaultClientID)
	s.Version = cmp.Or(s.Version, defaultVersion)
	s.Window = cmp.Or(s.Window, defaultWindow)
	s.MaxBatch = cmp.Or(s.MaxBatch, defaultMaxBatch)
	s.MaxRequestSize = cmp.Or(s.MaxRequestSize, defaultMaxRequestSize)
	s.Idle = cmp.Or(s.Idle, defaultIdle)
	s.MaxThrottle = cmp.Or(s.MaxThrottle, defaultMaxThrottle)
	s.TopicsLimit = cmp.Or(s.TopicsLimit, 1000)
	if s.Step == nil {
		s.Step = func(string) {}
	}
	if s.Allowed == nil {
		s.Allowed = func() bool { return true }
	}
	if s.Logger == nil {
		s.Logger = slog.New(slog.DiscardHandler)
	}
}

var codecs = map[string]sarama.CompressionCodec{
	"": sarama.CompressionNone, "none": sarama.CompressionNone, "gzip": sarama.CompressionGZIP,
	"snappy": sarama.CompressionSnappy, "lz4": sarama.CompressionLZ4, "zstd": sarama.CompressionZSTD,
}
