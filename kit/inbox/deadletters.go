package inbox

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/hex"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/support/stable"
	"outbox-relay/kit/internal/txn"
)

// DeadLetter is a message that waits for Redrive or Discard.
type DeadLetter struct {
	// ID names it for Discard, and stays the same after a failed redrive.
	ID       string
	Message  *Message
	Error    string
	FailedAt time.Time
	// Parked is true if it has not been tried, and waits behind another dead letter of its key.
	Parked bool
}

// RedriveResult counts the dead letters that Redrive found.
type RedriveResult struct {
	Resolved int // applied now or earlier, or stale, and no longer dead letters
	Failed   int // still dead letters, also those parked behind one that failed
}

// Redrive passes each of this consumer's current dead letters to the handler once more, with its original id. Nothing
// is written to the original topic, so other consumers are unaffected. It is safe to interrupt and to repeat. Calls
// take turns at a dead-letter topic, and hold one more connection of DB meanwhile.
func (c *Consumer) Redrive(ctx context.Context) (RedriveResult, error) {
	var result RedriveResult
	err := c.redriveTable(ctx, &result)
	if err != nil || c.config.DeadLetterTopic == "" {
		return result, err
	}
	err = c.sweepTopic(ctx, func(ctx context.Context, letter DeadLetter) (cause error) {
		if _, cause = c.attemptOnce(ctx, letter.Message); cause == nil {
			result.Resolved++
		} else if ctx.Err() == nil {
			result.Failed++
		}
		return cause
	})
	return result, err
}

// DeadLetters returns how many dead letters await Redrive, and the age of the oldest. It reads those of a
// dead-letter topic, and connects to Kafka as Lag does. If the topic has over 1,000 dead letters and reading them takes
// more than half of the time until the deadline of ctx, the count and the age are lower bounds.
func (c *Consumer) DeadLetters(ctx context.Context) (count int64, oldest time.Duration, err error) {
	err = txn.Query(ctx, c.config.DB, func(row *sql.Rows) error { return row.Scan(&count, &oldest) }, `
		SELECT COUNT(*), COALESCE(TIMESTAMPDIFF(MICROSECOND, MIN(failed_at), UTC_TIMESTAMP(6)), 0) * 1000
		FROM inbox_dead_letters WHERE consumer = ?`, c.config.Name)
	if err == nil && c.config.DeadLetterTopic != "" {
		err = c.withClient(func(client sarama.Client) error {
			inTopic, age, err := c.countTopic(ctx, client)
			if err == nil {
				count, oldest = count+inTopic, max(oldest, age)
			}
			return err
		})
	}
	if err != nil {
		return 0, 0, err
	}
	return count, oldest, nil
}

// ListDeadLetters yields the dead letters of the table in order, and then those of the topic. An error ends the list.
// It holds no MySQL connection while the loop's body runs.
func (c *Consumer) ListDeadLetters(ctx context.Context) iter.Seq2[DeadLetter, error] {
	return func(yield func(DeadLetter, error) bool) {
		stop := errors.New("the loop has ended")
		visit := func(letter DeadLetter) error {
			if !yield(letter, nil) {
				return stop
			}
			return nil
		}
		err := c.readTable(ctx, "TRUE", func(_ int64, letter DeadLetter) error { return visit(letter) })
		if err == nil {
			err = c.readTopic(ctx, visit)
		}
		if err != nil && !errors.Is(err, stop) {
			yield(DeadLetter{}, err)
		}
	}
}

// digest is the same for every delivery of an event. It is hexadecimal.
func digest(m *Message) string {
	hash := sha256.New()
	fmt.Fprintf(hash, "%s %x %x", stable.QuoteAll(m.Source, m.ID), m.Key, m.Value)
	if m.ID == "" {
		fmt.Fprintf(hash, " %s %d %d %d", m.Topic, m.Partition, m.Offset, m.Timestamp.UnixMilli())
	}
	return hex.EncodeToString(hash.Sum(nil))
}
