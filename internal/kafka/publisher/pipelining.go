package publisher

import (
	"strings"
	"time"
)

// This file decides when a sender may send a request before the responses to its earlier requests have arrived.
//
// A broker handles the requests of one connection one at a time. If the broker is near, a second small request would
// only wait in its socket, so the sender waits and collects a larger batch instead. If the broker is distant, most of
// the wait is the network's round trip, during which the broker is idle. The sender then sends the small batches of
// other partitions early.
//
// For example, with a round trip of 10 ms and a broker that takes 2 ms for a request, an early request may follow the
// previous request after 2 ms. It reaches the broker just as the broker has finished with the previous one.

const (
	// minPipelined is the uncompressed size from which a request is large. A large request does not wait for responses,
	// unless maxInFlight requests are in flight.
	minPipelined = sendThreshold
	maxInFlight  = 3

	// maxEarly is the number of requests in flight at which no more early requests are sent.
	maxEarly = 8
	// shortTimeout replaces produceTimeout for the small requests to a distant broker. When a replica dies, the broker
	// lets each request that needs the replica time out in turn. Together, those timeouts add up to produceTimeout.
	shortTimeout = produceTimeout / maxEarly

	// briefPause is how late a response may be before the early requests stop. Brokers often pause for that long, and a
	// record that waited for the end of the pause would then need a further round trip.
	briefPause = 10 * time.Millisecond

	// distantRoundTrip is the shortest round trip at which early requests are sent.
	distantRoundTrip = time.Millisecond
	// roundTripProbes is how often a new connection to a distant broker measures the round trip.
	roundTripProbes = 3
)

// responseTime divides the time that a connection's responses take between the network and the broker.
type responseTime struct {
	network time.Duration // the shortest round trip of any request
	broker  time.Duration // a moving average of the rest, which includes replication and waiting behind other requests
}

// measureResponseTime times a request that costs the broker nothing. A slow response is measured again, so that a busy
// moment is not mistaken for distance.
func measureResponseTime(probe func() error, now func() time.Time) (responseTime, error) {
	var shortest time.Duration
	for i := range roundTripProbes {
		began := now()
		if err := probe(); err != nil {
			return responseTime{}, err
		}
		if took := now().Sub(began); i == 0 || took < shortest {
			shortest = took
		}
		if shortest < distantRoundTrip {
			break
		}
	}

	// The broker counts as slow until a response shows otherwise.
	return responseTime{network: shortest, broker: shortest}, nil
}

// record updates the estimates with the time that a produce request took from sending to its response.
func (t *responseTime) record(took time.Duration) {
	t.network = min(t.network, took)

	// The cap lets the average recover quickly from one long pause of the broker.
	inBroker := min(took-t.network, 2*t.network)
	t.broker += (inBroker - t.broker) / 8
}

// distant reports whether the network is slow enough for early requests, and takes longer than the broker does.
func (t *responseTime) distant() bool { return t.network >= distantRoundTrip && t.broker < t.network }

// timeoutFor returns how long the broker may wait for replicas before it responds to r. The partitions on a slowConn
// already lack replicas, and hold up no healthy partition, so they get the ordinary timeout.
func (t *responseTime) timeoutFor(r *request) time.Duration {
	if t.distant() && r.size < minPipelined && !r.parts[0].awaitsReplicas && !isRedpanda(r.sender.p.opts.Cluster.ID()) {
		return shortTimeout
	}
	return produceTimeout
}

// isRedpanda recognizes the prefix that Redpanda adds to its cluster id. On Kafka, an expired timeout only ends the
// wait. Redpanda treats it as failed replication and the leader steps down, so shortTimeout would turn a brief pause of
// a disk into an election. Redpanda also needs no short timeout, because it does not wait for a dead replica.
func isRedpanda(clusterID string) bool { return strings.HasPrefix(clusterID, "redpanda.") }

// retryAfterShortTimeoutLocked resends a head on the slowConn. It reports no error, because a follower's ordinary pause
// is enough to exceed shortTimeout.
func (p *Publisher) retryAfterShortTimeoutLocked(part *partition) {
	part.queue[0].maybeAppended = true // the leader has appended it
	part.awaitsReplicas = true
	p.retryLaterLocked(part, classTransient)
	p.assignSenderLocked(part)
}

// earlyAt returns the time from which a small request may follow the requests in flight, of which there must be at
// least one. It returns false if the request must wait for a response.
func (t *responseTime) earlyAt(inFlight []*request, now time.Time) (time.Time, bool) {
	if !t.distant() || len(inFlight) >= maxEarly {
		return time.Time{}, false
	}
	for _, r := range inFlight {
		if r.size >= minPipelined { // a backlog is being cleared, and large batches do that best
			return time.Time{}, false
		}
	}

	oldest, newest := inFlight[0], inFlight[len(inFlight)-1]
	if late := now.Sub(oldest.sentAt) > t.network+2*t.broker+briefPause; late {
		return time.Time{}, false
	}

	// The second term spreads the requests over a very long round trip.
	return newest.sentAt.Add(max(t.broker, t.network/maxEarly)), true
}

// shouldSend reports whether to send a request now. If an early request is due later, it arranges to wake the sender
// then.
func (s *sender) shouldSend() bool {
	s.p.mu.Lock()
	defer s.p.mu.Unlock()

	anyReady, size := false, 0
	for _, part := range s.ready {
		if part.sender != s { // the partition has moved to another sender
			continue
		}
		anyReady = true
		size += part.unsentBytes
		if len(s.requests) == 0 || size >= minPipelined {
			return len(s.requests) < maxInFlight
		}
	}
	if !anyReady {
		return false
	}

	// The request would be small, and others are in flight. Unless it may go early, the next response wakes the sender.
	now := time.Now()
	at, ok := s.responseTime.earlyAt(s.requests, now)
	if ok && at.After(now) {
		s.earlyTimer.Reset(at.Sub(now))
		return false
	}
	return ok
}
