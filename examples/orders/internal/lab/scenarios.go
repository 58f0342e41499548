package lab

import (
	"net/http"
	"slices"

	"outbox-relay/examples/orders/internal/shop"
	"outbox-relay/kit/saga"
)

// Scenario is a sequence of steps. Each step checks what its text says.
type Scenario struct {
	Name  string `json:"name"`
	Title string `json:"title"`
	Steps []Step `json:"steps"`
}

// Scenarios returns all scenarios. They can run in any order.
func Scenarios() []Scenario {
	return slices.Concat(requests, lifecycles, deliveries, halts, consumerGroups, failures, outages, variants,
		safeguards, operations, deployments, contrasts)
}

// Find returns the scenario with a name.
func Find(name string) (Scenario, bool) {
	for _, s := range Scenarios() {
		if s.Name == name {
			return s, true
		}
	}
	return Scenario{}, false
}

var (
	basket = []shop.Item{{SKU: "lamp", Quantity: 1}, {SKU: "book", Quantity: 2}} // not in lock order
	piano  = []shop.Item{{SKU: "book", Quantity: 1}, {SKU: "piano", Quantity: 1}}

	good       = shop.Request{Items: basket, Card: "valid", Address: "home"}
	noStock    = shop.Request{Items: piano, Card: "valid", Address: "home"}
	badCard    = shop.Request{Items: basket, Card: shop.DeclinedCard, Address: "home"}
	badAddress = shop.Request{Items: basket, Card: "valid", Address: shop.Undeliverable}
	express    = shop.Request{Items: basket, Card: "valid", Address: "home", Flow: shop.Express}

	// Eight events: OrderCreated, three commands, three replies and OrderConfirmed.
	completes = all(endsAs(shipped), sagaIs(saga.Completed), delivered(8, 0), copies("2 CONFIRMED"))
	confirmed = step("The order is confirmed, with one reservation, one charge and one shipment.", completes)
)

func choreographed(order shop.Request) shop.Request {
	order.Flow = shop.Choreographed
	return order
}

var requests = []Scenario{
	{"success", "An order succeeds", []Step{
		step("The relay is stopped so that you can watch. The order, its items and OrderCreated commit together.",
			stopRelay, place(good), rows(2, "new_orders JOIN order_items USING (order_id)"), rows(1, "events"), records(0)),
		step("The relay publishes the event. A saga starts and reserves the stock. Payment is stopped for now.",
			kill(shop.Payment), restart(relay), eventually(records(4), lag(1)), ordersWith(1, "ReserveStock")),
		step("Payment starts and charges the card. Shipping is stopped for now.",
			kill(shop.Shipping), restart(shop.Payment), eventually(records(6), lag(1)), sagaIs(saga.Running)),
		step("Shipping starts. Its reply completes the saga and confirms the order.", restart(shop.Shipping), completes),
	}},
	{"repeated-request", "The request is repeated", []Step{
		step("Five requests with one Idempotency-Key arrive together. They create one order.",
			concurrently(5, place(good)), rows(1, "new_orders")),
		step("A later repeat gets the stored response.", replayed("/orders", good, http.StatusCreated)),
		step("The same key with another body gets 422.", post("/orders", badCard, http.StatusUnprocessableEntity)),
		confirmed,
	}},
	{"crash-before-commit", "The API dies before COMMIT", []Step{
		step("The API writes the order and its event, and is killed. Neither exists.",
			postFatal("/orders", good, shop.BeforeCommit), rows(0, "new_orders"), delivered(0, 0)),
		step("The API restarts. The client repeats the request with the same key.", restart(shop.Orders), place(good)),
		confirmed,
	}},
	{"crash-before-reply", "The API dies before replying", []Step{
		step("The API commits and is killed. The client sees an error, but the event is published.",
			stopRelay, postFatal("/orders", good, shop.BeforeReply), rows(1, "new_orders"),
			restart(relay), eventually(records(1))),
		step("The API restarts. The repeated request gets the stored response.",
			restart(shop.Orders), replayed("/orders", good, http.StatusCreated)),
		confirmed,
	}},
}

