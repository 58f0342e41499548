package mark

import (
	"context"
	"time"

	"outbox-relay/internal/support/backoff"
	"outbox-relay/router"
)

// A row is read back soon after its commit, and deleted much later. This file keeps it if its topic has gone meanwhile.

// topicsPoll is how often retention asks whether the topics are confirmed.
const topicsPoll = 20 * time.Millisecond

// Topics says what has become of the topics that the relay has written. Its methods do not block, and are safe for
// concurrent use.
type Topics interface {
	// Confirmed reports whether Kafka has just been asked, and a possible loss is recorded for each re-created topic.
	// If not, it has Kafka asked.
	Confirmed() bool
	// Absent reports whether Kafka no longer shows a written topic, and AnyAbsent whether there is such a topic.
	Absent(topic string) bool
	AnyAbsent() bool
}

// mayDelete reports whether rows whose delay is over may be deleted. The topics come first, since asking for them can
// open a possible loss.
func (o *Options) mayDelete() bool {
	return (o.Topics == nil || o.Topics.Confirmed()) && o.Undisturbed()
}

// lacksTopic reports whether the current row would be deleted after a delay although its topic is absent. That is no
// possible loss, because obsolete topics are deleted too. So the row is left to the sweeper, which lists it.
func (f *follower) lacksTopic(t *followedTable) bool {
	o := f.m.o
	if f.m.delay == 0 || o.Topics == nil || !o.Topics.AnyAbsent() {
		return false
	}
	var err error
	if f.routes == nil {
		f.routes, err = router.New(*o.Routes)
	}
	if err == nil && t.routed == nil {
		t.routed, err = o.bind(f.routes, f.row.Table)
	}
	if err != nil { // it may be any topic
		return true
	}
	outcome, _ := f.routes.Route(t.routed, f.row.Cells, router.Meta{CommitMicros: f.micros}, 0, &f.rec)
	return outcome != router.Ignored && o.Topics.Absent(f.rec.Topic)
}

// confirmed returns the expired rows once the topics are confirmed, or none if that has opened a possible loss.
func (s *sweep) confirmed(ctx context.Context, expired []*row) ([]*row, error) {
	o := s.c.o
	if o.Topics == nil || len(expired) == 0 || s.filter == nil { // the rows of an archive were released before
		return expired, nil
	}
	began := time.Now()
	for !o.Topics.Confirmed() {
		if err := backoff.Sleep(ctx, topicsPoll); err != nil {
			return nil, err
		}
	}
	s.rested = s.rested.Add(time.Since(began)) // waiting is no work
	if !s.c.allowed() || o.Audit != nil && o.Audit.ReleasedThrough(s.t.Name).IsZero() {
		return nil, nil
	}
	return expired, nil
}
