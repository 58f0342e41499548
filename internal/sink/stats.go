package sink

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// Stats is the state of a Sink.
type Stats struct {
	Records   int           // enqueued and not yet acknowledged
	Bytes     int64         // memory that they use
	OldestAge time.Duration // how long the oldest of them has waited
	// ParkedKeys counts keys whose records become dead letters until their earlier dead letters are redriven.
	ParkedKeys int
	Connected  []string          // connected brokers; nil for a sink without servers
	Stalled    []problem.Problem // one for each stalled topic
	// Unreachable is why the sink has not worked since it started; nil once it has.
	Unreachable error
	LastError   error
	// LastAnswer is the time of the last response from a server, also while idle; zero if there was none.
	LastAnswer time.Time
	// Warnings describe conditions that need attention but do not stop publishing.
	Warnings []problem.Problem
	// Throttled is set while a quota slows the sink, so that its commits may be late.
	Throttled bool
	// Silent is set while no server is connected, and the latest attempt has failed.
	Silent bool
}

// AddStall adds p to Stalled. That slice belongs to the caller of Sink.Stats, so a sink must not keep it.
func (s *Stats) AddStall(p problem.Problem) { s.Stalled = append(s.Stalled, p) }

// AddWarning adds p to Warnings. It appends to a copy, because the slice may belong to the sink.
func (s *Stats) AddWarning(p problem.Problem) { s.Warnings = append(slices.Clip(s.Warnings), p) }

// AddSchemaWait adds a stall for a topic that waits for its schema. It does not wait itself.
func (s *Stats) AddSchemaWait(topic string, since time.Time, err error) {
	p := problem.From(problem.TopicStalled, err).
		After(fmt.Sprintf("stalled since %s: topic %s is waiting for its schema: ", quote.UTC(since), topic))
	p.Reason, p.Topic, p.Since = "schema", topic, since.UTC()
	s.AddStall(p)
	s.LastError = errors.New(quote.Terminal(p.Line()))
}