var deliveries = []Scenario{
	{"broker-down", "The broker is down", []Step{
		step("Kafka is killed. The API still takes an order, and the event waits in the outbox.",
			kill(broker), place(good), rows(1, "events"), rows(0, "processed")),
		step("Kafka restarts. The relay and the consumers reconnect, and the order is confirmed.",
			restart(broker), endsAs(shipped), rows(8, "events"), rows(8, "processed")),
	}},
	{"relay-crash", "The relay dies after the ack", []Step{
		step("Kafka acknowledges OrderCreated. The relay is killed before it saves its checkpoint.",
			stopRelay, place(good), kill(shop.Orders), // so that no second event can be in flight
			inject(relay, afterAck), died(relay), restart(shop.Orders), records(1), eventually(offsetsCommitted)),
		step("The relay restarts and publishes the event again. The inbox already has its id.",
			restart(relay), counted(shop.Orders, duplicates, 1)),
		step("Eight events took nine deliveries. Each effect happened once.", endsAs(shipped), delivered(8, 1)),
	}},
	// Choreographed, because a saga's barrier would hide a broken inbox.
	{"duplicate-delivery", "An event is delivered again", []Step{
		step("While one worker handles OrderCreated, two more get copies. They wait on its inbox row, then skip theirs.",
			stocktake(nil, place(choreographed(good)), blocked(1, "stock"), copyOrderCreated(2), blocked(2, "inbox_events")),
			endsAs(shipped), delivered(4, 2)),
		step("Another copy arrives after the order is confirmed. It changes nothing.",
			copyOrderCreated(1), endsAs(shipped), delivered(4, 3), counted(shop.Inventory, duplicates, 3)),
	}},
}

var failures = []Scenario{
	{"no-stock", "There is no stock", []Step{
		step("A customer orders a book and a piano. Inventory is stopped so that you can watch.",
			kill(shop.Inventory), place(noStock), eventually(records(2), lag(1)), sagaIs(saga.Running)),
		step("Inventory starts, and has no pianos. The saga fails with nothing to undo, and the order is cancelled.",
			restart(shop.Inventory), endsAs(refused), sagaIs(saga.Failed), delivered(4, 0), rows(0, "charges"),
			copies("2 CANCELLED"), reports(shop.Cancelled, "out of stock: piano")),
	}},
	{"payment-declined", "The payment is declined", []Step{
		step("The stock is reserved, but the provider declines the card. Inventory is stopped so that you can watch.",
			kill(shop.Payment), place(badCard), eventually(records(4), lag(1)), kill(shop.Inventory), restart(shop.Payment),
			eventually(records(6), lag(1)), rows(1, "charges WHERE state = 'DECLINED'"), sagaIs(saga.Compensating),
			ordersWith(1, "ReserveStock")),
		step("Inventory starts. The saga releases the stock and cancels the order.",
			restart(shop.Inventory), endsAs(released), sagaIs(saga.Compensated), delivered(8, 0)),
	}},
	{"shipment-fails", "The shipment fails", []Step{
		step("The stock is reserved and the card is charged. Shipping is stopped so that you can watch.",
			kill(shop.Shipping), place(badAddress), eventually(records(6)), ordersWith(1, "ReserveStock ChargePayment")),
		step("Shipping refuses the address. The saga refunds, releases the stock and cancels, in that order.",
			restart(shop.Shipping), endsAs(refunded), sagaIs(saga.Compensated), delivered(12, 0), copies("2 CANCELLED")),
	}},
	{"refund-fails", "The refund fails too", []Step{
		step("The shipment fails and the provider refuses the refund. The customer is still charged.",
			inject(shop.Provider, shop.RefuseRefunds), place(badAddress), eventually(sagaIs(saga.CompensationFailed)),
			rows(1, "charges WHERE state = 'CHARGED'"), ordersWith(1, "ReserveStock ChargePayment")),
		step("The metrics trigger the alert OrdersCompensationFailed. The saga keeps trying.",
			alert(shop.Orders, "OrdersCompensationFailed", true)),
		step("The provider recovers. The refund succeeds, the order is cancelled and the alert clears.",
			restart(shop.Provider), endsAs(refunded), sagaIs(saga.Compensated),
			alert(shop.Orders, "OrdersCompensationFailed", false)),
	}},
	{"deadlock", "Two transactions deadlock", []Step{
		step("Inventory locks book, then lamp. A stocktake locks lamp, then book. MySQL rolls inventory back.",
			stocktake([]string{"book"}, place(good), blocked(1, "stock")),
			counted(shop.Inventory, "orders_deadlocks_total", 1)),
		step("Inventory repeats the whole transaction. The stock is reserved once.", completes),
	}},
}

