package relay

import (
	"context"
	"slices"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
)

// This file stores and loads what shows that Kafka has lost records: the ids of the written topics, and some offsets.

// surveyWaitTimeout is how long a finding of the audit waits for a survey of the topics.
const surveyWaitTimeout = 5 * time.Second

// topicIDsAndOffsets has the values of Checkpoint.TopicIDs and Checkpoint.TopicOffsets.
type topicIDsAndOffsets struct{ ids, offsets string }

// currentTopicState returns the values for the next checkpoint. A loss removes its evidence from them, so read the losses later.
func (s *saver) currentTopicState() (w topicIDsAndOffsets) {
	// The ids come first, so that a re-created topic never has the offsets of the old one.
	if s.o.TopicIDs != nil {
		w.ids = s.o.TopicIDs.State()
	}
	if s.o.Wiring.Topics != nil {
		w.offsets = s.o.Wiring.Topics.Offsets()
	}
	return w
}

func (h *history) storedTopicState() topicIDsAndOffsets {
	if c := h.last.Load(); c != nil {
		return topicIDsAndOffsets{c.TopicIDs, c.TopicOffsets}
	}
	return topicIDsAndOffsets{}
}

// loadTopicState continues from the written topics of c.
func (r *Relay) loadTopicState(c *checkpoint.Checkpoint) {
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
	openLosses, _ := r.history.losses.openAndStored()
	if !slices.ContainsFunc(slices.Concat(openLosses, c.Losses), loss.IsTruncationOfAnyTopic) {
		topics.LoadOffsets(c.TopicOffsets)
	}
}

// recordAuditLoss records a loss that the audit has found. If a re-created topic is the cause, that is listed first.
func (s *session) recordAuditLoss(l loss.Loss) {
	if topics := s.o.Wiring.Topics; topics != nil && l.Reason == loss.Audit {
		ctx, cancel := context.WithTimeout(s.ended, surveyWaitTimeout)
		defer cancel()
		topics.AwaitSurvey(ctx)
	}
	s.lost(l)
}
