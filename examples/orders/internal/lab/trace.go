package lab

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"

	"outbox-relay/examples/orders/internal/shop"
	"outbox-relay/kit/outbox"
	"outbox-relay/kit/saga"
)

// Trace is what MySQL and Kafka hold of a run: complete counts, and its first orders and events.
type Trace struct {
	Counts    Counts       `json:"counts"`
	KafkaDown bool         `json:"kafkaDown"` // deliveries and records are then unknown
	Orders    []OrderTrace `json:"orders"`
	Events    []EventTrace `json:"events"`
	Spans     []Span       `json:"spans"`
	Groups    []GroupTrace `json:"groups"`
}

// Counts are totals over all services.
type Counts struct {
	Events      int64 `json:"events"`     // outbox rows
	Deliveries  int64 `json:"deliveries"` // Kafka records
	Processed   int64 `json:"processed"`  // inbox rows
	Effects     int64 `json:"effects"`    // ledger rows
	DeadLetters int64 `json:"deadLetters"`
}

// OrderTrace is an order and its saga, if it has one. Steps and Effects have one entry per line.
type OrderTrace struct {
	ID      string      `json:"id"`
	Status  shop.Status `json:"status"`
	Saga    saga.State  `json:"saga"`
	Steps   string      `json:"steps"`
	Effects string      `json:"effects"`
}

// EventTrace is the path of one event.
type EventTrace struct {
	ID         string     `json:"id"`
	Order      string     `json:"order"`
	Type       string     `json:"type"`
	Refusal    string     `json:"refusal"` // why a reply says no
	Topic      string     `json:"topic"`
	From       shop.Role  `json:"from"` // empty if the event was never in an outbox
	Row        string     `json:"row"`  // its status and who has claimed it, if its outbox has those; or "deleted"
	To         shop.Role  `json:"to"`
	Records    []Delivery `json:"records"`
	Processed  bool       `json:"processed"`
	DeadLetter string     `json:"deadLetter"` // the error, if it is one
}

// Delivery is one copy of an event in Kafka.
type Delivery struct {
	Partition int32 `json:"partition"`
	Offset    int64 `json:"offset"`
	Committed bool  `json:"committed"`
}

// Trace reads the databases and topics. It may be called while a step runs.
func (r *Run) Trace(ctx context.Context) (*Trace, error) {
	var found []storedRecord
	ends, committed, err := r.offsets()
	if err == nil {
		found, err = r.firstRecords(ends)
	}
	t := &Trace{KafkaDown: err != nil, Spans: r.spans()}
	c := &t.Counts
	c.Deliveries = max(ends.total()-r.firstOffsets.total(), 0)
	err = r.scan(ctx, `SELECT (SELECT COUNT(*) FROM events), (SELECT COUNT(*) FROM processed),
		(SELECT COUNT(*) FROM effects), (SELECT COUNT(*) FROM dead_letters)`,
		&c.Events, &c.Processed, &c.Effects, &c.DeadLetters)
	if err := errors.Join(err, r.traceOrders(ctx, t), r.traceEvents(ctx, t)); err != nil {
		return nil, err
	}
	listed := map[shop.Role]int{}
	for _, e := range t.Events {
		listed[e.From]++
	}
	for _, record := range found {
		id := record.header(outbox.HeaderID)
		i := slices.IndexFunc(t.Events, func(e EventTrace) bool { return e.ID == id })
		if i < 0 && listed[shop.Role(record.header(outbox.HeaderSource))] < tracedEvents {
			e, err := r.traceRowless(ctx, record)
			if err != nil {
				return nil, err
			}
			i, t.Events = 0, slices.Insert(t.Events, 0, e)
		}
		if i >= 0 {
			t.Events[i].Records = append(t.Events[i].Records,
				Delivery{record.number, record.offset, record.offset < committed[record.partition]})
		}
	}
	t.Groups = r.traceGroups()
	return t, nil
}

