package lab

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/examples/orders/internal/shop"
	"outbox-relay/kit/saga"
)

// tracedEvents is how many rows of each outbox a Trace has for each order, and for all other keys together. Only a saga
// that keeps retrying writes that many.
const tracedEvents = 40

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

	written int64 // Unix microseconds
	traceID string
}

// Delivery is one copy of an event in Kafka.
type Delivery struct {
	Partition int32 `json:"partition"`
	Offset    int64 `json:"offset"`
	Committed bool  `json:"committed"`
}

// traceEvents lists the events of t.Orders, and the newest events that belong to no order, such as parcel scans.
func (r *Run) traceEvents(ctx context.Context, t *Trace, ends, committed offsets) error {
	var orders []string
	for _, o := range t.Orders {
		orders = append(orders, o.ID)
	}
	events, err := r.outboxRows(ctx, orders)
	if err != nil {
		return err
	}
	if events, err = r.addRecords(ctx, events, orders, ends, committed); err != nil {
		return err
	}

	rank := func(e EventTrace) int {
		if i := slices.Index(orders, e.Order); i >= 0 {
			return i
		}
		return len(orders)
	}
	slices.SortStableFunc(events, func(a, b EventTrace) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.written, b.written), cmp.Compare(a.ID, b.ID))
	})
	t.Events = events
	return nil
}

// rowStates has the SQL for EventTrace.Row.
var rowStates = map[shop.Role]string{
	shop.Payment: "status",
	shop.Shipping: `CONCAT_WS('\nclaimed by ', status,
		(SELECT GROUP_CONCAT(owner ORDER BY c.id SEPARATOR ', ') FROM claims c WHERE row_id = outbox_events.id))`,
}

// outboxQuery reads the traced rows of one outbox. It sorts only ids, because MySQL's sort buffer has to hold whole
// rows, and a single payload can be larger than that buffer.
var outboxQuery = fmt.Sprintf(`SELECT idempotency_key, aggregate_id, event_type, '$service', aggregate_type, %s, $row,
		IF(event_type = '%s', payload, NULL), COALESCE(SUBSTRING(headers->>'$.traceparent', 4, 32), ''),
		CAST(UNIX_TIMESTAMP(created_at) * 1000000 AS SIGNED),
		COALESCE((SELECT MIN(LEFT(last_error, 80)) FROM (%s) letters WHERE event_id = idempotency_key), '')
	FROM (
		SELECT id FROM (SELECT id, ROW_NUMBER() OVER (PARTITION BY aggregate_id ORDER BY id DESC) age
			FROM $(shop_$service.outbox_events) AND aggregate_id IN ($orders)) of_orders WHERE age <= %[4]d
		UNION ALL (SELECT id FROM $(shop_$service.outbox_events)
			AND (SELECT 1 FROM orders WHERE order_id = CAST(aggregate_id AS BINARY)) IS NULL ORDER BY id DESC LIMIT %[4]d)
	) traced JOIN shop_$service.outbox_events USING (id)`,
	inInbox, saga.ReplyType, perService("SELECT event_id, last_error FROM shop_$service.inbox_dead_letters", union),
	tracedEvents)

func (r *Run) outboxRows(ctx context.Context, orders []string) (events []EventTrace, err error) {
	literals := []string{"NULL"} // a list must not be empty
	for _, id := range orders {
		literals = append(literals, fmt.Sprintf("X'%x'", id))
	}
	var parts []string
	for _, role := range shop.Services {
		names := strings.NewReplacer("$service", string(role), "$row", cmp.Or(rowStates[role], "''"),
			"$orders", strings.Join(literals, ", "))
		parts = append(parts, names.Replace(outboxQuery))
	}

	var e EventTrace
	var reply []byte
	err = r.each(ctx, r.expand(strings.Join(parts, union)), func() {
		e.Topic = e.To.Topic()
		e.Type, e.Refusal = describeEvent(e.Type, reply)
		events = append(events, e)
	}, &e.ID, &e.Order, &e.Type, &e.From, &e.To, &e.Processed, &e.Row, &reply, &e.traceID, &e.written, &e.DeadLetter)
	return events, err
}

// addRecords adds each record to its event. It also adds an event for each record whose outbox row was deleted, or
// never existed.
func (r *Run) addRecords(
	ctx context.Context, events []EventTrace, orders []string, ends, committed offsets,
) ([]EventTrace, error) {
	type origin struct {
		key    string
		outbox shop.Role
	}
	listed, keys := map[origin]int{}, slices.Clone(orders)
	for _, e := range events {
		listed[origin{e.Order, e.From}]++
		keys = append(keys, e.Order)
	}

	for _, record := range r.index.find(keys, ends) {
		i := slices.IndexFunc(events, func(e EventTrace) bool { return e.ID == record.id })

		// A relayed record may also be unlisted because its row is older than the listed rows.
		allRowsListed := slices.Contains(orders, record.key) && listed[origin{record.key, record.source}] < tracedEvents
		if i < 0 && (allRowsListed || !record.relayed) {
			e, err := r.traceRowless(ctx, record)
			if err != nil {
				return nil, err
			}
			i, events = len(events), append(events, e)
		}
		if i >= 0 {
			events[i].Records = append(events[i].Records,
				Delivery{record.number, record.offset, record.offset < committed[record.partition]})
		}
	}
	return events, nil
}

// traceRowless describes a record that has no outbox row.
func (r *Run) traceRowless(ctx context.Context, record indexedRecord) (EventTrace, error) {
	e := EventTrace{
		ID: record.id, Order: record.key, Type: record.eventType, Refusal: record.refusal,
		To: record.service, Topic: record.service.Topic(), written: record.written,
	}
	if record.relayed {
		e.From, e.Row = record.source, "deleted"
	}
	err := r.db.QueryRowContext(ctx,
		"SELECT COUNT(*) FROM "+e.To.Database()+".inbox_events WHERE consumer = ? AND source = ? AND event_id = ?",
		e.To, record.source, e.ID).Scan(&e.Processed)
	return e, err
}

// describeEvent returns an event's type. For the reply to a saga's command, it adds the action and its outcome.
func describeEvent(eventType string, payload []byte) (text, refusal string) {
	if eventType != saga.ReplyType {
		return eventType, ""
	}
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