var outages = []Scenario{
	{"provider-hangs", "The provider hangs", []Step{
		step("The provider takes the money and never responds. The call times out, and so does its retry.",
			inject(shop.Provider, shop.Hang), place(good), counted(shop.Payment, "orders_provider_timeouts_total", 2),
			eventually(rows(1, "charges WHERE state = 'CHARGED'"), lag(1)), ordersWith(1, "ReserveStock")),
		step("The provider recovers and recognizes the idempotency key. The customer pays once.",
			restart(shop.Provider), completes),
	}},
	{"provider-down", "The provider is down", []Step{
		step("The provider is killed. After five failed calls the circuit breaker opens, and the command waits.",
			kill(shop.Provider), place(good), alert(shop.Payment, "OrdersProviderBreakerOpen", true),
			counted(shop.Payment, "orders_provider_errors_total", 5), eventually(lag(1)), rows(0, "charges")),
		step("The provider restarts. A trial call succeeds and the breaker closes.",
			restart(shop.Provider), alert(shop.Payment, "OrdersProviderBreakerOpen", false)),
		confirmed,
	}},
	{"backlog", "A backlog of 100,000", []Step{
		step("The relay and shipping are down while the warehouse writes 100,000 parcel scans.",
			stopRelay, kill(shop.Shipping), writeBacklog, records(0)),
		step("The relay starts and moves the backlog to Kafka.", restart(relay), eventually(withBacklog(records))),
		step("Shipping starts and applies each scan once, in its own transaction. This can take minutes.",
			restart(shop.Shipping), drained,
			withBacklog(func(n int) action { return all(delivered(n, 0), rows(n, "effects")) })),
	}},
	{"consumer-crash", "A consumer dies before its offset", []Step{
		step("Inventory commits a reservation and is killed. Its offset has not moved.",
			inject(shop.Inventory, shop.BeforeOffset), place(choreographed(good)), died(shop.Inventory),
			eventually(delivered(4, 0), lag(1))),
		step("Inventory restarts, reads the record again and finds its id in the inbox. The stock is reserved once.",
			restart(shop.Inventory), endsAs(shipped), delivered(4, 0), counted(shop.Inventory, duplicates, 1)),
	}},
	{"redrive", "Retries run out, then a redrive", []Step{
		step("Shipping has a bug. After five attempts the command becomes a dead letter, and the offset moves on.",
			inject(shop.Shipping, shop.BrokenHandler), place(good), drained, rows(1, "dead_letters"), sagaIs(saga.Running),
			counted(shop.Shipping, `orders_messages_total{outcome="failed"}`, 5),
			alert(shop.Shipping, "OrdersDeadLetters", true),
			listed("", "CreateShipment", "CreateShipment failed: cannot print the label")),
		step("A redrive before the fix keeps the dead letter.", redrive, rows(1, "dead_letters")),
		step("The fix is deployed. A redrive applies the command under its original id.",
			restart(shop.Shipping), redrive, alert(shop.Shipping, "OrdersDeadLetters", false)),
		confirmed,
	}},
}

