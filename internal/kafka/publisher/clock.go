package publisher

import (
	"context"
	"sync"
	"time"

	"outbox-relay/internal/kafka/conn"
)

const (
	// watchEvery is how often requests in flight are checked.
	watchEvery = 500 * time.Millisecond
	// staleAfter is the age of a request at which the leaders of its partitions are looked up again.
	staleAfter = 2 * time.Second
	// abandonAfter is how long a request may stay in flight once sending is no longer allowed. With watchEvery, it is
	// less than the two seconds between the end of a leader lease and the earliest takeover.
	abandonAfter = time.Second
)

// clock runs timed work: retrying delayed partitions, ending an old transaction and checking requests in flight. Its
// one timer is stopped while nothing waits.
type clock struct {
	timer *time.Timer
	// mu guards at. It may be taken under Publisher.mu.
	mu sync.Mutex
	at time.Time // when the timer fires; zero while stopped
}

func newClock() *clock {
	c := &clock{timer: time.NewTimer(time.Hour)}
	c.timer.Stop()
	return c
}

// arm schedules a tick no later than at. It ignores a zero time.
func (c *clock) arm(at time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	firesInTime := !c.at.IsZero() && !c.at.After(at)
	if at.IsZero() || firesInTime {
		return
	}
	c.at = at
	c.timer.Reset(max(time.Until(at), 0))
}

// runClock ticks whenever the clock's timer fires, until ctx ends.
func (p *Publisher) runClock(ctx context.Context) {
	c := p.clock
	defer c.timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.timer.C:
		}
		c.mu.Lock()
		c.at = time.Time{}
		c.mu.Unlock()
		p.tick(time.Now())
		p.abandonUnlessAllowed(time.Now())
	}
}

// tick does the work that is due, and arms the clock for whatever still waits.
func (p *Publisher) tick(now time.Time) {
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()
	if p.txn != nil {
		p.clock.arm(p.txn.checkAgeLocked(now))
	}

	rest := p.delayed[:0]
	for _, part := range p.delayed {
		if now.Before(part.notBefore) {
			rest = append(rest, part)
			p.clock.arm(part.notBefore)
			continue
		}
		part.delayed = false
		p.advanceLocked(part)
	}
	clear(p.delayed[len(rest):])
	p.delayed = rest

	if p.checkRequestsLocked(now) {
		p.clock.arm(now.Add(watchEvery))
	} else {
		p.watching = false
	}
}

// startWatchLocked starts the periodic check of requests in flight.
func (p *Publisher) startWatchLocked(now time.Time) {
	if !p.watching {
		p.watching = true
		p.clock.arm(now.Add(watchEvery))
	}
}

// checkRequestsLocked looks for requests without a response, and reports whether any request or dial is in progress. An
// unresponsive broker may keep its connections open. Once its partitions have another leader, the connection is closed,
// so that their batches can go there.
func (p *Publisher) checkRequestsLocked(now time.Time) bool {
	busy := false
	for _, n := range p.nodes {
		for _, s := range n.senders {
			if s == nil {
				continue
			}

			silent := false
			if s.dialing != nil {
				busy = true
				silent = now.Sub(s.dialedAt) >= staleAfter
			}
			for i, r := range s.requests {
				busy = true
				// Responses arrive in order, so only the oldest request can time out.
				if i == 0 && r.timedOutLocked(now) {
					s.closeTimedOutLocked(r.link)
				}
				if r.sentAt.IsZero() || now.Sub(r.sentAt) < staleAfter {
					continue
				}

				silent = true
				for _, part := range r.parts {
					if part.leader != n.id && part.leader != unknownLeader {
						r.link.Cut()
					}
					p.scheduleRefreshLocked(part.topic, 0)
				}
			}

			if silent {
				for _, part := range s.ready { // they may have another leader by now
					p.scheduleRefreshLocked(part.topic, 0)
				}
			}
		}
	}
	return busy
}

// abandonUnlessAllowed closes the connections with unanswered requests while Hooks.Allowed returns false. Another
// instance may be about to take over, and the kernel must not deliver those requests after that instance's records.
func (p *Publisher) abandonUnlessAllowed(now time.Time) {
	var unanswered []*conn.Link
	p.mu.Lock()
	for _, n := range p.nodes {
		for _, s := range n.senders {
			if s == nil || len(s.requests) == 0 {
				continue
			}
			if oldest := s.requests[0]; !oldest.sentAt.IsZero() && now.Sub(oldest.sentAt) >= abandonAfter {
				unanswered = append(unanswered, oldest.link)
			}
		}
	}
	p.mu.Unlock()

	if len(unanswered) > 0 && !p.opts.Allowed() {
		for _, link := range unanswered {
			link.Cut()
		}
	}
}

// timedOutLocked reports whether a connection's oldest request has timed out. Writing a large request may take longer,
// as long as it makes progress.
func (r *request) timedOutLocked(now time.Time) bool {
	timeout := responseTimeout<<r.sender.timeouts + r.sender.extraTimeout
	if now.Sub(r.sender.pausedUntil) <= timeout { // a throttling broker does not read the connection until then
		return false
	}

	// The time counts from the last sign of progress: the start of this request, an earlier response, or a write.
	return !r.sentAt.IsZero() && now.Sub(r.sentAt) > timeout && now.Sub(r.sender.respondedAt) > timeout &&
		now.Sub(r.pipe.LastWrite()) > timeout
}

// closeTimedOutLocked closes a connection whose oldest request has timed out. The timeout doubles until a response
// arrives, because the bytes may be crossing a slow link beyond a proxy.
func (s *sender) closeTimedOutLocked(l *conn.Link) {
	s.timeouts = min(s.timeouts+1, maxDoublings)
	for _, r := range s.requests {
		r.timedOut = r.timedOut || r.link == l
	}
	l.Cut()
}
