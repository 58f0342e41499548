package outbox

import (
	"slices"
	"testing"

	"outbox-relay/internal/testkit/pinned"
)

func TestPinnedRow(t *testing.T) {
	t.Parallel()
	values, err := Writer{Source: "shop"}.values(t.Context(), Event{
		AggregateType: "order", AggregateID: "7", Type: "OrderCreated", IdempotencyKey: "key",
		Payload: map[string]any{"text": "<&>\u2028é", "amount": 1.5},
		Headers: map[string]string{"tenant": "<&>\u2028é"},
	})
	want := []any{
		"order", "7", "OrderCreated", `{"amount":1.5,"text":"\u003c\u0026\u003e\u2028é"}`,
		"key", `{"source":"shop","tenant":"\u003c\u0026\u003e\u2028é"}`,
	}
	if err != nil || !slices.Equal(values, want) {
		t.Errorf("the row is %q, %v; want %q", values, err, want)
	}
}

func TestPinnedHeaders(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, []string{HeaderID, HeaderType, HeaderSource}, `["idempotency_key","event_type","source"]`)

	if got, err := (Writer{}).headers(t.Context(), Event{}); err != nil || string(got) != "{}" {
		t.Errorf("an event without headers has %s, %v; want {}", got, err)
	}
}
