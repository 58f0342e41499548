package main

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"outbox-relay/examples/orders/internal/shop"
)

// orderThroughAPI places an order as the README's curl command does.
func (p shopPage) orderThroughAPI(t *testing.T) {
	t.Helper()
	const order = `{"items": [{"sku": "book", "quantity": 2}], "card": "valid", "address": "home"}`
	request, err := http.NewRequest(http.MethodPost, p.run.URL(shop.Orders)+"/orders", strings.NewReader(order))
	must(t, err)
	request.Header.Set("Idempotency-Key", rand.Text())
	response, err := http.DefaultClient.Do(request)
	must(t, err)
	response.Body.Close()
	if response.StatusCode != http.StatusCreated {
		t.Fatalf("POST /orders returned %s", response.Status)
	}
}

// orderThroughForm changes one field of the form, and submits it.
func (p shopPage) orderThroughForm(field, value string) {
	p.Eval(`{
		const field = document.querySelector("#order").elements[%q];
		field.value = %q;
		field.dispatchEvent(new Event("input", {bubbles: true}));
	}`, field, value)
	p.click("#place")
	p.WaitText("#placed", "accepted|failed")
}

func TestPageShowsTheNewestOrdersCompletely(t *testing.T) {
	p := openPage(t)
	for range 12 {
		p.orderThroughAPI(t)
	}
	p.WaitText("dd", `^96\|96\|96\|48\|0$`)
	p.WaitText("#orders td:nth-child(2)", `^(CONFIRMED\|){9}CONFIRMED$`)
	p.WaitText("#trace td:nth-child(7)", `^(\w+, offset committed(\||$)){80}$`)
	p.WaitText("#trace td:nth-child(8)", `^(✓.once(\||$)){80}$`)

	p.orderThroughForm("card", "declined")
	p.WaitText("#orders tr:first-child.followed td:nth-child(2)", "^CANCELLED$")
	p.WaitText("#trace .followed td:nth-child(8)", `^(✓.once(\||$)){8}$`)
	p.Shows("#trace tr:first-child.followed td:nth-child(3)", "OrderCreated")
	p.WaitText("#spans td:nth-child(2)", `^POST /orders\|.*process ReleaseStock.*process OrderCancelled`)
	p.Screenshot("own-order")

	// The same order again is a new order.
	p.click("#place")
	p.WaitText("#orders td:nth-child(2)", `^CANCELLED\|CANCELLED\|CONFIRMED`)

	// The service's explanation repeats the user's text.
	p.Eval(`document.querySelector("#order").elements.sku.add(new Option("<i>kite</i>"))`)
	p.orderThroughForm("sku", "<i>kite</i>")
	p.Shows("#placed", `Ordering failed: unknown sku "<i>kite</i>"`)
}

func TestPageRepeatsAnOrderWhoseResponseWasLost(t *testing.T) {
	p := openPage(t)
	p.proxy.Mute()
	p.orderThroughForm("sku", "mug")
	p.Shows("#placed", "Ordering failed: the shop does not respond")

	p.proxy.Unmute()
	p.WaitText("#orders td:nth-child(2)", "^CONFIRMED$")
	p.click("#place")
	p.WaitText("#placed", "accepted")
	p.Shows("#orders .followed td:nth-child(2)", "CONFIRMED")
}

func TestPageOffersOnlyWhatAScenarioSurvives(t *testing.T) {
	p := openPage(t)
	p.press("#step", "success")
	p.press("#step", "success")
	p.Shows("#orders td:nth-child(3)", "RUNNING")
	if offered := p.count("#orders .operation, #place" + available); offered != "0" {
		t.Fatalf("the page offers %s operations", offered)
	}

	// Choosing another scenario does not hide why the form is disabled.
	p.Eval(`{ const list = document.querySelector("#scenario"); list.selectedIndex = 1; list.onchange() }`)
	p.WaitText("#status", "An order succeeds.* has not ended")

	// Another tab may still show the buttons.
	id := p.Eval(`document.querySelector("#orders button").title`)
	for _, path := range []string{"orders", fmt.Sprintf("orders/%s/cancel", id), fmt.Sprintf("orders/%s/resolve", id)} {
		const order = `{"items": [{"sku": "pen", "quantity": 1}], "card": "valid", "address": "home"}`
		request, err := http.NewRequest(http.MethodPost, p.url+"/api/"+path, strings.NewReader(order))
		must(t, err)
		request.Header.Set("Idempotency-Key", rand.Text())
		response, err := http.DefaultClient.Do(request)
		must(t, err)
		response.Body.Close()
		if response.StatusCode != http.StatusConflict {
			t.Errorf("POST /api/%s returned %s", path, response.Status)
		}
	}

	p.press("#run", "success")
	p.Shows("#status", "Passed")
	p.WaitFor("#place" + available)
}

func TestPageStopsAStep(t *testing.T) {
	p := openPage(t)
	p.press("#step", "success")
	p.orderThroughAPI(t) // the next step now waits for a count that it will never see
	p.click("#step")
	p.WaitFor("#node-payment.down")
	p.Shows("#status", "Running…")

	p.click("#stop")
	p.WaitText("#status", "^Stopped")
	p.Shows("#diagram .down", "")
	p.orderThroughForm("sku", "lamp")
	p.WaitText("#orders td:nth-child(2)", `^CONFIRMED\|CONFIRMED\|CONFIRMED$`)

	p.press("#run", "success")
	p.Shows("#status", "Passed")
}
