package shop

import (
	"cmp"
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"slices"

	"outbox-relay/kit/inbox"
	"outbox-relay/kit/outbox"
)

// Flow says how an order's steps are coordinated.
type Flow string

// The default is Orchestrated.
const (
	Orchestrated  Flow = "orchestrated"
	Express       Flow = "express" // orchestrated, and cancelled unless shipping replies within 2 s
	Choreographed Flow = "choreographed"
)

// Status is the state of an order.
type Status string

// Failed, Confirmed and Cancelled are final.
const (
	Queued    Status = "QUEUED"
	Failed    Status = "FAILED" // the queue gave up, and no order was created
	Pending   Status = "PENDING"
	Confirmed Status = "CONFIRMED"
	Cancelled Status = "CANCELLED"
)

// Item is one line of an order.
type Item struct {
	SKU      string `json:"sku"`
	Quantity int64  `json:"quantity"`
}

// Request is the body of POST /orders.
type Request struct {
	Items   []Item `json:"items"`
	Card    string `json:"card"` // a provider's token, never a card number
	Address string `json:"address"`
	Email   string `json:"email,omitempty"` // asks for a receipt
	Flow    Flow   `json:"flow,omitempty"`
}

// Order is an accepted request, and the payload of the events about it.
type Order struct {
	Request
	ID     string `json:"id"`
	Cents  int64  `json:"cents"`
	Reason string `json:"reason,omitempty"` // why a step was refused
}

// newOrder validates and prices a request.
func newOrder(ctx context.Context, tx *sql.Tx, r Request) (Order, error) {
	r.Flow = cmp.Or(r.Flow, Orchestrated)
	o := Order{Request: r, ID: rand.Text()}
	if !slices.Contains([]Flow{Orchestrated, Express, Choreographed}, r.Flow) {
		return o, badRequest("flow must be orchestrated, express or choreographed")
	}
	if len(r.Items) == 0 || r.Card == "" || r.Address == "" {
		return o, badRequest("items, card and address are required")
	}
	seen := map[string]bool{}
	for _, item := range r.Items {
		if seen[item.SKU] || item.Quantity < 1 || item.Quantity > 1000 {
			return o, badRequest("list sku %.40q once, with a quantity of 1 to 1000", item.SKU)
		}
		seen[item.SKU] = true
		var cents int64
		err := tx.QueryRowContext(ctx, "SELECT cents FROM products WHERE sku = ?", item.SKU).Scan(&cents)
		if errors.Is(err, sql.ErrNoRows) {
			return o, badRequest("unknown sku %.40q", item.SKU)
		}
		if err != nil {
			return o, err
		}
		o.Cents += cents * item.Quantity
	}
	return o, nil
}

// createOrder writes the order, its items and OrderCreated in one transaction.
func (s *service) createOrder(ctx context.Context, tx *sql.Tx, o Order) error {
	if err := insertOrder(ctx, tx, o); err != nil {
		return err
	}
	to := Orders
	if o.Flow == Choreographed {
		to = subscribers["OrderCreated"]
	}
	return s.publish(ctx, tx, to, "OrderCreated", o)
}

func insertOrder(ctx context.Context, tx *sql.Tx, o Order) error {
	if _, err := tx.ExecContext(ctx, "INSERT INTO orders (order_id, cents) VALUES (?, ?)", o.ID, o.Cents); err != nil {
		return err
	}
	for _, item := range o.Items {
		_, err := tx.ExecContext(ctx,
			"INSERT INTO order_items (order_id, sku, quantity) VALUES (?, ?, ?)", o.ID, item.SKU, item.Quantity)
		if err != nil {
			return err
		}
	}
	return nil
}

func confirmOrder(ctx context.Context, tx *sql.Tx, o Order) error {
	return finishOrder(ctx, tx, o, Confirmed, "ConfirmOrder")
}

func cancelOrder(ctx context.Context, tx *sql.Tx, o Order) error {
	return finishOrder(ctx, tx, o, Cancelled, "CancelOrder")
}

// finishOrder locks optimistically: it reads without a lock, and writes only if the version is still the same.
func finishOrder(ctx context.Context, tx *sql.Tx, o Order, status Status, effect string) error {
	var version int
	err := tx.QueryRowContext(ctx,
		"SELECT version FROM orders WHERE order_id = ? AND status = 'PENDING'", o.ID).Scan(&version)
	if errors.Is(err, sql.ErrNoRows) {
		return inbox.Permanent(fmt.Errorf("no pending order has the id %.40q", o.ID))
	}
	if err != nil {
		return err
	}
	updated, err := changed(tx.ExecContext(ctx, `UPDATE orders
		SET status = ?, reason = ?, finished_at = NOW(6), version = version + 1
		WHERE order_id = ? AND version = ?`, status, o.Reason, o.ID, version))
	if err != nil {
		return err
	}
	if !updated {
		return inbox.Transient(errors.New("the order was edited concurrently"))
	}
	return record(ctx, tx, o.ID, effect, 0)
}

// announce tells shipping the order's new state. The event has the whole state, so a later one can replace it.
func (s *service) announce(ctx context.Context, tx *sql.Tx, eventType, id string) error {
	o := Summary{ID: id}
	err := tx.QueryRowContext(ctx, "SELECT status, reason, cents, note, version FROM orders WHERE order_id = ?", id).
		Scan(&o.Status, &o.Reason, &o.Cents, &o.Note, &o.Version)
	if err != nil {
		return err
	}
	return s.outbox.Insert(ctx, tx,
		outbox.Event{AggregateType: string(Shipping), AggregateID: id, Type: eventType, Payload: o})
}

// changed reports whether a statement changed a row.
func changed(result sql.Result, err error) (bool, error) {
	if err != nil {
		return false, err
	}
	rows, err := result.RowsAffected()
	return rows > 0, err
}
