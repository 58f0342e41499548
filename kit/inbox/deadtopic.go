package inbox

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/support/stable"
	"outbox-relay/kit/internal/delay"
	"outbox-relay/kit/internal/txn"
)

const (
	lockPoll = 100 * time.Millisecond
	// minCounted is how many dead letters of a topic must be counted before the count may stop at a deadline.
	minCounted = 1000
)

var errCountLimit = errors.New("the time for counting dead letters is over")

// redriveGroup is the group whose offsets say how much of the dead-letter topic has been redriven.
func (c *Consumer) redriveGroup() string { return c.config.Name + ".redrive" }

// readTopic visits the pending dead letters of the topic, if there is one.
func (c *Consumer) readTopic(ctx context.Context, visit func(DeadLetter) error) error {
	if c.config.DeadLetterTopic == "" {
		return nil
	}
	client, spans, err := c.openBacklog(c.redriveGroup(), c.config.DeadLetterTopic)
	if err != nil {
		return err
	}
	defer client.Close()
	for _, s := range spans {
		if err := c.readLetters(ctx, client, s, visit); err != nil {
			return err
		}
	}
	return nil
}

// countTopic counts the pending dead letters of the topic, and returns the age of the oldest. It stops counting a flood
// after half of the time until the deadline of ctx, because a large count is more useful to an alert than a timeout.
func (c *Consumer) countTopic(ctx context.Context, client sarama.Client) (count int64, oldest time.Duration, _ error) {
	deadline, hasDeadline := ctx.Deadline()
	stopAt := time.Now().Add(time.Until(deadline) / 2)
	visit := func(letter DeadLetter) error {
		if hasDeadline && count >= minCounted && time.Now().After(stopAt) {
			return errCountLimit
		}
		count, oldest = count+1, max(oldest, time.Since(letter.FailedAt))
		return nil
	}

	spans, err := backlogs(client, c.redriveGroup(), c.config.DeadLetterTopic)
	for i := 0; err == nil && i < len(spans); i++ {
		err = c.readLetters(ctx, client, spans[i], visit)
	}
	if errors.Is(err, errCountLimit) {
		err = nil
	}
	return count, oldest, err
}

func (c *Consumer) readLetters(ctx context.Context, client sarama.Client, s *span, visit func(DeadLetter) error) error {
	return s.read(ctx, client, func(record *sarama.ConsumerMessage) error {
		original, f := c.unwrap(record)
		if f.Consumer != c.config.Name {
			return nil
		}
		m := c.message(original)
		return visit(DeadLetter{ID: digest(m), Message: m, Error: f.Error, FailedAt: time.UnixMilli(f.FailedAt)})
	})
}

// sweepTopic moves the redrive group's offsets past the pending dead letters. Those for which resolve returns an error
// are appended to the topic again, with that error.
func (c *Consumer) sweepTopic(ctx context.Context, resolve func(context.Context, DeadLetter) error) error {
	ctx, unlock, err := c.lockTopic(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	client, spans, err := c.openBacklog(c.redriveGroup(), c.config.DeadLetterTopic)
	if err != nil {
		return err
	}
	defer client.Close()
	producer, err := sarama.NewSyncProducer(c.config.Brokers, c.config.Kafka)
	if err != nil {
		return err
	}
	defer producer.Close()
	for _, s := range spans {
		c.reportGap(s)
		if s.next == s.end && !s.hasGap() {
			continue
		}
		err := c.readLetters(ctx, client, s, func(letter DeadLetter) error {
			cause := resolve(ctx, letter)
			if cause == nil {
				return nil
			}
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			_, err := c.forward(ctx, producer, c.config.DeadLetterTopic, letter.Message, "", letter.FailedAt, cause)
			return err
		})
		// Also after an error: otherwise the records that were appended again would be pending twice.
		if err := errors.Join(err, s.commit(client, c.redriveGroup())); err != nil {
			return err
		}
	}
	return nil
}

// lockTopic waits until no other sweep runs, since two would each append the same dead letters. The returned context
// ends if the lock is lost.
func (c *Consumer) lockTopic(ctx context.Context) (locked context.Context, unlock func(), err error) {
	endTurn, err := c.awaitTurn(ctx)
	if err != nil {
		return nil, nil, err
	}
	if c.config.DB.Stats().MaxOpenConnections == 1 { // the handler needs the only connection
		return ctx, endTurn, nil
	}
	conn, err := c.namedLock(ctx)
	if err != nil {
		endTurn()
		return nil, nil, err
	}
	locked, cancel := context.WithCancelCause(ctx)
	var keepAlive sync.WaitGroup
	keepAlive.Go(func() {
		for delay.Sleep(locked, time.Second) == nil { // MySQL closes a connection that is idle for wait_timeout
			if err := conn.PingContext(locked); err != nil {
				cancel(fmt.Errorf("inbox: lost the lock on the dead-letter topic: %w", err))
			}
		}
	})
	return locked, func() {
		cancel(nil)
		keepAlive.Wait()
		txn.Discard(conn) // ends the lock
		endTurn()
	}, nil
}

// sweeps holds the *Consumer or *sql.DB of each sweep that runs in this process.
var sweeps sync.Map

// awaitTurn waits for the consumer's other sweeps. In a limited pool it waits for those of all consumers, since their
// locks could take every connection and leave none for the handlers.
func (c *Consumer) awaitTurn(ctx context.Context) (end func(), err error) {
	var key any = c
	if c.config.DB.Stats().MaxOpenConnections > 0 {
		key = c.config.DB
	}
	for {
		if _, taken := sweeps.LoadOrStore(key, nil); !taken {
			return func() { sweeps.Delete(key) }, nil
		}
		if err := delay.Sleep(ctx, lockPoll); err != nil {
			return nil, err
		}
	}
}

func (c *Consumer) lockName() string {
	digest := sha256.Sum256([]byte(stable.Quote(c.config.Name) + stable.Quote(c.config.DeadLetterTopic)))
	return fmt.Sprintf("inbox:%x", digest[:20])
}

// namedLock returns a connection that holds the lock of this consumer's dead-letter topic.
func (c *Consumer) namedLock(ctx context.Context) (*sql.Conn, error) {
	conn, err := c.config.DB.Conn(ctx)
	if err != nil {
		return nil, err
	}
	for held := false; !held; {
		err := conn.QueryRowContext(ctx, "SELECT GET_LOCK('"+c.lockName()+"', 0)").Scan(&held)
		if err == nil && !held {
			err = delay.Sleep(ctx, lockPoll)
		}
		if err != nil {
			txn.Discard(conn)
			return nil, fmt.Errorf("inbox: locking the dead-letter topic: %w", err)
		}
	}
	return conn, nil
}
