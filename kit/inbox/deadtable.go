package inbox

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"math"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/kit/internal/sqlutil"
	"outbox-relay/kit/internal/txn"
)

// storeDeadLetter stores m, under its subject if it has one.
func (c *Consumer) storeDeadLetter(ctx context.Context, m *Message, subject string, cause error) error {
	id := digest(m)
	if subject != "" {
		id = subjectDigest(subject)
	}
	return c.commit(ctx, func(ctx context.Context, tx *sql.Tx) error {
		return c.insertDeadLetter(ctx, tx, m, id, cause.Error(), "VALUES(last_error)")
	})
}

// insertDeadLetter stores m under a digest. If that is stored already, its last_error becomes the expression onRepeat.
func (c *Consumer) insertDeadLetter(
	ctx context.Context, tx *sql.Tx, m *Message, digest, reason, onRepeat string,
) error {
	headers, err := json.Marshal(m.Headers)
	if err != nil {
		return err
	}
	_, err = tx.ExecContext(ctx, `INSERT INTO inbox_dead_letters
		(consumer, digest, source, event_id, topic, record_partition, record_offset, record_timestamp,
		 record_key, record_value, record_headers, last_error, failed_at)
		VALUES (?, UNHEX(?), ?, ?, ?, ?, ?, ?, ?, ?, ?, `+sqlutil.Literal(sqlutil.Excerpt(reason))+`, UTC_TIMESTAMP(6))
		ON DUPLICATE KEY UPDATE last_error = `+onRepeat,
		[]byte(c.config.Name), digest, []byte(m.Source), []byte(m.ID), m.Topic, m.Partition, m.Offset,
		m.Timestamp.UnixMilli(), m.Key, m.Value, string(headers))
	return err
}

// readTable visits the dead letters that meet a condition, in order. It holds no connection during a visit.
func (c *Consumer) readTable(ctx context.Context, where string, visit func(id int64, letter DeadLetter) error) error {
	for id := int64(0); ; {
		var (
			r                   sarama.ConsumerMessage
			letter              DeadLetter
			timestamp, failedAt int64
			headers             []byte
		)
		err := txn.Query(ctx, c.config.DB, func(row *sql.Rows) error {
			return row.Scan(&id, &letter.ID, &letter.Error, &failedAt,
				&r.Topic, &r.Partition, &r.Offset, &timestamp, &r.Key, &r.Value, &headers)
		}, `SELECT id, LOWER(HEX(digest)), CAST(last_error AS BINARY), TIMESTAMPDIFF(MICROSECOND, '1970-01-01', failed_at),
			topic, record_partition, record_offset, record_timestamp, record_key, record_value, record_headers
			FROM inbox_dead_letters WHERE consumer = ? AND id > ? AND `+where+` ORDER BY id LIMIT 1`, c.config.Name, id)
		if err != nil || letter.ID == "" {
			return err
		}
		if err := json.Unmarshal(headers, &r.Headers); err != nil {
			return err
		}
		r.Timestamp = time.UnixMilli(timestamp)
		letter.Message, letter.FailedAt = c.message(&r), time.UnixMicro(failedAt)
		letter.Parked = letter.Error == parkedReason
		if err := visit(id, letter); err != nil {
			return err
		}
	}
}

func (c *Consumer) redriveTable(ctx context.Context, result *RedriveResult) error {
	db := c.config.DB
	var current int64
	err := txn.Query(ctx, db, func(row *sql.Rows) error { return row.Scan(&current) },
		"SELECT COALESCE(MAX(id), 0) FROM inbox_dead_letters")
	if err != nil {
		return err
	}
	last := current
	if c.config.parksKeys() {
		last = math.MaxInt64 // a busy key is free only once the events that are parked meanwhile are applied too
	}
	return c.readTable(ctx, fmt.Sprint("id <= ", last), func(id int64, letter DeadLetter) error {
		if id > current && !letter.Parked {
			return nil
		}
		if waits, err := c.waitsBehindAnother(ctx, id, letter.Message); waits || err != nil {
			result.Failed++
			return err
		}
		statement := "DELETE FROM inbox_dead_letters"
		if _, cause := c.attemptOnce(ctx, letter.Message); cause == nil {
			result.Resolved++
		} else {
			result.Failed++
			statement = "UPDATE inbox_dead_letters SET last_error = " + sqlutil.Literal(sqlutil.Excerpt(cause.Error()))
		}
		_, err := txn.Exec(ctx, db, statement+" WHERE id = ?", id)
		return err
	})
}
