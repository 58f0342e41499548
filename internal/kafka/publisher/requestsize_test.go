package publisher_test

import (
	"bytes"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

// sendPadded publishes a record with more bytes in its value.
func (h *harness) sendPadded(topic, key string, padding []byte) {
	h.t.Helper()
	h.seq++
	r := record(topic, key, h.seq)
	r.Value = append(r.Value, padding...)
	h.send(r)
}

// awaitStall waits for a stall whose error contains all parts.
func (h *harness) awaitStall(reason string, parts ...string) {
	h.t.Helper()
	h.p.Flush()
	h.awaitStats("a stall: "+reason, patience, func(s publisher.State) bool {
		return len(s.Stalls) == 1 && s.Stalls[0].Reason == reason && containsAll(fmt.Sprint(s.Stalls[0].Err), parts...)
	})
}

func containsAll(text string, parts ...string) bool {
	for _, part := range parts {
		if !strings.Contains(text, part) {
			return false
		}
	}
	return true
}

// patience bounds a wait for something that must happen.
const patience = 90 * time.Second

func TestRecordThatFitsOnlyCompressedIsPublished(t *testing.T) {
	t.Parallel()
	k := sandbox.SharedKafka(t)
	for _, codec := range []string{"lz4", "snappy", "gzip", "zstd"} {
		topic := k.NewTopic(t, 1, nil)
		h := start(t, k.Addrs(), withCompression(codec))
		padding := bytes.Repeat([]byte("0123456789"), 200_000)
		for range 2 { // before and after the topic's limits are known
			h.publish(topic, 1, 3)
			h.sendPadded(topic, "k", padding)
			h.publish(topic, 1, 3)
			h.drain(patience)
		}
		if log := h.verify(topic)[topic]; len(log) != 14 || !bytes.HasSuffix(log[10].msg.Value, padding) {
			t.Errorf("%s: the topic has %d records, or the large one changed", codec, len(log))
		}
	}
}

//tier:long
func TestBrokerWithASmallRequestLimit(t *testing.T) {
	t.Parallel()
	const limit = 1046528
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{
		Properties: map[string]string{"socket.request.max.bytes": fmt.Sprint(limit)},
	})
	t.Run("an unknown limit stalls and names the row", func(t *testing.T) {
		topic := k.NewTopic(t, 1, nil)
		h := start(t, k.Addrs(), nil)
		h.sendPadded(topic, "k", noise(1_047_000))
		h.awaitStall(publisher.StallUnreachable, `row "id-1" of app.outbox at uuid:1#0`, "kafka.max_request_size")
	})
	for name, c := range map[string]struct {
		maxRequest, size int
		setting          string
	}{
		"a known limit makes only that row poison": {limit, 1_047_000, "kafka.max_request_size"},
		"a row above the topic's limit is poison":  {0, 2_000_000, "max.message.bytes"},
	} {
		t.Run(name, func(t *testing.T) {
			topic := k.NewTopic(t, 1, nil)
			dropped := make(chan *publisher.PoisonError, 10)
			h := start(t, k.Addrs(), func(o *setup) {
				o.Compression, o.MaxRequestSize = "lz4", c.maxRequest
				o.Judge = func(e *poison.Poison, _ *router.Record) (*router.Record, bool) {
					dropped <- causeOf(e)
					return nil, true
				}
			})
			for _, padding := range [][]byte{noise(limit - 400), noise(c.size), make([]byte, c.size), nil} {
				h.sendPadded(topic, "k", padding)
			}
			h.drain(patience)
			delete(h.published, 2)
			if n := len(h.verify(topic)[topic]); n != 3 || len(dropped) != 1 {
				t.Fatalf("%d records published, %d dropped", n, len(dropped))
			}
			if e := <-dropped; !containsAll(e.Error(), `"id-2"`, publisher.ReasonTooLarge, c.setting) {
				t.Error(e)
			}
		})
	}
}

// largestRequest publishes to a topic with two partitions and the longest name, and returns the largest request's size.
func largestRequest(t *testing.T, limit int, publish func(h *harness, topic string)) int64 {
	t.Helper()
	topic := strings.Repeat("t", 249)
	cluster, brokers := fake(t, kfake.NumBrokers(1))
	var largest atomic.Int64
	formatter := kmsg.NewRequestFormatter(kmsg.FormatterClientID("outbox-relay"))
	cluster.ControlKey(kmsg.Produce.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		largest.Store(max(largest.Load(), int64(len(formatter.AppendRequest(nil, r, 0))-4)))
		return nil, nil, false
	})
	h := start(t, brokers, func(o *setup) { o.MaxRequestSize = limit })
	publish(h, topic) // before the topic exists, so that batches are full
	if err := cluster.CreateTopic(topic, 2, nil); err != nil {
		t.Fatal(err)
	}
	h.drain(patience)
	h.verify(topic)
	return largest.Load()
}

func TestNoRequestExceedsTheConfiguredLimit(t *testing.T) {
	t.Parallel()
	const limit = 64 << 10
	n := largestRequest(t, limit, func(h *harness, topic string) { h.publish(topic, 50, 5000) })
	if n > limit || n < limit/2 {
		t.Errorf("the largest request has %d bytes", n)
	}
}

func TestBatchesAreNotPackedAboveTheLimitOfEventHubs(t *testing.T) {
	t.Parallel()
	n := largestRequest(t, 0, func(h *harness, topic string) {
		for partition := range int32(2) {
			h.seq++
			r := record(topic, "", h.seq)
			r.Partition, r.Value = partition, append(r.Value, make([]byte, 523_500)...)
			h.send(r)
		}
	})
	if n > 1046528 {
		t.Errorf("the largest request has %d bytes", n)
	}
}
