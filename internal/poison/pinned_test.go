package poison

import (
	"testing"
	"time"

	"outbox-relay/internal/testkit/pinned"
	"outbox-relay/router"
)

// Dead letters stay in their topic, and a later release redrives them and compares the hash with their rows.
func TestPinnedDeadLetterHeaders(t *testing.T) {
	t.Parallel()
	headersOf := func(rec *router.Record, poison *Poison) (headers [][2]any) {
		for _, h := range NewDeadLetter(rec, poison, "dead", "orders", time.Unix(1, 0)).Headers {
			header := [2]any{h.Key, nil}
			if h.Value != nil {
				header[1] = string(h.Value)
			}
			headers = append(headers, header)
		}
		return headers
	}

	rec := &router.Record{Topic: "events", Partition: router.AnyPartition, Value: []byte("abc")}
	poison := &Poison{Reason: "too_large", Table: "shop.outbox", Position: "a:7#1"}
	pinned.JSON(t, headersOf(rec, poison), `
		[["dead-letter-reason","too_large"],["dead-letter-error","too_large"],["dead-letter-topic","events"],
		["dead-letter-table","shop.outbox"],["dead-letter-size","3"],["dead-letter-sha256",
		"ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"],["dead-letter-relay","orders"],
		["outbox-relay-position","a:7#1"]]`)

	rec = &router.Record{Partition: 3, PartitionKey: []byte("k"), TimestampMillis: 5, Position: []byte("a:7#1")}
	poison.Reason = string(router.ReasonInvalidTimestamp)
	pinned.JSON(t, headersOf(rec, poison), `
		[["dead-letter-reason","invalid_timestamp"],["dead-letter-error","invalid_timestamp"],["dead-letter-topic",
		""],["dead-letter-table","shop.outbox"],["dead-letter-size","0"],["dead-letter-sha256",null],
		["dead-letter-relay","orders"],["dead-letter-timestamp","5"],["dead-letter-partition","3"],
		["dead-letter-partition-key","k"],["dead-letter-position","a:7#1"]]`)

	pinned.JSON(t, []string{headerSubject, headerRule, headerID}, `
		["dead-letter-subject","dead-letter-rule","dead-letter-id"]`)
}
