package publisher

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/sink"
)

// state is what the publisher knows at one moment, for Stats and the metrics.
type state struct {
	// Stalled and Silent are not set yet, and LastError may have been resolved long ago. Unreachable is why there is no
	// producer id, the first thing that the publisher requests.
	sink.Stats

	LastErrorAt time.Time
	// Stalls are the topics with records that cannot be published now, sorted by name.
	Stalls []Stall
	// AgeRatio is the highest age of a record, waiting or acknowledged in the last five minutes, as a fraction of the
	// age at which its topic deletes or rejects records. Only records under [KeepAll] count.
	AgeRatio float64
	Brokers  int // see Publisher.brokers
}

// Stall describes a stalled topic.
type Stall struct {
	Topic string
	// Reason is one of the Stall constants.
	Reason string
	Since  time.Time
	// Partitions are the stalled partitions, or empty if the whole topic is stalled.
	Partitions []int32
	// Err is the latest error that caused the stall. It may be nil.
	Err error
}

// Stats returns the current state, with the steps that resolve each stall. It holds the lock briefly.
//
// LastError is nil once the publisher has recovered from that error. By default a broker is pinged after 5 s of
// silence, so a LastAnswer over 10 s ago means that Kafka is unreachable, even if there is nothing to send.
func (p *Publisher) Stats() sink.Stats {
	s := p.state()
	if s.recovered(time.Now()) {
		s.LastError = nil
	}
	s.Silent = len(s.Connected) == 0 && s.LastErrorAt.After(s.LastAnswer) && errors.As(s.LastError, new(*conn.Error))

	if len(s.Stalls) > 0 {
		commands := p.opts.conn.Commands(p.opts.Brokers) // may read the client's certificate, so not once for each topic
		s.Stalled = make([]problem.Problem, len(s.Stalls))
		for i, stall := range s.Stalls {
			s.Stalled[i] = p.opts.stallProblem(stall, commands, s.Brokers)
		}
	}
	return s.Stats
}

// recovered reports whether the last error is over: a broker has responded since, every record that was waiting at the
// time is acknowledged, and nothing holds back newer records.
func (s *state) recovered(now time.Time) bool {
	hindered := len(s.Stalls) > 0 || s.Throttled || s.Unreachable != nil
	return !hindered && s.LastAnswer.After(s.LastErrorAt) && s.OldestAge < now.Sub(s.LastErrorAt)
}

