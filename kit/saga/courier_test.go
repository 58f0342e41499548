package saga_test

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"

	"github.com/IBM/sarama"

	"outbox-relay/kit/inbox"
	"outbox-relay/kit/outbox"
	"outbox-relay/kit/saga"
)

// courier carries outbox rows to their handlers, so that a test can lose, repeat and reorder them. The parent
// directory tests sagas through the relay and Kafka.
type courier struct {
	db                *sql.DB
	commands, replies inbox.Handler
}

// take removes the oldest row, or returns nil.
func (c courier) take() (*inbox.Message, error) {
	m := &inbox.Message{ConsumerMessage: &sarama.ConsumerMessage{}}
	var text []byte
	err := c.db.QueryRow("SELECT id, event_type, payload, headers FROM outbox_events ORDER BY id LIMIT 1").
		Scan(&m.Offset, &m.Type, &m.Value, &text)
	if errors.Is(err, sql.ErrNoRows) {
		return nil, nil
	}
	var headers map[string]string
	if err := cmp.Or(err, json.Unmarshal(text, &headers)); err != nil {
		return nil, err
	}
	for name, value := range headers {
		m.Headers = append(m.Headers, &sarama.RecordHeader{Key: []byte(name), Value: []byte(value)})
	}
	_, err = c.db.Exec("DELETE FROM outbox_events WHERE id = ?", m.Offset)
	return m, err
}

func (c courier) deliver(ctx context.Context, m *inbox.Message) error {
	return outbox.Runner{}.Run(ctx, c.db, func(tx *sql.Tx) error {
		if m.Type == saga.ReplyType {
			return c.replies(ctx, tx, m)
		}
		return c.commands(ctx, tx, m)
	})
}

// drain delivers in order until the outbox is empty.
func (c courier) drain(ctx context.Context) error {
	for {
		m, err := c.take()
		if m == nil || err != nil {
			return err
		}
		if err := c.deliver(ctx, m); err != nil {
			return err
		}
	}
}
