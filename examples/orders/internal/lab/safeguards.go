package lab

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"net/http"

	"outbox-relay/examples/orders/internal/shop"
	"outbox-relay/kit/outbox"
	"outbox-relay/kit/saga"
)

var withReceipt = shop.Request{Items: basket, Card: "valid", Address: "home", Email: "ann@example.com"}

var safeguards = []Scenario{
	{"no-return", "A failure after the point of no return", []Step{
		step("An order with an email address has a fourth step, the receipt. It fails after the goods have shipped.",
			inject(shop.Payment, shop.RefuseReceipts), place(withReceipt), listed("", "SendReceipt", "the mailbox is full")),
		step("The saga sends the command again. Nothing is refunded or released.",
			eventually(rows(1, "new_orders JOIN saga_steps ON correlation_id = order_id WHERE step = 3 AND attempts > 1")),
			sagaIs(saga.Running), ordersWith(1, "ReserveStock ChargePayment CreateShipment"),
			rows(1, "charges WHERE state = 'CHARGED'")).allowing(CancelOrder), // the saga refuses, and says why
		step("The receipt goes out, and the order is confirmed.",
			restart(shop.Payment), endsAs(receipted), sagaIs(saga.Completed), copies("2 CONFIRMED"), lag(0)),
	}},
	{"stuck-saga", "A saga is stuck", []Step{
		step("Shipping is down, so the saga waits at its third step. That is no reason for an alert yet.",
			kill(shop.Shipping), place(good), eventually(records(6), lag(1)), alert(shop.Orders, "OrdersSagaStuck", false)),
		step("Its start is moved back by an hour. OrdersSagaStuck fires, and GET /sagas names the step.",
			ageSagas, alert(shop.Orders, "OrdersSagaStuck", true), listed("?older_than=15m", "CreateShipment", "")),
		step("Shipping returns. The order is confirmed and the alert clears.",
			restart(shop.Shipping), completes, alert(shop.Orders, "OrdersSagaStuck", false)),
	}},
	{"parked-key", "A key is parked behind a dead letter", []Step{
		step("An order is confirmed. Shipping keeps a copy of version 2.", place(good), completes),
		step("Shipping has a bug, and an edit becomes a dead letter. The next edit is parked behind it, untried.",
			inject(shop.Shipping, shop.BrokenHandler), edit(2, http.StatusOK), edit(3, http.StatusOK), drained,
			rows(2, "dead_letters"), records(10), copies("2 CONFIRMED"),
			counted(shop.Shipping, `orders_messages_total{outcome="parked"}`, 1)),
		step("The fix is deployed. A redrive applies versions 3 and 4, in that order.",
			restart(shop.Shipping), redrive, balanced, delivered(10, 0), copies("2 CONFIRMED, 3 CONFIRMED, 4 CONFIRMED")),
	}},
	{"stale-version", "An old version arrives late", []Step{
		step("An order is confirmed. Shipping keeps a copy of version 2.", place(good), completes),
		step("A repair script sends version 1 under a new event id. The inbox takes the id and drops the event.",
			resendFirstVersion, balanced, delivered(9, 0), copies("2 CONFIRMED"),
			counted(shop.Shipping, `orders_messages_total{outcome="stale"}`, 1)),
	}},
	// Eight orders, so that at least two partitions have one.
	{"bulkhead", "The bulkhead rejects a call", []Step{
		step("Eight orders wait for payment, which is stopped.",
			kill(shop.Payment), concurrently(8, placeAnother(good)), eventually(records(8*4), lag(8))),
		step("Payment may make one call at a time, and the provider hangs. The other calls are rejected, and wait in Kafka.",
			inject(shop.Provider, shop.Hang), inject(shop.Payment, shop.OneCallAtATime),
			counted(shop.Payment, `orders_provider_rejections_total{by="bulkhead"}`, 1),
			eventually(lag(8)), rows(0, "dead_letters")),
		step("Both recover. Each order is charged once.",
			restart(shop.Provider), restart(shop.Payment), balanced, ordersWith(8, shipped), delivered(8*8, 0)),
	}},
	{"rate-limit", "The rate limit rejects a call", []Step{
		step("Payment may make one call an hour. The first order takes it.",
			inject(shop.Payment, shop.OneCallAnHour), place(good), completes),
		step("The second order's call is rejected before it reaches the provider. Its command waits in Kafka.",
			placeAnother(good), counted(shop.Payment, `orders_provider_rejections_total{by="rate_limit"}`, 1),
			eventually(records(8+4), lag(1)), rows(1, "charges"), rows(0, "dead_letters")),
		step("The limit is raised. Each order is charged once.",
			restart(shop.Payment), balanced, ordersWith(2, shipped), delivered(2*8, 0)),
	}},
	{"one-trace", "One trace from request to effect", []Step{
		step("The client sends a sampled traceparent with its order.", place(good), completes),
		step("The request, the relay's sends and the consumers' work are spans of that trace. See the last table.",
			traced("client > POST /orders",
				"POST /orders > send outbox.event.order", "POST /orders > process OrderCreated",
				"process OrderCreated > send outbox.event.inventory", "process OrderCreated > process ReserveStock",
				"process ReserveStock > process SagaReply", "process SagaReply > process ChargePayment",
				"process SagaReply > process CreateShipment", "process SagaReply > process OrderConfirmed")),
	}},
}

// copies checks the versions of the run's only order that shipping has accepted, in the order of their arrival.
func copies(want string) action {
	return func(ctx context.Context, r *Run) error {
		var got string
		err := r.scan(ctx, `SELECT COALESCE(GROUP_CONCAT(c.version, ' ', c.status ORDER BY c.id SEPARATOR ', '), '')
			FROM shop_shipping.order_copies c JOIN new_orders USING (order_id)`, &got)
		return cmp.Or(err, expect("shipping's copies", got, want))
	}
}

// listed waits until GET /sagas shows one running saga at a step.
func listed(query, action, lastError string) action {
	return eventually(func(ctx context.Context, r *Run) error {
		got, err := r.request(ctx, http.MethodGet, r.URL(shop.Orders)+"/sagas"+query, "", nil)
		var sagas []shop.SagaSummary
		if err := cmp.Or(err, json.Unmarshal(got.body, &sagas), expect("listed sagas", len(sagas), 1)); err != nil {
			return err
		}
		return expect("the listed saga", fmt.Sprint(sagas[0].State, " at ", sagas[0].Step, ": ", sagas[0].LastError),
			fmt.Sprint(saga.Running, " at ", action, ": ", lastError))
	})
}

func ageSagas(ctx context.Context, r *Run) error {
	return r.mysql.Exec(ctx,
		"UPDATE shop_order.saga_instances SET created_at = created_at - INTERVAL 1 HOUR WHERE deadline IS NOT NULL")
}

func resendFirstVersion(ctx context.Context, r *Run) error {
	order := shop.Summary{Status: shop.Pending, Version: 1}
	if err := r.scan(ctx, "SELECT order_id FROM new_orders", &order.ID); err != nil {
		return err
	}
	return outbox.Runner{}.Run(ctx, r.db, func(tx *sql.Tx) error {
		return outbox.Writer{Source: string(shop.Orders)}.Insert(ctx, tx, outbox.Event{
			AggregateType: string(shop.Shipping), AggregateID: order.ID, Type: "OrderEdited", Payload: order,
		})
	})
}
