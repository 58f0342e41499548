package lab

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"

	"outbox-relay/examples/orders/internal/shop"
	"outbox-relay/kit/saga"
)

// Operation is something that a person can do beside the scenarios.
type Operation string

// System has a method for each operation: Place, Cancel and ResolveRefund.
const (
	PlaceOrder   Operation = "place"
	CancelOrder  Operation = "cancel"
	ResolveOrder Operation = "resolve"
)

const ofOrder = " JOIN new_orders ON correlation_id = order_id"

var operations = []Scenario{
	{"cancel-order", "A running order is cancelled", []Step{
		step("The stock is reserved. Payment is stopped, so the charge waits in Kafka.",
			kill(shop.Payment), place(good), listed("", "ChargePayment", "")),
		step("The order is cancelled, with its button or by this step. The charge may still happen, so a refund follows it.",
			onOrder((*Run).Cancel), sagaIs(saga.Compensating)).allowing(CancelOrder),
		step("Payment returns, charges and refunds. The stock is released.",
			restart(shop.Payment), endsAs(refunded), sagaIs(saga.Compensated), reports(shop.Cancelled, "cancelled on request")),
	}},
	{"resolve-order", "A stuck refund is resolved by hand", []Step{
		step("The shipment fails, and the provider refuses the refund for good. The stock stays reserved.",
			inject(shop.Provider, shop.RefuseRefunds), place(badAddress), eventually(sagaIs(saga.CompensationFailed)),
			alert(shop.Orders, "OrdersCompensationFailed", true), ordersWith(1, "ReserveStock ChargePayment")),
		step("No retry can succeed, so an operator refunds by hand and resolves the step. Use the button or this step.",
			onOrder((*Run).ResolveRefund), eventually(sagaIs(saga.Compensated))).allowing(ResolveOrder),
		step("The stock is released, and the alert clears. Payment has recorded the step as undone, and refunds no more.",
			endsAs(refunded), eventually(rows(1, "shop_payment.saga_barriers"+ofOrder+" WHERE compensated")),
			alert(shop.Orders, "OrdersCompensationFailed", false)),
	}},
	{"prune", "An old saga is pruned", []Step{
		step("An order is confirmed. Its saga and payment's barrier remain.",
			place(good), completes, rows(1, "shop_payment.saga_barriers"+ofOrder)),
		step("Both are made 31 days old. The services prune them at their next start, and the order stays.",
			backdate("shop_order.saga_instances"), backdate("shop_payment.saga_barriers"),
			kill(shop.Orders), kill(shop.Payment), restart(shop.Orders), restart(shop.Payment),
			eventually(rows(0, "saga_instances"+ofOrder), rows(0, "shop_payment.saga_barriers"+ofOrder)),
			rows(0, "saga_steps"+ofOrder), endsAs(shipped)),
	}},
}

// onOrder acts on the run's only order.
func onOrder(act func(*Run, context.Context, string) error) action {
	return func(ctx context.Context, r *Run) error {
		var id string
		if err := r.scan(ctx, "SELECT order_id FROM new_orders", &id); err != nil {
			return err
		}
		return act(r, ctx, id)
	}
}

func backdate(table string) action {
	return func(ctx context.Context, r *Run) error {
		_, err := r.db.ExecContext(ctx, r.expand("UPDATE "+table+ofOrder+" SET updated_at = updated_at - INTERVAL 31 DAY"))
		return err
	}
}

// Place sends one traced request to the order service, and returns the id of the order. The key is the request's
// Idempotency-Key.
func (s *System) Place(ctx context.Context, key string, order shop.Request) (id string, err error) {
	got, err := s.request(ctx, http.MethodPost, s.URL(shop.Orders)+"/orders", key, order, traceparent(key))
	if err != nil {
		return "", err
	}
	if got.status != http.StatusCreated {
		return "", got.problem()
	}
	var placed shop.Summary
	err = json.Unmarshal(got.body, &placed)
	return placed.ID, err
}

// Cancel asks the order service to cancel an order.
func (s *System) Cancel(ctx context.Context, id string) error { return s.operate(ctx, id, "cancel") }

// ResolveRefund plays an operator, who makes and books an order's stuck refund by hand, and then resolves its step.
// The refund comes first because the lab expects it before the release of the stock. That order is safe only while the
// provider refuses every retry. Otherwise call Resolve first, as kit/saga/README.md#resolving-a-stuck-step describes.
func (s *System) ResolveRefund(ctx context.Context, id string) error {
	result, err := s.db.ExecContext(ctx, `UPDATE shop_provider.charges SET state = 'REFUNDED'
		WHERE order_id = ? AND state = 'CHARGED' AND order_id IN
			(SELECT correlation_id FROM saga_steps WHERE action = 'ChargePayment' AND state = 'COMPENSATION_FAILED')`, id)
	if err != nil {
		return err
	}

	if refunded, _ := result.RowsAffected(); refunded > 0 {
		_, err := s.db.ExecContext(ctx, `INSERT INTO shop_payment.ledger (order_id, effect, cents)
			SELECT order_id, 'RefundPayment', -cents FROM orders WHERE order_id = ?`, id)
		if err != nil {
			return err
		}
	}
	return s.operate(ctx, id, "resolve/ChargePayment")
}

func (s *System) operate(ctx context.Context, id, operation string) error {
	got, err := s.request(ctx, http.MethodPost, s.URL(shop.Orders)+"/sagas/"+url.PathEscape(id)+"/"+operation, "", nil)
	if err != nil || got.status == http.StatusAccepted {
		return err
	}
	return got.problem()
}
