package main

import (
	"testing"

	"outbox-relay/examples/orders/internal/lab"
	"outbox-relay/examples/orders/internal/loopback"
	"outbox-relay/examples/orders/internal/page"
	"outbox-relay/internal/testkit/browser"
	"outbox-relay/internal/testkit/sandbox"
)

// available selects a button that can be pressed.
const available = `:enabled:not([aria-disabled="true"])`

// shopPage is the page of a shop that has no orders yet, in a browser.
type shopPage struct {
	*browser.Browser
	run *lab.Run
	url string
	// proxy is between the browser and the page's server.
	proxy *sandbox.Proxy
}

func openPage(t *testing.T) shopPage {
	b := browser.Start(t, *screenshots)
	run := newRun(t)
	listener, err := loopback.Listen(0)
	must(t, err)
	served := make(chan error)
	go func() { served <- page.Serve(t.Context(), listener, run.System) }()
	t.Cleanup(func() { must(t, <-served) })
	proxy, err := sandbox.NewProxy(listener.Addr().String())
	must(t, err)
	t.Cleanup(func() { must(t, proxy.Close()) })

	p := shopPage{b, run, "http://" + proxy.Addr(), proxy}
	p.load()
	return p
}

func (p shopPage) load() {
	p.Open(p.url)
	p.WaitFor("#node-kafka.up")
	p.WaitFor("#run" + available)
}

func (p shopPage) click(button string) {
	p.WaitFor(button + available)
	p.Eval(`document.querySelector(%q).click()`, button)
}

// press chooses a scenario, clicks a button and waits for the result.
func (p shopPage) press(button, scenario string) {
	p.Eval(`{
		const select = document.querySelector("#scenario");
		select.value = %q;
		select.dispatchEvent(new Event("change"));
	}`, scenario)
	p.click(button)
	p.WaitFor("#run" + available)
}

func (p shopPage) count(selector string) string {
	return p.Eval(`document.querySelectorAll(%q).length`, selector)
}

func TestPageRunsScenarios(t *testing.T) {
	b := openPage(t)
	b.press("#step", "success")
	b.Shows("#status", "Paused after step 1")
	b.Shows("dd", "1|0|0|0|0")
	b.Shows("#diagram .down b", "outbox-relay")
	b.Screenshot("paused")
	b.press("#run", "success")
	b.Shows("#status", "Passed")
	b.Shows("dd", "8|8|8|4|0")
	b.Shows("#orders td:is(:nth-child(2), :nth-child(3))", "CONFIRMED|COMPLETED")
	b.WaitText("#spans td:nth-child(2)", "process OrderConfirmed")

	b.press("#run", "relay-crash")
	b.Shows("#status", "Passed")
	b.Shows("dd", "8|9|8|4|0")
	b.Eval(`document.querySelector("#trace td:nth-child(2) button").click()`)
	b.Shows("tr.followed td:nth-child(7)", "order, offset committed\norder, offset committed")
	b.Shows("#diagram .followed b", "Kafka|order|MySQL: order|outbox-relay")
	b.Screenshot("relay-crash")

	b.press("#run", "shipment-fails")
	b.Shows("#status", "Passed")
	b.Shows("dd", "12|12|12|5|0")
	b.Shows("#orders td:last-child", "ReserveStock\nChargePayment\nRefundPayment\nReleaseStock\nCancelOrder")
	b.Screenshot("shipment-fails")

	b.press("#step", "refund-fails")
	b.WaitText("#alerts", "OrdersCompensationFailed on order")
	b.WaitText("#orders .bad", `^COMPENSATION_FAILED\|ChargePayment: COMPENSATION_FAILED \(declined by`)
	b.WaitText("#trace .bad", "SagaReply: undo ChargePayment rejected\ndeclined by the payment provider")
	b.WaitText("#trace td:nth-child(6)", `^outbox.event.order /.\d.@.\d+\|outbox.event.inventory /`)
	b.Shows("#diagram .faulty b", "provider")
	b.Screenshot("refund-fails")

	b.press("#run", "phantom-event")
	b.Shows("#status", "Passed")
	b.Shows("#trace td:nth-child(4)", "none|inventory|payment|shipping")
	b.Screenshot("phantom-event")

	showsEachStep(b)
	operatesOrders(b)
	showsLifeOfRows(b)
	showsGroups(b)
	for id, name := range map[string]string{"relay": "orders", "poller": "shipping"} {
		b.load()
		b.WaitFor("#node-" + id + ".up a[href='relays/" + id + "']")
		b.Open(b.url + "/relays/" + id)
		b.WaitText("title", name)
	}
}

func showsEachStep(b shopPage) {
	for _, scenario := range []string{"payment-declined", "no-stock"} {
		for _, status := range []string{"PENDING", "CANCELLED"} {
			b.press("#step", scenario)
			b.Shows("#orders td:nth-child(2)", status)
		}
	}
}

func operatesOrders(b shopPage) {
	outcomes := map[string]string{
		"cancel":  "CreateShipment: never started$",
		"resolve": `ChargePayment: COMPENSATED \(resolved by hand\)`,
	}
	for operation, state := range map[string]string{"cancel": "COMPENSATING", "resolve": "COMPENSATED"} {
		b.press("#step", operation+"-order")
		b.Screenshot(operation + "-order")
		b.click("#orders ." + operation)
		b.WaitText("#orders td:nth-child(3)", state)
		b.press("#run", operation+"-order")
		b.Shows("#status", "Passed")
		b.WaitText("#orders td:nth-child(4)", outcomes[operation])
	}

	b.press("#step", "no-return")
	b.click("#orders .cancel")
	b.WaitText("#refusal", "past its point of no return")
}

func showsLifeOfRows(b shopPage) {
	const rowStates = "#trace td:nth-child(5)"
	for _, state := range []string{`PENDING$`, `\|PUBLISHED\|`, `\|deleted\|`} {
		b.press("#step", "row-life")
		b.WaitText(rowStates, state)
	}
	b.Screenshot("row-life")
	b.press("#run", "dead-worker")
	b.Shows("#status", "Passed")
	b.Shows("#diagram .down b", "worker")
	b.WaitText(rowStates, "PUBLISHED\nclaimed by worker, relay")
	b.Screenshot("dead-worker")
}

func showsGroups(b shopPage) {
	b.press("#step", "rebalance")
	b.Shows("#groups td:nth-child(3)", "8|8|8|4 + 4")
	b.Screenshot("rebalance")
	b.press("#step", "retry-topic")
	b.press("#step", "retry-topic")
	b.Shows("#groups td:last-child", "0|0|0|0|0|1")
	b.Screenshot("retry-topic")
}
