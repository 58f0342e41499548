package kafkastore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/txn"
)

// writer is the state between two saves.
type writer struct {
	leader   leader // zero if it must be looked up
	producer txn.Producer
	sequence int32
	// inDoubt is set while a transaction may be open or has an unknown outcome. The next one then starts with an abort,
	// whose new epoch also keeps a late batch out.
	inDoubt bool
	// lastCommitted is true if the last transaction before the fence is known to have committed.
	lastCommitted bool
	// confirmed is true once a load has repaired the last commit, until another producer uses the id.
	confirmed bool
}

// fence takes over the transactional.id.
func (s *Store) fence(ctx context.Context) error {
	return s.withCoordinator(ctx, func(ctx context.Context) error {
		p, committed, err := s.id.TakeOver(ctx)
		s.lastCommitted = committed
		if err == nil {
			s.begin(p)
		}
		return err
	})
}

// withCoordinator is withTimeout for the first request to the transaction coordinator. Such a request is retried until
// the deadline, and then reports only the deadline. So the brokers are asked once more, to learn what was wrong.
func (s *Store) withCoordinator(ctx context.Context, step func(context.Context) error) error {
	err := s.withTimeout(ctx, step)
	if !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	if cause := s.cluster.findCoordinator(ctx); errors.Is(cause, sarama.ErrConsumerCoordinatorNotAvailable) {
		return fmt.Errorf("finding the transaction coordinator: %w", cause)
	}
	return err
}

// withTimeout bounds a step of several round trips. The bound doubles when it expires, so a slow link gets through.
func (s *Store) withTimeout(ctx context.Context, step func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	began := time.Now()
	err := step(limited)
	switch {
	case err == nil && time.Since(began) < s.o.Timeout/10:
		s.timeout = s.o.Timeout
	case limited.Err() != nil && ctx.Err() == nil:
		s.timeout = min(2*s.timeout, 4*s.o.Timeout)
	}
	return err
}

// begin switches to a new epoch, in which sequences start at 0.
func (s *Store) begin(p txn.Producer) {
	s.producer = p
	s.sequence = 0
	s.inDoubt = false
}

// write commits one record; a nil value is a tombstone. A second attempt covers a connection that was closed while
// idle and a leader or coordinator that moved.
func (s *Store) write(ctx context.Context, value []byte) error {
	return s.withTimeout(ctx, func(ctx context.Context) error {
		err := s.transaction(ctx, value)
		if err == nil || ctx.Err() != nil || !transient(err) && !errors.Is(err, txn.ErrAborted) {
			return err
		}
		return s.transaction(ctx, value)
	})
}

func (s *Store) transaction(ctx context.Context, value []byte) error {
	if s.inDoubt {
		p, err := s.id.Abort(ctx)
		if err != nil {
			return err
		}
		s.begin(p)
	}
	if s.leader.addr == "" {
		p, err := s.cluster.ensure(ctx)
		if err != nil {
			return err
		}
		s.leader = p
	}
	s.inDoubt = true
	if err := s.id.Add(ctx, map[string][]int32{s.o.Topic: {0}}); err != nil {
		s.leader = leader{} // the topic may be gone, and is then created again
		return fmt.Errorf("beginning a transaction: %w", err)
	}
	if err := s.produce(ctx, value); err != nil {
		s.leader = leader{}
		return err
	}
	if err := s.id.Commit(ctx); err != nil {
		return err
	}
	s.inDoubt = false
	s.sequence++ // one per save: 2^31 of them take decades
	if p := s.id.Producer(); p != s.producer {
		s.begin(p)
	}
	return nil
}

// replicaTimeout is how long the leader may wait for its followers.
const replicaTimeout = 5 * time.Second

// produce appends the record. A rejected epoch means that another instance has the id or the transaction timed out.
func (s *Store) produce(ctx context.Context, value []byte) error {
	now := time.Now()
	batch := &sarama.RecordBatch{
		Version: 2, Codec: s.o.codec, CompressionLevel: sarama.CompressionLevelDefault,
		FirstTimestamp: now, MaxTimestamp: now,
		ProducerID: s.producer.ID, ProducerEpoch: s.producer.Epoch, FirstSequence: s.sequence, IsTransactional: true,
		Records: []*sarama.Record{{Key: Key(s.o.Name), Value: value}},
	}
	req := &sarama.ProduceRequest{Version: 8, TransactionalID: &s.o.Name, RequiredAcks: sarama.WaitForAll}
	req.Timeout = int32(replicaTimeout.Milliseconds())
	req.AddBatch(s.o.Topic, 0, batch)
	var resp *sarama.ProduceResponse
	err := s.cluster.at(ctx, s.leader.addr, func(b *sarama.Broker) (err error) {
		if resp, err = b.Produce(req); err != nil {
			return err
		}
		if block := resp.GetBlock(s.o.Topic, 0); block != nil && block.Err == sarama.ErrNotLeaderForPartition {
			return block.Err // an error closes the connection, which may lead to the wrong broker
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("sending the record (compression %s): %w", s.o.codec, err)
	}
	b := resp.GetBlock(s.o.Topic, 0)
	switch {
	case b == nil:
		return sarama.ErrIncompleteResponse
	case b.Err == sarama.ErrInvalidProducerEpoch, b.Err == sarama.ErrProducerFenced, b.Err == sarama.ErrInvalidTxnState:
		p, err := s.id.Abort(ctx)
		if err != nil {
			return err
		}
		s.begin(p)
		return fmt.Errorf("sending the record: %w (%w)", txn.ErrAborted, b.Err)
	case b.Err != sarama.ErrNoError:
		return fmt.Errorf("sending the record (compression %s): %w", s.o.codec, b.Err)
	}
	return nil
}
