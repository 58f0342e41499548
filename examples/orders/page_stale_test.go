package main

import (
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

func TestPageSaysThatItsServerDoesNotRespond(t *testing.T) {
	p := openPage(t)
	p.press("#step", "refund-fails")

	for _, outage := range []struct {
		name       string
		begin, end func()
	}{
		{"gone", func() { p.proxy.Refuse(true); p.proxy.Cut() }, func() { p.proxy.Refuse(false) }},
		{"hanging", func() { p.proxy.Freeze(); p.click("#step") }, p.proxy.Thaw},
	} {
		p.WaitText("#alerts", "OrdersCompensationFailed")
		failed := p.failedAlertRequests()
		outage.begin()
		p.WaitText("#offline:not([hidden])", `^The shop does not respond\. These figures are from .*\d`)
		p.WaitFor(".stale")
		p.Shows("#status", "No response from the shop")
		p.Shows("#diagram .up", "")
		p.Shows("button:is(#run, #step, #stop, #place, .operation)"+available, "")

		// By the second failed request, the page has shown the result of the first.
		sandbox.Eventually(t, "failed requests for alerts", func() bool { return p.failedAlertRequests() >= failed+2 })
		p.Shows("#alerts b", "⚠ OrdersCompensationFailed")
		p.Shows("#orders td:nth-child(2)", "PENDING")
		p.Screenshot("server-" + outage.name)

		outage.end()
		p.WaitFor("body:not(.stale) #offline[hidden]")
		p.WaitFor("#node-kafka.up")
		p.WaitText("#status", "^Paused after step")
		p.Shows("#problem", "")
	}
}

// failedAlertRequests counts the page's requests for alerts that got no response.
func (p shopPage) failedAlertRequests() int {
	p.Eval(`performance.setResourceTimingBufferSize(1e6)`)
	return len(p.Eval(`performance.getEntriesByName(new URL("api/alerts", location).href)
		.filter((entry) => entry.responseStatus === 0).map(() => "x").join("")`))
}