// state collects the current state under the lock.
func (p *Publisher) state() state {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()

	s := state{
		Records: p.outstanding + p.txn.uncommittedLocked(), Bytes: p.chunks.used + p.chunks.uncounted,
		Unreachable: p.producerIDErr, LastAnswer: p.respondedAt, LastError: p.lastErr, LastErrorAt: p.lastErrAt,
		Brokers:   p.brokers,
		Connected: []string{}, // nil would mean a sink without brokers
	}
	if s.Records > 0 {
		s.OldestAge = p.txn.oldestAgeLocked(now)
	}
	if p.txn != nil {
		if err := p.txn.coordinator.Fault(); err != nil {
			s.LastError, s.LastErrorAt = err, now
		}
	}
	failing := p.failingBrokersLocked(now)
	s.LastError = failing.Extend(s.LastError)
	if now.Before(p.throttledUntil) {
		s.Throttled = true
		s.Warnings = append(s.Warnings, quotaWarning)
	}
	if p.parking != nil {
		s.ParkedKeys = len(p.parking.keys)
	}

	for _, t := range p.topics {
		ratio := p.worstAgeRatioLocked(t, now)
		s.AgeRatio = max(s.AgeRatio, ratio)
		if ratio >= oldAgeRatio {
			s.Warnings = append(s.Warnings, t.ageWarning())
		}

		// A topic counts as stalled only while something waits for it. The partition that has been stuck longest provides the
		// reason, unless the whole topic is stalled.
		waiting := len(t.unrouted) > 0
		if waiting {
			s.OldestAge = max(s.OldestAge, now.Sub(t.unrouted[0].openedAt))
		}
		stall := Stall{Topic: t.name}
		for _, part := range t.parts {
			if len(part.queue) > 0 {
				s.OldestAge = max(s.OldestAge, now.Sub(part.queue[0].openedAt))
			} else if !part.awaitsMarker {
				continue
			}
			waiting = true
			if part.stall != "" {
				stall.Partitions = append(stall.Partitions, part.index)
				if since := part.stuckSince(); stall.Reason == "" || since.Before(stall.Since) {
					stall.Reason, stall.Since, stall.Err = part.stall, since, failing.Extend(part.stallErr)
				}
			}
		}
		switch {
		case !waiting:
			continue
		case t.stall != "":
			stall = Stall{Topic: t.name, Reason: t.stall, Since: t.stalledSince, Err: t.stallErr}
		case stall.Reason == "" && p.producerIDErr != nil:
			stall.Reason, stall.Since, stall.Err = StallProducerID, p.lastErrAt, p.producerIDErr
		}
		if stall.Reason != "" {
			s.Stalls = append(s.Stalls, stall)
		}
	}

	for _, n := range p.nodes {
		for _, snd := range n.senders {
			if snd != nil && snd.link != nil && !snd.link.Dead() && !slices.Contains(s.Connected, n.addr) {
				s.Connected = append(s.Connected, n.addr)
			}
		}
	}

	slices.Sort(s.Connected)
	slices.SortFunc(s.Warnings, func(a, b problem.Problem) int { return strings.Compare(a.What, b.What) })
	slices.SortFunc(s.Stalls, func(a, b Stall) int { return strings.Compare(a.Topic, b.Topic) })

	// A change of leader is routine. It is over once no record from before the error is waiting.
	if len(s.Stalls) == 0 && s.OldestAge < now.Sub(s.LastErrorAt) && leaderMoved(s.LastError) {
		s.LastError, s.LastErrorAt = nil, time.Time{}
	}
	return s
}

// stuckSince returns when a stalled partition stopped making progress. A partition whose leader is silent counts as
// stalled only after several timeouts, but the outage began when its oldest batch could not be delivered.
func (part *partition) stuckSince() time.Time {
	if part.stall == StallPoison || len(part.queue) == 0 || part.queue[0].openedAt.After(part.stalledSince) {
		return part.stalledSince
	}
	if part.ackedAt.After(part.queue[0].openedAt) { // the batch had been waiting for its turn in a backlog
		return part.ackedAt
	}
	return part.queue[0].openedAt
}

// noteErrorLocked records an error for Stats, and as the cause of a stall that follows.
func (p *Publisher) noteErrorLocked(err error) {
	p.lastErr, p.lastErrAt = err, time.Now()
	if e, ok := errors.AsType[*conn.Error](err); ok {
		p.failedBrokers[e.Addr] = failedBroker{e, p.lastErrAt}
	}
}

// failedBroker is the latest failure to connect to a broker.
type failedBroker struct {
	err *conn.Error
	at  time.Time
}

// failingBrokersLocked returns the brokers that the publisher cannot connect to. A broker that leads no partition is
// not dialed again, so its failure counts only for a while.
func (p *Publisher) failingBrokersLocked(now time.Time) conn.Failures {
	const remembered = 30 * time.Second
	failing := conn.Failures{}
	for addr, last := range p.failedBrokers {
		if now.Sub(last.at) < remembered {
			failing[addr] = last.err
		}
	}
	return failing
}

// leaderMoved reports whether err is one that every new topic or restart of a broker can cause.
func leaderMoved(err error) bool {
	return errors.Is(err, sarama.ErrNotLeaderForPartition) || errors.Is(err, sarama.ErrLeaderNotAvailable) ||
		errors.Is(err, sarama.ErrUnknownTopicOrPartition)
}
