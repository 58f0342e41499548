// Package outbox writes events in the transaction of the change that they describe. The relay publishes them once the
// transaction commits.
package outbox

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"outbox-relay/kit/internal/sqlutil"
)

// Names of the Kafka headers that identify an event.
const (
	HeaderID     = "idempotency_key"
	HeaderType   = "event_type"
	HeaderSource = "source"
)

// ErrDuplicate reports that the table already holds an event with the same idempotency key. So a key is rejected only
// until its row is deleted: for the relay's after_publish.retention, and hardly at all under action: delete without
// one. Consumers that deduplicate by the key still apply a later repeat only once.
var ErrDuplicate = errors.New("outbox: duplicate idempotency key")

var reservedHeaders = regexp.MustCompile(
	`^(|id|event_type|aggregate_type|idempotency_key|source|outbox-relay-position)$|^(dead-letter|inbox)-`)

// Event is one outbox row.
type Event struct {
	// AggregateType selects the topic, by default outbox.event.<AggregateType>. Up to 64 letters, digits, '.', '_', '-'.
	AggregateType string
	// AggregateID is the record's key, up to 255 bytes. Events with the same key keep their commit order.
	AggregateID string
	// Type names the event, such as OrderCreated. Up to 100 bytes.
	Type string
	// Payload is encoded with encoding/json. Pass JSON text as a json.RawMessage.
	Payload any
	// IdempotencyKey identifies the event and must never be reused. Up to 128 bytes. Empty means a generated one: 26
	// characters that show the time in milliseconds, grow with it, and hold 80 random bits.
	IdempotencyKey string
	// Headers become Kafka headers. They take precedence over those from WithTrace.
	Headers map[string]string
}

// Writer inserts events. The zero value is ready to use, also concurrently.
type Writer struct {
	// Source names the producer, in up to 255 bytes. Consumers deduplicate by source and idempotency key, and use the
	// topic if there is no source.
	Source string
	// Table is "table" or "database.table", unquoted. The default is outbox_events.
	Table string
	// MaxBytes limits one event's payload plus headers. The default of 512 KiB leaves room, within Kafka's default
	// limit, for the spaces that MySQL adds to JSON.
	MaxBytes int
	// Tracer, if set, makes the current span the parent of each event. Its headers override those from WithTrace.
	Tracer Tracer
}

// Execer is the part of a transaction that sqlx, GORM and sqlc have in common.
type Execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// Insert writes up to 10,000 events to tx in the order given: all or, on an error, none. It refuses events that the
// relay could not publish. After ErrDuplicate the transaction is still usable.
func (w Writer) Insert(ctx context.Context, tx *sql.Tx, events ...Event) error {
	return w.InsertWith(ctx, tx, events...)
}

// InsertWith is Insert for the transaction of another library: a *sqlx.Tx, the Statement.ConnPool of a GORM
// transaction, or the DBTX of sqlc. It refuses a value without Commit and Rollback, such as a *sql.DB, because the
// events would commit apart from the change that they describe.
func (w Writer) InsertWith(ctx context.Context, tx Execer, events ...Event) error {
	if _, ok := tx.(driver.Tx); !ok {
		return fmt.Errorf("outbox: %T is not a transaction; begin one, and write the change and its events to it", tx)
	}
	const maxEvents = 10_000 // a statement has at most 65,535 parameters
	if len(events) == 0 {
		return nil
	}
	if len(events) > maxEvents {
		return fmt.Errorf("outbox: %d events in one call; the limit is %d", len(events), maxEvents)
	}
	var args []any
	for i, e := range events {
		values, err := w.values(ctx, e)
		if err != nil {
			return fmt.Errorf("outbox: event %d: %w", i, err)
		}
		args = append(args, values...)
	}
	table := strings.Replace(strings.ReplaceAll(cmp.Or(w.Table, "outbox_events"), "`", "``"), ".", "`.`", 1)
	_, err := tx.ExecContext(ctx, "INSERT INTO `"+table+"`"+
		" (aggregate_type, aggregate_id, event_type, payload, idempotency_key, headers) VALUES "+
		strings.Repeat(",(?,?,?,?,?,?)", len(events))[1:], args...)
	if sqlutil.Code(err) == sqlutil.DuplicateKey {
		return fmt.Errorf("%w: %w", ErrDuplicate, err)
	}
	return err
}

// values validates e and returns its column values.
func (w Writer) values(ctx context.Context, e Event) ([]any, error) {
	if e.IdempotencyKey == "" {
		e.IdempotencyKey = newKey(time.Now())
	}
	err := errors.Join(
		sqlutil.CheckAggregateType("AggregateType", e.AggregateType),
		sqlutil.CheckText("AggregateID", e.AggregateID, 255),
		sqlutil.CheckText("Type", e.Type, 100),
		sqlutil.CheckText("IdempotencyKey", e.IdempotencyKey, 128))
	if err != nil {
		return nil, err
	}
	payload, err := json.Marshal(e.Payload)
	if err != nil {
		return nil, fmt.Errorf("encoding Payload: %w", err)
	}
	headers, err := w.headers(ctx, e)
	if err != nil {
		return nil, err
	}
	if size, limit := len(payload)+len(headers), cmp.Or(w.MaxBytes, 512<<10); size > limit {
		return nil, fmt.Errorf("payload and headers have %d bytes; Writer.MaxBytes is %d", size, limit)
	}
	return []any{e.AggregateType, e.AggregateID, e.Type, string(payload), e.IdempotencyKey, string(headers)}, nil
}

func (w Writer) headers(ctx context.Context, e Event) ([]byte, error) {
	headers := w.traceHeaders(ctx)
	for name, value := range e.Headers {
		if reservedHeaders.MatchString(name) {
			return nil, fmt.Errorf("the header name %.80q is reserved", name)
		}
		headers[name] = value
	}
	if w.Source != "" {
		if err := sqlutil.CheckText("Writer.Source", w.Source, 255); err != nil {
			return nil, err
		}
		headers[HeaderSource] = w.Source
	}
	return json.Marshal(headers)
}
