package lab

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"net/http/httptest"
	"slices"

	"outbox-relay/internal/testkit/otlptest"
)

// clientSpan is the id of the span that sends an order.
const clientSpan = "0000000000000001"

// Span is a span of the distributed trace of an order. Times are milliseconds.
type Span struct {
	Service  string `json:"service"`
	Name     string `json:"name"`
	Parent   string `json:"parent"` // the parent's name; empty for the request, or if the parent has not arrived
	Start    int64  `json:"start"`  // since the first span
	Duration int64  `json:"duration"`
	Failed   bool   `json:"failed"`
}

// collector receives the spans of the relay and the services.
type collector struct {
	otlptest.Receiver
	server *httptest.Server
}

func startCollector() *collector {
	c := &collector{}
	c.server = httptest.NewServer(&c.Receiver)
	return c
}

func (c *collector) Close() error {
	c.server.Close()
	return nil
}

// traceID derives the id of a request's trace from its Idempotency-Key, so that retries belong to the same trace.
func traceID(key string) string { return fmt.Sprintf("%.16x", sha256.Sum256([]byte(key))) }

func traceparent(key string) string { return "00-" + traceID(key) + "-" + clientSpan + "-01" }

// spans returns the spans of a trace that have arrived, in the order of their start.
func (c *collector) spans(trace string) []Span {
	received := slices.DeleteFunc(c.Spans(), func(s otlptest.Span) bool { return s.TraceID != trace })
	slices.SortFunc(received, func(a, b otlptest.Span) int { return a.Start.Compare(b.Start) })
	names := map[string]string{}
	for _, s := range received {
		names[s.SpanID] = s.Name
	}
	var spans []Span
	for _, s := range received {
		spans = append(spans, Span{
			Service: s.Attributes["service.name"], Name: s.Name, Parent: names[s.ParentID], Failed: s.Failed,
			Start: s.Start.Sub(received[0].Start).Milliseconds(), Duration: s.End.Sub(s.Start).Milliseconds(),
		})
	}
	return spans
}

// traced waits for spans, each written as "parent > child".
func traced(links ...string) action {
	return eventually(func(_ context.Context, r *Run) error {
		spans := r.collector.spans(traceID(r.key))
		for _, link := range links {
			if !slices.ContainsFunc(spans, func(s Span) bool { return cmp.Or(s.Parent, "client")+" > "+s.Name == link }) {
				return fmt.Errorf("none of the trace's %d spans is %q", len(spans), link)
			}
		}
		return nil
	})
}
