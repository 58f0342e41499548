//tier:long

package publisher_test

import (
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

const (
	distantPartitions = 24
	distantKeys       = 200 // enough to reach every partition
)

// setRoundTrip delays the traffic between every broker and its clients.
func setRoundTrip(k *sandbox.Kafka, roundTrip time.Duration) {
	for i := range k.Addrs() {
		k.Broker(i + 1).Proxy().Delay(roundTrip / 2)
	}
}

// trickleUntil publishes one small record at each interval until done returns true. It fails the test if it sees two
// batches of one partition in flight.
func (h *harness) trickleUntil(topic string, interval time.Duration, what string, done func() bool) {
	h.t.Helper()
	ticker := time.NewTicker(interval)
	defer ticker.Stop()

	for deadline := time.Now().Add(patience); !done(); <-ticker.C {
		if time.Now().After(deadline) {
			h.t.Fatalf("waiting for %s: %+v", what, h.p.State())
		}
		if n := h.p.MostBatchesInFlight(); n > 1 {
			h.t.Fatalf("%d batches of one partition are in flight", n)
		}

		h.publish(topic, distantKeys, 1)
		h.p.Flush()
	}
}

// verifyAllArrived checks that every published record is in the topic, once and in order. It removes the distance
// first, because reading the topic takes several round trips for each partition.
func (h *harness) verifyAllArrived(k *sandbox.Kafka, topic string) {
	h.t.Helper()
	h.drain(patience)
	setRoundTrip(k, 0)

	if n := len(h.verify(topic)[topic]); n != len(h.published) {
		h.t.Errorf("the topic has %d records, want %d", n, len(h.published))
	}
	h.noEpochs()
}

func TestSmallRequestsToADistantBrokerOverlap(t *testing.T) {
	t.Parallel()
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Proxied: true})
	topic := k.NewTopic(t, distantPartitions, nil)
	setRoundTrip(k, 20*time.Millisecond)
	h := start(t, k.Addrs(), nil)

	// Large requests never exceed three in flight, so a fourth request must be an early one.
	overlapped := false
	h.trickleUntil(topic, time.Millisecond, "more than three requests in flight", func() bool {
		overlapped = overlapped || h.p.RequestsInFlight(1) > 3
		return overlapped && h.ackedCount() >= 5*distantKeys
	})

	h.verifyAllArrived(k, topic)
}

// A leader fails while several small requests await their responses. The next leader must recognize the resent batches
// that were already replicated, and append the others.
func TestADistantLeaderFailsWithSeveralRequestsInFlight(t *testing.T) {
	t.Parallel()
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Brokers: 3, Proxied: true})
	topic := k.NewTopic(t, distantPartitions, nil)
	ctx := ctxTimeout(t, 10*time.Minute)

	// Requests overlap only if the round trip is longer than replication, which is slow on an overloaded machine.
	setRoundTrip(k, 200*time.Millisecond)
	h := start(t, k.Addrs(), nil)

	failLeader := func(fail func(*sandbox.Broker) error) *sandbox.Broker {
		id, err := k.Leader(ctx, topic, 0)
		sandbox.Require(t, err)
		leader := k.Broker(id)

		h.strandRequests(topic, leader)
		sandbox.Require(t, fail(leader))

		// Later records of every key queue behind the stranded batches until another broker takes over.
		h.publish(topic, distantKeys, 2*distantKeys)
		h.drain(patience)
		leader.Proxy().Unmute()
		return leader
	}

	frozen := failLeader((*sandbox.Broker).Pause)
	sandbox.Require(t, frozen.Resume())
	sandbox.Require(t, k.WaitInSync(ctx, topic))

	failLeader((*sandbox.Broker).Kill)
	_, err := k.Leader(ctx, topic, 0) // the consumer may ask either of the remaining brokers
	sandbox.Require(t, err)

	h.verifyAllArrived(k, topic)
}

// strandRequests publishes until more than three requests to a broker are in flight, and leaves the broker's proxy
// muted so that their responses are lost.
func (h *harness) strandRequests(topic string, broker *sandbox.Broker) {
	h.t.Helper()
	several := func() bool { return h.p.RequestsInFlight(broker.ID()) > 3 }

	// The interval is long so that some partitions are idle, and can be sent early, throughout a round trip.
	h.trickleUntil(topic, 15*time.Millisecond, "more than three requests without a response", func() bool {
		if !several() {
			return false
		}

		broker.Proxy().Mute()
		if several() {
			return true
		}
		broker.Proxy().Unmute() // a response arrived first
		return false
	})
}
