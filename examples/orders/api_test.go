package main

import (
	"crypto/rand"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"outbox-relay/examples/orders/internal/shop"
)

func TestBadRequestsWriteNothing(t *testing.T) {
	run := newRun(t)
	order := func(items string) string { return `{"card": "valid", "address": "home", "items": [` + items + `]}` }
	const book = `{"sku": "book", "quantity": 1}`
	for _, c := range []struct {
		method, path, body string
		status             int
		detail             string
	}{
		{"POST", "/orders", order(book) + "}", 400, "one JSON object"},
		{"POST", "/orders", order(""), 400, "required"},
		{"POST", "/orders", `{"cents": 1}`, 400, "unknown field"},
		{"POST", "/orders", `{"flow": "fast"}`, 400, "flow must be"},
		{"POST", "/orders", order(book + "," + book), 400, "once"},
		{"POST", "/orders", order(`{"sku": "book", "quantity": -1}`), 400, "1 to 1000"},
		{"POST", "/orders", order(`{"sku": "book", "quantity": 1.5}`), 400, "items.0.quantity cannot be a JSON number 1.5"},
		{"POST", "/order-requests", order(`{"sku": "children's book", "quantity": 1}`), 400, "unknown sku"},
		{"POST", "/orders", order(strings.Repeat(" ", 16<<10)), 413, "16384"},
		{"GET", "/sagas?older_than=soon", "", 400, "a duration"},
		{"POST", "/sagas/none/cancel", "", 404, "no saga"},
		{"POST", "/sagas/%ff/resolve/ChargePayment", "", 404, "no saga"},
		{"GET", "/orders/%ff", "", 404, "no such order"},
		{"PATCH", "/orders/none", `{"version": 1, "note": ""}`, 404, "no such order"},
		{"PATCH", "/orders/none", `{"version": 1}`, 400, "a note"},
		{"PATCH", "/orders/none", `{"note": "no version"}`, 400, "version"},
		{"PATCH", "/orders/none", strings.Repeat(" ", 17<<10), 413, "16384"},
	} {
		request, err := http.NewRequest(c.method, run.URL(shop.Orders)+c.path, strings.NewReader(c.body))
		must(t, err)
		request.Header.Set("Idempotency-Key", rand.Text())
		response, err := http.DefaultClient.Do(request)
		must(t, err)
		body, _ := io.ReadAll(response.Body)
		response.Body.Close()
		if response.StatusCode != c.status || !strings.Contains(string(body), c.detail) ||
			response.Header.Get("Content-Type") != "application/problem+json" {
			t.Errorf("%s %s %.100s: got %d %s", c.method, c.path, c.body, response.StatusCode, body)
		}
	}
	trace, err := run.Trace(t.Context())
	must(t, err)
	if len(trace.Orders) > 0 || trace.Counts.Events > 0 {
		t.Errorf("the requests left %+v", trace)
	}
}

func TestAlertsUseExportedMetrics(t *testing.T) {
	run := newRun(t)
	exported := map[string]bool{}
	for _, role := range shop.Services {
		values, err := run.Metrics(t.Context(), role)
		must(t, err)
		for series := range values {
			name, _, _ := strings.Cut(series, "{")
			exported[name], exported[series] = true, true
		}
	}
	used := regexp.MustCompile(`orders_\w+(\{.*?\})?`).FindAllString(string(shop.Alerts), -1)
	if len(used) == 0 {
		t.Fatal("the rules use no metric")
	}
	for _, series := range used {
		if !exported[series] {
			t.Errorf("no service exports %s", series)
		}
	}
}
