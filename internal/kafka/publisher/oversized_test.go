package publisher_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"outbox-relay/internal/kafka/publisher"
)

func TestGzipIsAdvisedOnlyForARecordThatWouldThenFit(t *testing.T) {
	t.Parallel()
	const limit = 100_000
	repetitive := bytes.Repeat([]byte("0123456789"), limit)
	for name, c := range map[string]struct {
		codec  string
		value  []byte
		advise bool
	}{
		"repetitive":           {"none", repetitive, true},
		"just small enough":    {"none", append(noise(limit*9/10), repetitive...), true},
		"smaller, but too big": {"none", append(noise(limit), repetitive...), false},
		"random":               {"none", noise(2 * limit), false},
		"already compressed":   {"snappy", bytes.Repeat(repetitive, 4), false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster, brokers := fake(t, kfake.NumBrokers(1))
			if err := cluster.CreateTopic("t", 1, map[string]string{"max.message.bytes": "100000"}); err != nil {
				t.Fatal(err)
			}
			rec := record("t", "k", 1)
			rec.Value = c.value

			h := start(t, brokers, withCompression(c.codec))
			bad, atOnce := errors.AsType[*publisher.PoisonError](h.p.Publish(t.Context(), rec, 1))
			if !atOnce {
				bad = h.awaitPoison(patience)
			}
			if bad.Reason != publisher.ReasonTooLarge || strings.Contains(bad.Error(), "gzip") != c.advise {
				t.Fatalf("got %v", bad)
			}

			if c.advise {
				h = start(t, brokers, withCompression("gzip"))
				h.sendPadded("t", "k", c.value)
				h.drain(patience)
			}
		})
	}
}
