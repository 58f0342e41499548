package kafkastore

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/IBM/sarama"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/txn"
)

// Inspection is the result of [Inspect].
type Inspection struct {
	// Exists is false if the topic is known to be missing.
	Exists bool
	// Topic, a *checkpoint.Error, is why the topic cannot hold the checkpoint or cannot be created.
	Topic error
	// ID, a *checkpoint.Error, is why the transactional.id cannot be used.
	ID error
	// Policy is why the topic's cleanup.policy cannot be read. The store works, but the checkpoint might expire.
	Policy error
	// DropsMarkers is set if Options.RowTopics is, and the coordinator is Kafka 4.3.0 or later, which can drop commit
	// markers. Unconfirmed is set if the relay cannot always detect that.
	DropsMarkers, Unconfirmed bool
}

// Inspect checks whether a store could work. It creates nothing and fences nobody. It blocks for the network.
func Inspect(ctx context.Context, o Options) (*Inspection, error) {
	const op = "inspecting checkpoint"
	if err := o.complete(); err != nil {
		return nil, err
	}
	c := newCluster(ctx, &o)
	defer c.disconnect()
	in := &Inspection{Exists: true}
	l, err := c.find(ctx)
	switch {
	case errors.Is(err, errMissing):
		in.Exists = false
		err = c.create(ctx, true)
	case err != nil:
	case l.operations != unknownOperations && l.operations&readAndWrite != readAndWrite:
		err = sarama.ErrTopicAuthorizationFailed
	default:
		if err = c.checkPolicy(ctx, l); !errors.Is(err, checkpoint.ErrUnfit) {
			in.Policy, err = err, nil
		}
	}
	if err != nil {
		in.Topic = failed(ctx, op, &o, err)
	}
	if err := c.retry(ctx, func() error { return c.findCoordinator(ctx) }); err != nil {
		in.ID = failed(ctx, op, &o, fmt.Errorf("finding the transaction coordinator: %w", err))
	} else if c.writeDenied(ctx) {
		in.ID = failed(ctx, op, &o, sarama.ErrTransactionalIDAuthorizationFailed)
	} else if o.RowTopics != nil {
		last, err := describe(ctx, &o)
		if err != nil {
			in.ID = failed(ctx, op, &o, err)
		}
		in.DropsMarkers, in.Unconfirmed = last.DropsMarkers, last.DropsMarkers && last.Silent
	}
	return in, ctx.Err()
}

func describe(ctx context.Context, o *Options) (txn.Last, error) {
	id, err := txn.New(txn.Options{Conn: o.Conn, Brokers: o.Brokers, ID: o.Name})
	if err != nil {
		return txn.Last{}, err
	}
	defer id.Close()
	ctx, cancel := context.WithTimeout(ctx, o.Timeout)
	defer cancel()
	return id.Describe(ctx)
}

func (c *cluster) findCoordinator(ctx context.Context) error {
	req := &sarama.FindCoordinatorRequest{
		Version: 1, CoordinatorKey: c.o.Name, CoordinatorType: sarama.CoordinatorTransaction,
	}
	var resp *sarama.FindCoordinatorResponse
	err := c.atAny(ctx, func(b *sarama.Broker) (err error) { resp, err = b.FindCoordinator(req); return err })
	if err == nil && resp.Err != sarama.ErrNoError {
		return resp.Err
	}
	return err
}

// writeDenied reports whether the user is known to lack Write on the transactional.id. It asks to abort the transaction
// of a producer that does not exist. A broker checks the ACL, and then rejects the request.
func (c *cluster) writeDenied(ctx context.Context) (denied bool) {
	req := &sarama.EndTxnRequest{Version: 1, TransactionalID: c.o.Name, ProducerID: math.MaxInt64}
	_ = c.atAny(ctx, func(b *sarama.Broker) error { // without a response it is unknown
		resp, err := b.EndTxn(req)
		denied = err == nil && resp.Err == sarama.ErrTransactionalIDAuthorizationFailed
		return err
	})
	return denied
}
