package main

import (
	_ "embed"
	"fmt"
	"testing"
)

//go:embed testdata/layout.js
var layoutFaults string

func TestPageFitsItsWindow(t *testing.T) {
	p := openPage(t)

	// These scenarios have the longest texts, and the most nodes and tables. The widths include those just above the
	// points at which the layout changes.
	for _, scenario := range []string{"resolve-order", "dead-worker", "rebalance", "redrive"} {
		p.press("#step", scenario)
		p.Shows("#status", "Paused after step 1")
		for _, width := range []int{320, 360, 760, 800, 1080, 1100, 1400} {
			p.Emulate(width, 2400, "light")
			if faults := p.Eval("%s", layoutFaults); faults != "" {
				t.Errorf("%s at %d px:\n%s", scenario, width, faults)
			}
			p.Screenshot(fmt.Sprintf("%s-%d", scenario, width))
		}
	}
}

func TestPageKeepsTheFocus(t *testing.T) {
	p := openPage(t)
	focus := func(selector string) { p.Eval(`document.querySelector(%q).focus()`, selector) }
	hasFocus := func(selector string) {
		t.Helper()
		if p.Eval(`document.activeElement.matches(%q)`, selector) != "true" {
			t.Fatalf("the focus is on %s, want %s", p.Eval("document.activeElement.cloneNode().outerHTML"), selector)
		}
	}

	focus("#step")
	for _, done := range []string{"1", "2"} {
		p.PressEnter()
		p.WaitText("#status", "Paused after step "+done)
		hasFocus("#step")
	}

	const link = "#trace tr:nth-child(4) td:nth-child(2) button"
	focus(link)
	for _, followed := range []string{"ChargePayment", "", "ChargePayment"} {
		p.PressEnter()
		p.Shows("#trace .followed td:nth-child(3)", followed)
		hasFocus(link)
	}

	// The row changes while its link has the focus.
	p.click("#run")
	p.WaitText("#status", "Passed")
	hasFocus(link)

	focus("#place")
	for _, orders := range []string{`^\w+\|\w+$`, `^\w+\|\w+\|\w+$`} {
		p.PressEnter()
		p.WaitText("#orders td:nth-child(2)", orders)
		p.WaitText("#placed", "accepted")
		hasFocus("#place")
	}

	// A button that disappears passes the focus to its order.
	p.press("#step", "cancel-order")
	focus("#orders .cancel")
	p.PressEnter()
	p.WaitText("#orders td:nth-child(3)", "^COMPENSATING$")
	hasFocus("#orders td:first-child button")
}
