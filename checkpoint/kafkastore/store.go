package kafkastore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/txn"
)

// Options configure a [Store]. Name, Topic and Brokers are required.
type Options struct {
	// Name is the relay's name, used as the record key and the transactional.id.
	Name string
	// Topic has one partition and is compacted. Relays may share it.
	Topic string
	// Brokers are the bootstrap addresses, and Conn has the connection settings.
	Brokers []string
	Conn    conn.Options
	// TransactionTimeout is how long the brokers keep a dead instance's transaction open if no other instance takes over.
	// 0 means a minute.
	TransactionTimeout time.Duration
	// Timeout bounds how long a call waits for a leader or a coordinator. 0 means 10 s. For fencing and saving
	// it grows, up to four times, after it has expired.
	Timeout time.Duration
	// Logger receives events such as the topic's creation and the time taken to read it. nil discards them.
	Logger *slog.Logger
	// Compression is none, gzip, snappy, lz4 or zstd. Empty means lz4.
	Compression string
	// RowTopics reports whether the transactions of [Store.Coordinator] can have records in a topic. Set it under
	// exactly-once: Load then writes the commit markers that Kafka 4.3 has dropped there. It must not block.
	RowTopics func(topic string) bool

	codec sarama.CompressionCodec
}

// complete validates the options and sets defaults.
func (o *Options) complete() error {
	if o.Name == "" || o.Topic == "" || len(o.Brokers) == 0 {
		const detail = "name, topic and brokers are needed"
		return &checkpoint.Error{Op: "opening checkpoint", Err: checkpoint.ErrInvalid, Detail: detail}
	}
	if err := o.codec.UnmarshalText([]byte(cmp.Or(o.Compression, "lz4"))); err != nil {
		return &checkpoint.Error{Op: "opening checkpoint", Err: checkpoint.ErrInvalid, Detail: err.Error()}
	}
	o.Conn.Version = cmp.Or(o.Conn.Version, sarama.V3_7_0_0)
	if o.Conn.Cluster == nil {
		o.Conn.Cluster = new(conn.Identity)
	}
	o.TransactionTimeout = cmp.Or(o.TransactionTimeout, time.Minute)
	o.Timeout = cmp.Or(o.Timeout, 10*time.Second)
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return nil
}

func (o *Options) path() string {
	return "topic " + o.Topic + " of " + strings.Join(o.Brokers, ", ")
}

// Store is a checkpoint.Store in a topic.
type Store struct {
	o Options

	mu      sync.Mutex
	cluster *cluster
	id      *txn.Coordinator
	end     context.CancelFunc // ends the connections
	closed  bool
	// known is set once the partition was read to its end, or found empty, under an epoch that the store still holds.
	known bool
	token uint64 // of the stored checkpoint, 0 for none
	// unread is set while the topic is believed missing. It is then read before the first write.
	unread bool
	// firstStart is set while the caller relies on Load's report that there is no checkpoint.
	firstStart bool
	used       bool          // a checkpoint was loaded or saved
	elsewhere  string        // the cluster that the last Load found in place of the store's own
	timeout    time.Duration // Options.Timeout, or more on a slow link
	writer
}

var _ checkpoint.Store = (*Store)(nil)

// Open validates the options. It does not connect, so unreachable brokers do not prevent a start. Its error is a
// *checkpoint.Error.
func Open(o Options) (*Store, error) {
	if err := o.complete(); err != nil {
		return nil, err
	}
	life, end := context.WithCancel(context.Background())
	s := &Store{o: o, end: end, timeout: o.Timeout}
	s.cluster = newCluster(life, &s.o)
	o.Conn.Cluster.Hold()
	var err error
	s.id, err = txn.New(txn.Options{
		Conn: o.Conn, Brokers: o.Brokers, Addresses: s.cluster.members, ID: o.Name,
		Timeout: o.TransactionTimeout, Logger: o.Logger,
	})
	if err != nil {
		end()
		const op = "opening checkpoint"
		return nil, &checkpoint.Error{Op: op, Path: o.path(), Err: checkpoint.ErrInvalid, Detail: err.Error()}
	}
	return s, nil
}

// Coordinator returns the owner of the transactional.id, for a publisher that writes the checkpoint in its own
// transactions. After Load has fenced other instances, and until the next Load, that publisher takes its own epoch and
// saves in place of this store.
func (s *Store) Coordinator() *txn.Coordinator { return s.id }

// Load fences other instances and returns the last checkpoint; see checkpoint.Store. Only the lease holder may call it.
// It returns checkpoint.ErrLost if the checkpoint may have been deleted from the topic, or if the bootstrap addresses
// lead to a different cluster than at this store's last load or save.
func (s *Store) Load(ctx context.Context) (*checkpoint.Checkpoint, error) {
	const op = "loading checkpoint"
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.usable(ctx, op); err != nil {
		return nil, err
	}
	s.cluster.disconnect() // to reach the cluster that a new publisher would reach
	s.elsewhere = ""
	if other := s.cluster.replaced(ctx); other != nil {
		s.elsewhere, s.known = other.Got, false
		if s.used {
			return nil, failed(ctx, op, &s.o, otherCluster(other.Want, other.Got))
		}
		s.move()
	}
	c, err := s.load(ctx, op)
	if s.known {
		s.firstStart = c == nil
	}
	s.used = s.used || err == nil
	return c, err
}

