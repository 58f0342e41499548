package inbox

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"outbox-relay/internal/support/stable"
	"outbox-relay/kit/internal/sagawire"
	"outbox-relay/kit/internal/sqlutil"
	"outbox-relay/kit/internal/txn"
)

// Discard deletes dead letters for good, by their DeadLetter.ID, and returns how many it found. The events that are
// parked behind them wait for the next Redrive. In a dead-letter topic it appends all the others again, so pass all ids
// in one call.
//
// Until Prune forgets it, a discarded event that is delivered again is a Duplicate. A correction, which has its id and
// another key, type or value, is applied. A record without an id cannot be recognized.
func (c *Consumer) Discard(ctx context.Context, ids ...string) (discarded int, err error) {
	for _, id := range ids {
		if digest, err := hex.DecodeString(id); err != nil || len(digest) != sha256.Size {
			return 0, fmt.Errorf("inbox: %.80q is not the ID of a dead letter; see ListDeadLetters", id)
		}
	}

	for _, id := range ids {
		err := c.readTable(ctx, "digest = X'"+id+"'", func(row int64, letter DeadLetter) error {
			if err := c.recordDiscard(ctx, letter.Message); err != nil {
				return err
			}
			n, err := txn.Exec(ctx, c.config.DB, "DELETE FROM inbox_dead_letters WHERE id = ?", row)
			discarded += int(n)
			return err
		})
		if err != nil {
			return discarded, err
		}
	}
	if c.config.DeadLetterTopic == "" || len(ids) == 0 {
		return discarded, nil
	}

	var recordErr error
	err = c.sweepTopic(ctx, func(ctx context.Context, letter DeadLetter) error {
		if recordErr == nil && slices.Contains(ids, letter.ID) {
			if recordErr = c.recordDiscard(ctx, letter.Message); recordErr == nil {
				discarded++
				return nil
			}
		}
		return errors.New(letter.Error)
	})
	return discarded, errors.Join(recordErr, err)
}

// discard says whether an id in inbox_events stands for a discarded event.
//
// Such an event has its usual row, so only duplicates need to look further. Each discarded content adds a mark: a row
// with an empty source, whose event_id is the hash of the id followed by that of the content. A mark counts only while
// it has the time of the id's row. Applying a correction replaces that row, and so voids the marks.
type discard struct {
	at   string // the time of the rows, or empty if the event was applied
	same bool   // this very content was discarded
}

func (d discard) corrected() bool { return d.at != "" && !d.same }

// discardMark returns the event_id of m's mark, and a condition for the marks of all contents with m's id. It leaves
// out the headers and a CloudEvent's envelope, which can differ in a replay.
func (c *Consumer) discardMark(m *Message) (mark, allMarks string) {
	eventType, payload := sagawire.Open(m.Header("content-type"), m.Type, m.Value)
	prefix := fmt.Sprintf("discarded %x ", sha256.Sum256([]byte(stable.Quote(m.Source)+stable.Quote(m.ID))))
	content := sha256.Sum256(append([]byte(stable.Quote(m.Key)+stable.Quote(eventType)), payload...))
	return fmt.Sprintf("%s%x", prefix, content),
		fmt.Sprintf("consumer = X'%x' AND source = '' AND event_id LIKE '%s%%'", c.config.Name, prefix)
}

// findDiscard takes no locks. That of the id's row guards its marks.
func (c *Consumer) findDiscard(ctx context.Context, tx *sql.Tx, m *Message) (d discard, err error) {
	mark, allMarks := c.discardMark(m)
	err = tx.QueryRowContext(ctx, `SELECT CAST(processed_at AS CHAR), event_id = '`+mark+`' AS same
		FROM inbox_events FORCE INDEX (PRIMARY) WHERE `+allMarks+`
		AND processed_at = (SELECT processed_at FROM inbox_events WHERE `+c.isEvent(m)+`)
		ORDER BY same DESC LIMIT 1`).Scan(&d.at, &d.same)
	if errors.Is(err, sql.ErrNoRows) || sqlutil.IsUnavailable(err) { // an account may have only INSERT
		return discard{}, nil
	}
	return d, err
}

// revokeDiscard frees the id for a correction, unless another delivery or Discard has come first.
func (c *Consumer) revokeDiscard(ctx context.Context, tx *sql.Tx, m *Message, d discard) error {
	if !d.corrected() {
		return nil
	}
	_, err := tx.ExecContext(ctx, "DELETE FROM inbox_events WHERE "+c.isEvent(m)+" AND processed_at = ?", d.at)
	return err
}

// recordDiscard marks m as discarded, unless an event with its id has been applied.
func (c *Consumer) recordDiscard(ctx context.Context, m *Message) error {
	if m.ID == "" {
		return nil
	}
	mark, allMarks := c.discardMark(m)
	const row = " INTO inbox_events (consumer, source, event_id, processed_at) VALUES (?, ?, ?, @inbox_discarded)"

	return c.commit(ctx, func(ctx context.Context, tx *sql.Tx) error {
		if _, err := tx.ExecContext(ctx, "SET @inbox_discarded = UTC_TIMESTAMP(6)"); err != nil {
			return err
		}

		_, err := tx.ExecContext(ctx, "INSERT"+row, []byte(c.config.Name), []byte(m.Source), []byte(m.ID))
		if sqlutil.Code(err) == sqlutil.DuplicateKey {
			if earlier, err := c.findDiscard(ctx, tx, m); !earlier.corrected() || err != nil {
				return err
			}
			_, err = tx.ExecContext(ctx, "UPDATE inbox_events FORCE INDEX (PRIMARY) SET processed_at = @inbox_discarded "+
				"WHERE ("+c.isEvent(m)+") OR ("+allMarks+")")
		}
		if err != nil {
			return err
		}

		_, err = tx.ExecContext(ctx, "REPLACE"+row, []byte(c.config.Name), "", mark)
		return err
	})
}
