package relay

import (
	"context"
	"slices"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
)

// This file stores and loads what shows that Kafka has lost records: the ids of the written topics, and some offsets.

// surveyPatience is how long a finding of the audit waits for a survey of the topics.
const surveyPatience = 5 * time.Second

// writtenTopics has the values of Checkpoint.TopicIDs and Checkpoint.TopicOffsets.
type writtenTopics struct{ ids, offsets string }

// topics returns the values for the next checkpoint. A loss removes its evidence from them, so read the losses later.
func (s *saver) topics() (w writtenTopics) {
	// The ids come first, so that a re-created topic never has the offsets of the old one.
	if s.o.TopicIDs != nil {
		w.ids = s.o.TopicIDs.State()
	}
	if s.o.Wiring.Topics != nil {
		w.offsets = s.o.Wiring.Topics.Offsets()
	}
	return w
}

func (h *history) storedTopics() writtenTopics {
	if c := h.last.Load(); c != nil {
		return writtenTopics{c.TopicIDs, c.TopicOffsets}
	}
	return writtenTopics{}
}

// loadTopics continues from the written topics of c.
func (r *Relay) loadTopics(c *checkpoint.Checkpoint) {
	if r.o.TopicIDs != nil {
		r.o.TopicIDs.Load(c.TopicIDs)
	}
	topics := r.o.Wiring.Topics
	if topics == nil {
		return
	}

	if c.Instance != r.o.Instance { // that instance may have reported what the offsets in memory would show
		topics.ForgetEnds()
	}

	// The offsets may be older than an open truncation, and would show it again after its repair.
	open, _ := r.history.losses.lists()
	if !slices.ContainsFunc(slices.Concat(open, c.Losses), loss.IsTruncationOfAnyTopic) {
		topics.LoadOffsets(c.TopicOffsets)
	}
}

// auditFound records a loss that the audit has found. If a re-created topic is the cause, that is listed first.
func (s *session) auditFound(l loss.Loss) {
	if topics := s.o.Wiring.Topics; topics != nil && l.Reason == loss.Audit {
		ctx, cancel := context.WithTimeout(s.ended, surveyPatience)
		defer cancel()
		topics.AwaitSurvey(ctx)
	}
	s.lost(l)
}