var variants = []Scenario{
	{"deadline", "A step misses its deadline", []Step{
		step("Shipping is down, and an express order waits only 2 s for it. The saga sends CancelShipment.",
			kill(shop.Shipping), place(express),
			eventually(rows(1, "new_orders JOIN saga_instances ON correlation_id = order_id WHERE state <> 'RUNNING'"))),
		step("Shipping returns and creates the shipment late. All three steps are undone.",
			restart(shop.Shipping), endsAs(recalled), sagaIs(saga.Compensated)),
	}},
	{"choreography", "Choreography: no orchestrator", []Step{
		step("Each service reacts to the event of the one before. An order takes four events instead of eight.",
			place(choreographed(good)), endsAs(shipped), delivered(4, 0)),
		step("ShipmentFailed leads to a refund, and PaymentRefunded releases the stock.",
			placeAnother(choreographed(badAddress)), balanced, ordersWith(1, refunded),
			rows(1, "new_orders WHERE reason = 'no carrier serves the address'")),
		step("A declined card and missing stock cancel their orders too.",
			placeAnother(choreographed(badCard)), placeAnother(choreographed(noStock)),
			balanced, ordersWith(1, released), ordersWith(1, refused), delivered(16, 0)),
	}},
	{"command-queue", "202 Accepted: the worker dies", []Step{
		step("The API queues the command. A worker leases it and is killed.",
			postFatal("/order-requests", good, shop.AfterLease), rows(1, "order_queue WHERE leases = 1"),
			rows(0, "new_orders"), delivered(0, 0)),
		step("The lease ends, and a new worker creates the order that the 202 response names.",
			restart(shop.Orders), replayed("/order-requests", good, http.StatusAccepted), eventually(rows(1, "new_orders"))),
		confirmed,
	}},
	{"command-fails", "202 Accepted: the command keeps failing", []Step{
		step("The worker has a bug. After five attempts the command is FAILED, and nothing of the order is written.",
			inject(shop.Orders, shop.BrokenQueue), post("/order-requests", good, http.StatusAccepted),
			eventually(reports(shop.Failed, "")), rows(1, "order_queue WHERE leases = 5 AND last_error LIKE '%bug'"),
			rows(0, "new_orders"), delivered(0, 0), alert(shop.Orders, "OrdersCommandFailed", true)),
		step("The fix is deployed, and the client orders again. The failed command does not become a second order.",
			restart(shop.Orders), placeAnother(good), endsAs(shipped), rows(1, "order_queue WHERE status = 'FAILED'")),
		step("An operator deletes the failed command, which ends the alert.",
			deleteFailedCommands, alert(shop.Orders, "OrdersCommandFailed", false)),
	}},
	{"optimistic-lock", "An edit uses a stale version", []Step{
		step("An order starts at version 1. Its confirmation makes that version 2.", place(good), completes),
		step("An edit of version 1 gets 409.", edit(1, http.StatusConflict), rows(1, "new_orders WHERE note = ''")),
		step("An edit of version 2 succeeds, once.",
			edit(2, http.StatusOK), edit(2, http.StatusConflict), rows(1, "new_orders WHERE version = 3 AND note <> ''")),
	}},
}

var contrasts = []Scenario{
	{"lost-event", "No outbox: an event is lost", []Step{
		step("The API commits an order, and is killed before it writes to Kafka.",
			postFatal("/contrast/commit-first", good, shop.HalfWay)),
		step("The API restarts. There is no event to retry, so the order stays PENDING for ever.",
			restart(shop.Orders), settled, rows(1, "new_orders WHERE status = 'PENDING'"), delivered(0, 0)),
	}},
	{"phantom-event", "No outbox: a phantom event", []Step{
		step("The API writes OrderCreated to Kafka, and is killed before it commits.",
			postFatal("/contrast/publish-first", choreographed(good), shop.HalfWay)),
		step("A card is charged and goods are shipped for an order that does not exist.",
			restart(shop.Orders), settled, rows(0, "new_orders"), records(4), rows(1, "dead_letters"),
			ordersWith(1, "ReserveStock ChargePayment CreateShipment"), rows(1, "charges WHERE state = 'CHARGED'")),
	}},
	{"two-phase-commit", "No outbox: two-phase commit", []Step{
		step("A coordinator prepares the sale of a book in two databases, and is killed.",
			postFatal("/contrast/two-phase", good, shop.HalfWay), prepared(2), rows(0, "new_orders")),
		step("Its locks outlive it. The next order for a book runs into lock wait timeouts.",
			restart(shop.Orders), inject(shop.Inventory, shop.ShortLockWait), place(good),
			counted(shop.Inventory, "orders_lock_timeouts_total", 1), rows(0, "effects"), eventually(lag(1))),
		step("An operator finds both branches with XA RECOVER and rolls them back.", rollBackPrepared, prepared(0)),
		confirmed,
	}},
}