func (r *Run) traceOrders(ctx context.Context, t *Trace) error {
	var o OrderTrace
	return r.each(ctx, r.expand(`SELECT order_id, status, COALESCE(i.state, ''),
		(SELECT COALESCE(GROUP_CONCAT(action, ': ', s.state, IF(last_error = '', '', CONCAT(' (', LEFT(last_error, 80), ')'))
			ORDER BY step SEPARATOR '\n'), '')
			FROM saga_steps s WHERE s.saga = i.saga AND s.correlation_id = i.correlation_id),
		(SELECT COALESCE(GROUP_CONCAT(effect ORDER BY e.created_at SEPARATOR '\n'), '')
			FROM effects e WHERE e.order_id = o.order_id)
		FROM (SELECT * FROM new_orders ORDER BY id LIMIT 10) o
		LEFT JOIN saga_instances i ON i.correlation_id = o.order_id ORDER BY o.id`),
		func() { t.Orders = append(t.Orders, o) }, &o.ID, &o.Status, &o.Saga, &o.Steps, &o.Effects)
}

// tracedEvents is how many rows of each outbox a Trace has.
const tracedEvents = 30

// rowStates has the SQL for EventTrace.Row.
var rowStates = map[shop.Role]string{
	shop.Payment: "status",
	shop.Shipping: `CONCAT_WS('\nclaimed by ', status,
		(SELECT GROUP_CONCAT(owner ORDER BY c.id SEPARATOR ', ') FROM claims c WHERE row_id = outbox_events.id))`,
}

func (r *Run) traceEvents(ctx context.Context, t *Trace) error {
	var e EventTrace
	var payload []byte
	letters := perService("SELECT event_id, last_error FROM shop_$service.inbox_dead_letters", union)
	template := `(SELECT idempotency_key, aggregate_id, event_type, '$service', aggregate_type, ` + inInbox + `,
		payload, COALESCE((SELECT MIN(LEFT(last_error, 80)) FROM (` + letters + `) letters
			WHERE event_id = idempotency_key), ''),
		$row, created_at FROM $(shop_$service.outbox_events) ORDER BY id LIMIT ` + strconv.Itoa(tracedEvents) + ")"
	var parts []string
	for _, role := range shop.Services {
		names := strings.NewReplacer("$service", string(role), "$row", cmp.Or(rowStates[role], "''"))
		parts = append(parts, names.Replace(template))
	}
	query := strings.Join(parts, union) + " ORDER BY created_at"
	return r.each(ctx, r.expand(query), func() {
		e.Topic, e.Refusal = e.To.Topic(), ""
		if e.Type == saga.ReplyType {
			e.Type, e.Refusal = describeReply(payload)
		}
		t.Events = append(t.Events, e)
	}, &e.ID, &e.Order, &e.Type, &e.From, &e.To, &e.Processed, &payload, &e.DeadLetter, &e.Row, new(any))
}

func describeReply(payload []byte) (text, refusal string) {
	var reply struct {
		Action   string
		Reason   string
		Failed   string `json:"failed_action"`
		Undo, OK bool
	}
	_ = json.Unmarshal(payload, &reply) // the kit wrote it
	reply.Action = cmp.Or(reply.Failed, reply.Action)
	if reply.Undo {
		reply.Action = "undo " + reply.Action
	}
	if reply.Failed != "" {
		return saga.ReplyType + ": " + reply.Action + " failed", reply.Reason
	}
	if reply.OK {
		return saga.ReplyType + ": " + reply.Action + " ok", ""
	}
	return saga.ReplyType + ": " + reply.Action + " rejected", reply.Reason
}

// traceRowless describes a record whose outbox row was deleted, or never existed.
func (r *Run) traceRowless(ctx context.Context, record storedRecord) (EventTrace, error) {
	e := EventTrace{
		ID: record.header(outbox.HeaderID), Type: record.header(outbox.HeaderType),
		Order: string(record.Key), To: record.service, Topic: record.service.Topic(),
	}
	if record.header("outbox-relay-position") != "" {
		e.From = shop.Role(record.header(outbox.HeaderSource))
		e.Row = "deleted"
	}
	if e.Type == saga.ReplyType {
		e.Type, e.Refusal = describeReply(record.Value)
	}
	err := r.db.QueryRowContext(ctx,
		"SELECT COUNT(*) FROM "+e.To.Database()+".inbox_events WHERE consumer = ? AND source = ? AND event_id = ?",
		e.To, record.header(outbox.HeaderSource), e.ID).Scan(&e.Processed)
	return e, err
}