// move continues in the cluster that the last Load found, if it found another.
func (s *Store) move() {
	if s.elsewhere == "" {
		return
	}
	s.o.Logger.Warn("the checkpoint is now saved in another Kafka cluster", "to", s.elsewhere)
	s.o.Conn.Cluster.Move(s.elsewhere)
	s.cluster.disconnect()
	s.cluster.brokers.Store(nil)
	s.elsewhere = ""
}

// load fences and reads. It sets known if a save may follow.
func (s *Store) load(ctx context.Context, op string) (*checkpoint.Checkpoint, error) {
	s.known = false
	s.token = 0
	s.leader = leader{}
	// Nobody is fenced in the wrong cluster, or by an instance that cannot use the topic.
	err := s.cluster.retry(ctx, func() error {
		l, err := s.cluster.lookUp(ctx)
		if err != nil {
			return err
		}
		return s.cluster.requireCompaction(ctx, l)
	})
	if err != nil && !errors.Is(err, errMissing) {
		return nil, failed(ctx, op, &s.o, err)
	}
	checked := err == nil
	var last txn.Last
	if checked {
		if last, err = s.lastTransaction(ctx); err != nil {
			return nil, failed(ctx, op, &s.o, err)
		}
	}
	if err := s.fence(ctx); err != nil {
		return nil, failed(ctx, op, &s.o, err)
	}
	l, err := s.cluster.find(ctx) // again: until the fence, another instance could have created the topic
	s.unread = errors.Is(err, errMissing)
	if err != nil {
		s.known = s.unread
		return nil, failed(ctx, op, &s.o, err)
	}
	c, err := s.lastAfterFence(ctx, &l, last)
	s.known = err == nil || isEmpty(err)
	if checked {
		s.leader = l
	}
	if err != nil {
		return nil, failed(ctx, op, &s.o, err)
	}
	s.token = c.FencingToken
	return c, nil
}

// isEmpty reports whether a read found no checkpoint that a save could overwrite.
func isEmpty(err error) bool {
	return errors.Is(err, checkpoint.ErrNotFound) || errors.Is(err, checkpoint.ErrLost)
}

// readNewTopic creates the missing topic and reads it, in case it existed after all.
func (s *Store) readNewTopic(ctx context.Context) (err error) {
	if s.leader, err = s.cluster.ensure(ctx); err != nil {
		return err
	}
	switch c, err := s.cluster.last(ctx, &s.leader); {
	case err == nil:
		s.token = c.FencingToken
		if s.firstStart {
			return errAppeared
		}
	case !errors.Is(err, checkpoint.ErrNotFound):
		return err
	}
	s.unread = false
	return nil
}

// Save replaces the checkpoint; see checkpoint.Store. Its durability depends on the topic's replication settings.
//
// It returns checkpoint.ErrFenced once another instance has loaded and, on brokers without transactions v2, also after
// a transaction timeout. The lease holder distinguishes the two by loading again and comparing fencing tokens.
func (s *Store) Save(ctx context.Context, c *checkpoint.Checkpoint) error {
	const op = "saving checkpoint"
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.usable(ctx, op); err != nil {
		return err
	}
	if c.Name != s.o.Name {
		detail := fmt.Sprintf("it belongs to relay %q, but the store belongs to %q", c.Name, s.o.Name)
		return &checkpoint.Error{Op: op, Path: s.o.path(), Err: checkpoint.ErrInvalid, Detail: detail}
	}
	value, err := checkpoint.Marshal(c)
	if err != nil {
		return failed(ctx, op, &s.o, err)
	}
	s.move()
	err = s.save(ctx, op, c.FencingToken, value)
	if errors.Is(err, txn.ErrForgotten) {
		s.known = false // the ID expired, and only the topic shows whether another instance has used it since
		err = s.save(ctx, op, c.FencingToken, value)
	}
	if err != nil {
		return failed(ctx, op, &s.o, err)
	}
	s.token = c.FencingToken
	s.used = true
	s.firstStart = false
	return nil
}

func (s *Store) save(ctx context.Context, op string, token uint64, value []byte) error {
	if !s.known {
		if _, err := s.load(ctx, op); !s.known {
			return err
		}
	}
	if s.unread {
		if err := s.readNewTopic(ctx); err != nil {
			return err
		}
	}
	if token < s.token {
		detail := fmt.Sprintf("the stored fencing token is %d, but this instance's token is %d", s.token, token)
		return &checkpoint.Error{Err: checkpoint.ErrFenced, Detail: detail}
	}
	return s.write(ctx, value)
}

// Remove makes the next Load find no checkpoint, whatever is there now. A missing one is no error. Tokens restart.
func (s *Store) Remove(ctx context.Context) error {
	const op = "removing checkpoint"
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.usable(ctx, op); err != nil {
		return err
	}
	if _, err := s.cluster.find(ctx); errors.Is(err, errMissing) {
		return nil
	}
	s.known = false
	if err := s.fence(ctx); err != nil {
		return failed(ctx, op, &s.o, err)
	}
	if err := s.write(ctx, nil); err != nil {
		return failed(ctx, op, &s.o, err)
	}
	s.known, s.token = true, 0
	return nil
}

// Close closes the connections. This instance keeps the transactional.id until another takes it. Close may be called
// twice.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil
	}
	s.closed = true
	s.cluster.disconnect()
	s.id.Close()
	s.end()
	return nil
}

// usable returns an error if the store is closed or ctx has ended.
func (s *Store) usable(ctx context.Context, op string) error {
	if s.closed {
		return &checkpoint.Error{Op: op, Path: s.o.path(), Err: checkpoint.ErrClosed}
	}
	return ctx.Err()
}
