package txn

import (
	"context"

	"github.com/IBM/sarama"
)

const describeTransactionsKey = 65

// TakeOver fences the ID's earlier owner, which can then neither write nor commit. Before TakeOver returns, an open
// transaction is aborted and one whose commit was decided is completed.
//
// committed is set if the ID's last transaction is known to have committed. Brokers before 3.0 cannot tell, and no
// broker can once another instance has taken a new epoch.
func (c *Coordinator) TakeOver(ctx context.Context) (p Producer, committed bool, err error) {
	if err := c.startOver(ctx); err != nil {
		return noProducer, false, err
	}
	p, err = c.init(ctx, "fencing", noProducer, c.describe)
	if err != nil {
		return p, false, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	// Aborting a transaction that began after describe would have taken one more epoch.
	if c.afterCommit != p {
		c.afterCommit = noProducer
	}
	return p, c.afterCommit == p, nil
}

// describe sets afterCommit. It must directly precede InitProducerId, which erases the outcome.
func (c *Coordinator) describe(b *sarama.Broker) (sarama.KError, error) {
	s, code, err := c.state(b)
	if err != nil || code != sarama.ErrNoError {
		return code, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	unused := s.TransactionState == sarama.TransactionStateEmpty &&
		c.afterCommit == Producer{s.ProducerID, s.ProducerEpoch}
	c.afterCommit = noProducer
	if unused || isCommit(s) {
		c.afterCommit = Producer{s.ProducerID, s.ProducerEpoch + 1}
	}
	return sarama.ErrNoError, nil
}

func isCommit(s sarama.TransactionState) bool {
	return s.TransactionState == sarama.TransactionStatePrepareCommit ||
		s.TransactionState == sarama.TransactionStateCompleteCommit
}

// state returns the id's state, which is zero if the broker does not know the id or cannot tell. The code is transient.
func (c *Coordinator) state(b *sarama.Broker) (s sarama.TransactionState, code sarama.KError, err error) {
	if !c.describes {
		return s, sarama.ErrNoError, nil
	}
	resp, err := b.DescribeTransactions(&sarama.DescribeTransactionsRequest{TransactionalIDs: []string{c.o.ID}})
	if err != nil {
		return s, sarama.ErrNoError, err
	}
	for _, found := range resp.TransactionStates {
		switch found.ErrorCode {
		case sarama.ErrOffsetsLoadInProgress, sarama.ErrConsumerCoordinatorNotAvailable,
			sarama.ErrNotCoordinatorForConsumer:
			return s, found.ErrorCode, nil
		case sarama.ErrNoError:
			s = found
		}
	}
	return s, sarama.ErrNoError, nil
}

// Last describes the last transaction of an id. If neither Committed nor Erased is set, it is open or aborted, or there
// was none.
type Last struct {
	Committed bool
	// Erased is set if the outcome is unknown, because a new epoch was taken or the broker is Silent.
	Erased bool
	// Own is set if the id still has this Coordinator's producer.
	Own bool
	// DropsMarkers is set if the broker is Kafka 4.3.0 or later.
	DropsMarkers bool
	// Silent is set if the broker lacks DescribeTransactions.
	Silent bool
}

// Describe looks at the id's last transaction. It fences nobody.
func (c *Coordinator) Describe(ctx context.Context) (last Last, err error) {
	if err := c.startOver(ctx); err != nil {
		return last, err
	}
	err = c.do(ctx, "describing the last transaction", func(b *sarama.Broker) (sarama.KError, error) {
		s, code, err := c.state(b)
		last = Last{
			Committed: isCommit(s), Erased: !c.describes || s.TransactionState == sarama.TransactionStateEmpty,
			Own:          s.TransactionState != "" && c.Producer() == Producer{s.ProducerID, s.ProducerEpoch},
			DropsMarkers: c.dropsMarkers.Load(), Silent: !c.describes,
		}
		return code, err
	})
	return last, err
}
