package lab

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"outbox-relay/examples/orders/internal/shop"
	"outbox-relay/kit/saga"
)

// tracedOrders is how many orders a Trace has.
const tracedOrders = 10

// Trace is what MySQL and Kafka hold of a run: complete counts, and its newest orders with their events.
type Trace struct {
	Counts     Counts       `json:"counts"`
	KafkaDown  bool         `json:"kafkaDown"` // deliveries are then unknown, and records may be missing
	Orders     []OrderTrace `json:"orders"`    // the newest first
	Events     []EventTrace `json:"events"`    // those of each order in turn, and then those without an order
	Groups     []GroupTrace `json:"groups"`
	Transcript string       `json:"transcript"` // the commands that the steps have run for an operator
}

// Counts are totals over all services.
type Counts struct {
	Events      int64 `json:"events"`     // outbox rows
	Deliveries  int64 `json:"deliveries"` // Kafka records
	Processed   int64 `json:"processed"`  // inbox rows
	Effects     int64 `json:"effects"`    // ledger rows
	DeadLetters int64 `json:"deadLetters"`
}

// OrderTrace is an order and its saga, if it has one.
type OrderTrace struct {
	ID      string      `json:"id"`
	Status  shop.Status `json:"status"`
	Saga    saga.State  `json:"saga"`
	Steps   []StepTrace `json:"steps"`
	Effects string      `json:"effects"` // one per line
	Spans   []Span      `json:"spans"`   // empty unless the order's request was sampled
}

// StepTrace is a step of a saga, in the words of the page.
type StepTrace struct {
	Action string `json:"action"`
	State  string `json:"state"`
	Note   string `json:"note"` // the latest error, or that the step was resolved by hand
}

// Trace reads the databases and topics. It may be called while a step runs.
func (r *Run) Trace(ctx context.Context) (*Trace, error) {
	t := &Trace{Transcript: r.transcribed()}
	c := &t.Counts

	// Kafka is read before MySQL. Otherwise a new record would look as if its outbox row had been deleted.
	ends, committed, err := r.readTopics(ctx)
	if t.KafkaDown = err != nil; !t.KafkaDown {
		c.Deliveries = max(ends.total()-r.firstOffsets.total(), 0)
		t.Groups = r.traceGroups()
	}

	err = r.scan(ctx, `SELECT (SELECT COUNT(*) FROM events), (SELECT COUNT(*) FROM processed),
		(SELECT COUNT(*) FROM effects), (SELECT COUNT(*) FROM dead_letters)`,
		&c.Events, &c.Processed, &c.Effects, &c.DeadLetters)
	if err := errors.Join(err, r.traceOrders(ctx, t), r.traceEvents(ctx, t, ends, committed)); err != nil {
		return nil, err
	}
	r.traceSpans(t)
	return t, nil
}

func (r *Run) traceOrders(ctx context.Context, t *Trace) error {
	query := fmt.Sprintf(`SELECT order_id, status, COALESCE(i.state, ''),
		(SELECT COALESCE(GROUP_CONCAT(effect ORDER BY e.created_at SEPARATOR '\n'), '')
			FROM effects e WHERE e.order_id = o.order_id),
		COALESCE(action, ''), COALESCE(s.state, ''), COALESCE(LEFT(last_error, 80), '')
		FROM (SELECT id, order_id, status FROM new_orders ORDER BY id DESC LIMIT %d) o
		LEFT JOIN saga_instances i ON i.correlation_id = o.order_id
		LEFT JOIN saga_steps s ON s.saga = i.saga AND s.correlation_id = i.correlation_id
		ORDER BY o.id DESC, step`, tracedOrders)
	var o OrderTrace
	var action, lastError string
	var state saga.State
	return r.each(ctx, r.expand(query), func() {
		if len(t.Orders) == 0 || t.Orders[len(t.Orders)-1].ID != o.ID {
			t.Orders = append(t.Orders, o)
		}
		if order := &t.Orders[len(t.Orders)-1]; action != "" {
			order.Steps = append(order.Steps, describeStep(o.Saga, action, state, lastError))
		}
	}, &o.ID, &o.Status, &o.Saga, &o.Effects, &action, &state, &lastError)
}

func describeStep(ofSaga saga.State, action string, state saga.State, lastError string) StepTrace {
	described := StepTrace{Action: action, State: string(state), Note: lastError}
	if state == saga.Pending && ofSaga != saga.Running {
		described.State = "never started" // the saga has turned back, so the step will not run
	}

	// The kit puts its own notes in parentheses, and the page does that with every note.
	if strings.HasPrefix(lastError, "(") && strings.HasSuffix(lastError, ")") {
		described.Note = lastError[1 : len(lastError)-1]
	}
	return described
}

// traceSpans finds each order's distributed trace through the traceparent of its events.
func (r *Run) traceSpans(t *Trace) {
	for i, order := range t.Orders {
		for _, e := range t.Events {
			if e.Order == order.ID && e.traceID != "" {
				spans := r.collector.spans(e.traceID)
				t.Orders[i].Spans = spans[:min(len(spans), tracedEvents)]
				break
			}
		}
	}
}
