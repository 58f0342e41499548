package poison_test

import (
	"testing"
	"time"

	"outbox-relay/internal/poison"
	"outbox-relay/router"
)

// fix and verify find the row of a dead letter by the plain number.
func TestADeadLetterWithAZerofillIDNamesItsRow(t *testing.T) {
	t.Parallel()
	position := router.Header{Key: router.PositionHeader, Value: []byte("g#0")}
	bad := &poison.Poison{Reason: "too_large", Position: "g#0"}
	for _, c := range []struct{ header, value, wantID string }{
		{"00042", "v", "42"},
		{"x", `{"specversion":"1.0","id":"00042","source":"/s"}`, "42"},
		{"10042", "v", ""},
	} {
		rec := &router.Record{
			Topic: "t", Value: []byte(c.value), ID: []byte("42"), Partition: router.AnyPartition,
			Headers: []router.Header{{Key: "id", Value: []byte(c.header)}, position},
		}
		letter := poison.NewDeadLetter(rec, bad, "dead", "orders", time.Now())
		letter.ID = nil // Kafka does not store this field

		if info, _ := poison.ReadDeadLetter(letter); info.ID != c.wantID {
			t.Errorf("%+v: the dead letter has the id %q", c, info.ID)
		}
		if got, err := poison.Redrive(letter); err != nil || len(got.Headers) != len(rec.Headers) {
			t.Errorf("%+v: redriven as %+v, %v", c, got, err)
		}
	}
}
