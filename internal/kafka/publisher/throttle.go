package publisher

import (
	"fmt"
	"time"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/problem"
)

// A broker enforces a quota by asking for a pause in its response, and by ignoring the connection for that long.
// Without the pause, the next request would look as if it had timed out.

const (
	// defaultMaxThrottle bounds the pause that a broker can request (KIP-219). With a quota far below the load, a broker
	// requests minutes and ignores the connection for that long, even if the quota is lifted.
	defaultMaxThrottle = 15 * time.Second
	// shortThrottle is the shortest pause that is reported as an error.
	shortThrottle = 500 * time.Millisecond
	// throttleMemory is how long after a pause the publisher still counts as throttled.
	throttleMemory = 30 * time.Second
)

var quotaWarning = problem.Problem{
	Code: problem.KafkaWarning, Reason: "quota", What: "a Kafka quota is slowing down publishing",
	Steps: problem.Hint("raise producer_byte_rate or request_percentage for the relay's user or client id"),
}

// throttleLocked pauses a sender as its broker requests.
func (p *Publisher) throttleLocked(s *sender, l *conn.Link, pause time.Duration) {
	if until := time.Now().Add(min(pause, p.opts.MaxThrottle)); until.After(s.pausedUntil) {
		s.pausedUntil = until
	}
	if pause > 0 {
		p.throttledUntil = s.pausedUntil.Add(throttleMemory)
	}
	if pause > p.opts.MaxThrottle {
		// The broker ignores this connection for the whole pause, so throttleWait replaces it after MaxThrottle.
		s.ignoredLink = l
	}
	if pause >= shortThrottle {
		p.noteErrorLocked(fmt.Errorf("broker %s throttles the relay for %v: the producer quota is exceeded",
			s.node.addr, pause))
	}
}

// throttleWait returns how long the sender must still wait. Once the pause is over, it also closes the ignoredLink, if
// any, so that the sender dials a new connection.
func (s *sender) throttleWait() time.Duration {
	s.p.mu.Lock()
	defer s.p.mu.Unlock()
	if rest := time.Until(s.pausedUntil); rest > 0 {
		return rest
	}
	if s.ignoredLink != nil {
		s.ignoredLink.Cut()
		s.ignoredLink = nil
	}
	return 0
}
