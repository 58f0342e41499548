package relay

import (
	"outbox-relay/internal/sink"
	"outbox-relay/relay/hold"
	"outbox-relay/router"
)

// Isolation holds the settings that let the relay publish other topics while some topics are stalled.
type Isolation struct {
	hold.Config

	// Rules is a fingerprint of all settings that decide a row's topic, and whether the row is published.
	Rules string
	// Router is a second instance of Rules.Router. The marker routes rows with it to find out again which rows failed.
	Router *router.Router
}

// rulesFingerprint returns Isolation.Rules, or "" without isolation.
func (o *Options) rulesFingerprint() string {
	if o.Target.Isolation == nil {
		return ""
	}
	return o.Target.Isolation.Rules
}

// isolatingSink is a Sink that can report its stalled topics and hand back their records.
type isolatingSink interface{ Isolator() sink.Isolator }

// wrapSink returns the sink that the pump must use. That is a hold.Sink in front of s.sink if topics can be isolated,
// and otherwise s.sink itself.
func (s *session) wrapSink() sink.Sink {
	s.stalls.encoder, s.stalls.exactlyOnce = s.encoder, s.committer != nil
	topics, ok := s.sink.(isolatingSink)
	if !ok {
		return s.sink
	}
	s.stalls.sink = topics.Isolator()
	s.stalls.skips.sink = s.stalls.sink

	// With exactly-once delivery, a Kafka transaction commits for all topics or for none, so no topic can be isolated.
	if s.opts.Target.Isolation == nil || s.stalls.exactlyOnce {
		return s.sink
	}
	return s.isolateTopics()
}

// isolateTopics puts a hold.Sink in front of s.sink.
func (s *session) isolateTopics() *hold.Sink {
	o := hold.SinkOptions{
		Config: s.opts.Target.Isolation.Config, Isolator: s.stalls.sink, Hooks: s.sinkHooks(), Session: holdSession{s},
		Ledger: s.stalls.held, DrainTimeout: s.opts.DrainTimeout, Logger: s.log,
	}
	holding := hold.NewSink(s.sink, o)
	s.stalls.holding = holding
	s.tasks = append(s.tasks, holding.RunReleases)

	if s.encoder != nil && o.Encoder != nil {
		// With a second encoder for held records, a record can also wait in the spool for an unavailable schema.
		s.encoder.holding = holding
	}
	return holding
}

// holdSession implements hold.Session.
type holdSession struct{ s *session }

func (h holdSession) Paused() bool        { return !h.s.pause.pausedSince().IsZero() }
func (h holdSession) Unacknowledged() int { return h.s.tracker.Position().Records }
func (h holdSession) Restart(cause error) { h.s.end(&restart{cause: cause}) }

// Held acknowledges a held record in the tracker, so that a long stall does not fill the tracker.
func (h holdSession) Held(from, to uint64) {
	if renumber := h.s.stalls.onRecordHeld; renumber != nil {
		renumber(from, to)
	}
	h.s.progress.wakeIfAdvanced(h.s.tracker.Acked([]uint64{from}))
}
