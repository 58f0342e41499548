package relay

import (
	"context"
	"slices"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
)

// Kafka can lose records that it has acknowledged: someone may delete and re-create a topic, or a broker may truncate a
// partition. The publisher detects the first by a changed topic id, and the second by an offset that goes backwards.
// For example, if a partition had reached offset 7 and a new record gets offset 5, then records were lost.
//
// To detect this across restarts too, the checkpoint stores the ids of the written topics and a sample of their
// offsets. This file copies both from the publisher to each checkpoint, and back at the start of a session.

// surveyWaitTimeout is the longest time that recordAuditLoss waits for a topic survey.
const surveyWaitTimeout = 5 * time.Second

// topicIDsAndOffsets holds the values of Checkpoint.TopicIDs and Checkpoint.TopicOffsets. The publisher encodes both as
// text, which this package does not interpret.
type topicIDsAndOffsets struct{ ids, offsets string }

// currentTopicState returns the publisher's ids and offsets. The saver, which builds each checkpoint, calls it.
//
// The saver must read the list of possible losses after this call. When the publisher records a loss, it also forgets
// the old id or offset that revealed the loss. In the opposite order, a loss that is recorded between the two reads
// would leave no trace in the checkpoint: neither the loss, nor the old value from which to detect it again.
func (s *saver) currentTopicState() (w topicIDsAndOffsets) {
	// Read the ids first. If a topic is re-created between the two reads, the opposite order would store the new topic's
	// id with the old topic's offsets.
	w.ids = s.opts.Target.Cluster.State()
	w.offsets = s.opts.Target.Cluster.Offsets()
	return w
}

// storedTopicState returns the ids and offsets of h.last, the checkpoint that this process last loaded or saved. The
// saver compares them with the current values to decide whether a save is needed.
func (h *history) storedTopicState() topicIDsAndOffsets {
	if c := h.last.Load(); c != nil {
		return topicIDsAndOffsets{c.TopicIDs, c.TopicOffsets}
	}
	return topicIDsAndOffsets{}
}

// loadTopicState gives the publisher the ids and offsets of c, the checkpoint from which a new session starts.
func (r *Relay) loadTopicState(c *checkpoint.Checkpoint) {
	topics := r.opts.Target.Cluster
	topics.Load(c.TopicIDs)

	// The publisher's offsets stay in memory between sessions. If another instance has been active since, that instance
	// may already have reported a truncation, which these outdated offsets would reveal a second time. c.Instance is the
	// instance that saved c, and ForgetEnds drops all offsets from memory.
	if c.Instance != r.opts.Instance {
		topics.ForgetEnds()
	}

	// Do not load the offsets while a possible loss reports a truncation that may affect any topic. The stored offsets may
	// be from before that truncation, and would report it again after the operator has repaired it. The loss may be in
	// this process's memory or in c.
	openLosses, _ := r.history.losses.openAndStored()
	if !slices.ContainsFunc(slices.Concat(openLosses, c.Losses), loss.IsTruncationOfAnyTopic) {
		topics.LoadOffsets(c.TopicOffsets)
	}
}

// recordAuditLoss records a possible loss that the audit reports.
//
// If the audit has found rows missing from Kafka, the cause may be a re-created topic. recordAuditLoss therefore first
// waits for a topic survey, which records a re-created topic as a loss of its own. The operator then sees the cause
// before the missing rows.
func (s *session) recordAuditLoss(l loss.Loss) {
	if l.Reason == loss.Audit {
		ctx, cancel := context.WithTimeout(s.ended, surveyWaitTimeout)
		defer cancel()
		s.opts.Target.Cluster.AwaitSurvey(ctx)
	}
	s.recordLoss(l) // adds l to the relay's list of possible losses
}
