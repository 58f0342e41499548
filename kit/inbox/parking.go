package inbox

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"hash/crc32"
	"math"

	"github.com/IBM/sarama"

	"outbox-relay/kit/internal/sagawire"
	"outbox-relay/kit/internal/txn"
)

// parkedReason is the last_error of a dead letter that has not been tried.
const parkedReason = "parked behind an earlier dead letter of this key"

// belongsToSaga reports whether m is a command or a reply. Those are never parked, and hold no key: a saga keeps its
// own order, and gets past a dead letter only by its later messages.
func belongsToSaga(m *Message) bool { return sagawire.IsMessage(m.Header("content-type"), m.Value) }

// deadKeys holds the CRC-32 of each key of one topic that may have a dead letter, so that other keys need no query.
// Only a partition's owner adds dead letters for its keys, so the set stays complete for as long as the claim lasts.
type deadKeys map[uint32]bool

func (k deadKeys) add(m *Message) { k[crc32.ChecksumIEEE(m.Key)] = true }

func (k deadKeys) mayHold(m *Message) bool { return len(m.Key) > 0 && k[crc32.ChecksumIEEE(m.Key)] }

func (c *Consumer) loadDeadKeys(ctx context.Context, topic string) (deadKeys, error) {
	keys := deadKeys{}
	return keys, txn.Query(ctx, c.config.DB, func(row *sql.Rows) error {
		var sum uint32
		err := row.Scan(&sum)
		keys[sum] = true
		return err
	}, `SELECT DISTINCT CRC32(record_key) FROM inbox_dead_letters
		WHERE consumer = ? AND topic = ? AND record_key IS NOT NULL`, c.config.Name, topic)
}

// park stores m behind the dead letters of its key. It returns false if there are none, or if m is a duplicate.
func (c *Consumer) park(ctx context.Context, m *Message) (parked bool, err error) {
	for again := true; again && err == nil; {
		err = txn.Runner{}.Run(ctx, c.config.DB, txn.Work{Do: func(tx *sql.Tx) error {
			parked, again = false, false
			if duplicate, err := c.isDuplicate(ctx, tx, m); duplicate || err != nil {
				return err
			}
			id, err := c.predecessor(ctx, tx, m, math.MaxInt64)
			if err == nil {
				// Redrive cannot delete the predecessor until m is stored, so it goes on to m.
				err = tx.QueryRowContext(ctx, "SELECT id FROM inbox_dead_letters WHERE id = ? FOR UPDATE", id).Scan(&id)
				again = errors.Is(err, sql.ErrNoRows)
			}
			if errors.Is(err, sql.ErrNoRows) {
				return nil
			}
			if err != nil {
				return err
			}
			parked = true
			return c.insertDeadLetter(ctx, tx, m, digest(m), parkedReason, "last_error")
		}})
	}
	return parked, err
}

func (c *Consumer) isDuplicate(ctx context.Context, tx *sql.Tx, m *Message) (known bool, err error) {
	err = tx.QueryRowContext(ctx, "SELECT COUNT(*) FROM inbox_events WHERE "+c.isEvent(m)).Scan(&known)
	if err != nil || !known {
		return false, err
	}
	earlier, err := c.findDiscard(ctx, tx, m)
	return !earlier.corrected(), err
}

// waitsBehindAnother reports whether the dead letter with this id must wait for an earlier one.
func (c *Consumer) waitsBehindAnother(ctx context.Context, id int64, m *Message) (waits bool, err error) {
	if !c.config.parksKeys() || len(m.Key) == 0 || belongsToSaga(m) {
		return false, nil
	}
	err = txn.Read(ctx, c.config.DB, func(tx *sql.Tx) error {
		_, err := c.predecessor(ctx, tx, m, id)
		if waits = err == nil; errors.Is(err, sql.ErrNoRows) {
			return nil
		}
		return err
	})
	return waits, err
}

// predecessor returns the id of the last dead letter before id that holds m's key, or sql.ErrNoRows.
//
// The query repeats the expression of the generated column record_key_crc instead of naming that column. The server
// then uses the index by_key if the table has it, and the same query works on a table that has neither.
func (c *Consumer) predecessor(ctx context.Context, tx *sql.Tx, m *Message, id int64) (int64, error) {
	for {
		earlier := Message{ConsumerMessage: new(sarama.ConsumerMessage)}
		var headers []byte
		err := tx.QueryRowContext(ctx, `SELECT id, record_value, record_headers FROM inbox_dead_letters
			WHERE consumer = ? AND CRC32(record_key) = ? AND topic = ? AND record_key = ? AND id < ?
			ORDER BY id DESC LIMIT 1`,
			c.config.Name, crc32.ChecksumIEEE(m.Key), m.Topic, m.Key, id).Scan(&id, &earlier.Value, &headers)
		if err != nil {
			return 0, err
		}
		if err := json.Unmarshal(headers, &earlier.Headers); err != nil || !belongsToSaga(&earlier) {
			return id, err
		}
	}
}
