package shop

import (
	"context"
	"crypto/rand"
	"database/sql"
	"encoding/json"
	"log/slog"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/kit/outbox"
)

// WorkerBatch is how many rows the worker claims at once.
const WorkerBatch = 10

// outboxRow is an event that the worker has claimed.
type outboxRow struct {
	id                      int64
	to                      Role
	key, eventType, eventID string
	payload, headers        []byte
}

// runWorker is a hand-written poller, like the one that a team has before it adopts the relay. The two can share a
// table, because both skip locked rows and respect each other's leases.
func (s *service) runWorker(ctx context.Context) error {
	config := sarama.NewConfig()
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Producer.Partitioner = sarama.NewMurmur2Partitioner // the relay's, so that a key has one partition
	producer, err := sarama.NewSyncProducer(s.Brokers, config)
	if err != nil {
		return err
	}
	defer producer.Close()
	for {
		if err := s.publishBatch(ctx, producer); err != nil {
			slog.Warn("cannot publish; claimed rows wait until their leases end", "error", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func (s *service) publishBatch(ctx context.Context, producer sarama.SyncProducer) error {
	token := "worker-" + rand.Text()
	var batch []outboxRow
	err := s.runner.Run(ctx, s.db, func(tx *sql.Tx) (err error) {
		batch, err = claim(ctx, tx, token)
		return err
	})
	if err != nil {
		return err
	}
	for _, row := range batch {
		s.crashAt(AfterLease)
		if err := row.send(producer); err != nil {
			return err
		}
		_, err := s.db.ExecContext(ctx, `UPDATE outbox_events
			SET status = 'PUBLISHED', published_at = NOW(6), locked_by = NULL, locked_until = NULL
			WHERE id = ? AND locked_by = ?`, row.id, token)
		if err != nil {
			return err
		}
	}
	return nil
}

// claim leases the next rows. The lease is long so that a scenario can pause; seconds are usual.
func claim(ctx context.Context, tx *sql.Tx, token string) ([]outboxRow, error) {
	batch, err := lockPending(ctx, tx)
	if err != nil {
		return nil, err
	}
	for _, row := range batch {
		_, err := tx.ExecContext(ctx, `UPDATE outbox_events
			SET status = 'PROCESSING', locked_by = ?, locked_until = NOW(6) + INTERVAL 1 HOUR WHERE id = ?`, token, row.id)
		if err != nil {
			return nil, err
		}
	}
	return batch, nil
}

// lockPending takes only the first unpublished row of each key, which keeps the key's order.
func lockPending(ctx context.Context, tx *sql.Tx) ([]outboxRow, error) {
	rows, err := tx.QueryContext(ctx, `
		SELECT id, aggregate_type, aggregate_id, event_type, idempotency_key, payload, COALESCE(headers, '{}')
		FROM outbox_events e
		WHERE status = 'PENDING' AND NOT EXISTS (
			SELECT 1 FROM outbox_events
			WHERE status IN ('PENDING', 'PROCESSING') AND aggregate_id = e.aggregate_id AND id < e.id)
		ORDER BY id LIMIT ? FOR UPDATE OF e SKIP LOCKED`, WorkerBatch)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	var batch []outboxRow
	for rows.Next() {
		var r outboxRow
		if err := rows.Scan(&r.id, &r.to, &r.key, &r.eventType, &r.eventID, &r.payload, &r.headers); err != nil {
			return nil, err
		}
		batch = append(batch, r)
	}
	return batch, rows.Err()
}

func (r outboxRow) send(producer sarama.SyncProducer) error {
	headers := map[string]string{outbox.HeaderID: r.eventID, outbox.HeaderType: r.eventType}
	if err := json.Unmarshal(r.headers, &headers); err != nil {
		return err
	}
	m := &sarama.ProducerMessage{
		Topic: r.to.Topic(), Key: sarama.StringEncoder(r.key), Value: sarama.ByteEncoder(r.payload),
	}
	for name, value := range headers {
		m.Headers = append(m.Headers, sarama.RecordHeader{Key: []byte(name), Value: []byte(value)})
	}
	_, _, err := producer.SendMessage(m)
	return err
}
