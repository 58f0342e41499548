package relay

import (
	"errors"
	"fmt"
	"log/slog"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/hold"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/router"
)

// failedRowTracker is implemented by whatever keeps the failures of rows beyond the position; see poisonHandler.failed.
type failedRowTracker interface {
	// ForgetFailure forgets the failure of a row that is published again, and RetryAll those of whole transactions.
	ForgetFailure(position string)
	ForgetFailuresIn(transactions *gtid.Set)
}

// rereadFilter leaves out the rows that were published beyond the checkpoint's position during a stall.
type rereadFilter struct {
	replay     *hold.Replay
	failures   failedRowTracker // may be nil
	skips      []checkpoint.TopicSkip
	log        *slog.Logger
	recordLoss func(loss.Loss)

	currentGTID gtid.GTID // of the current transaction
	omittedRows int64     // left out
}

// dropOutdatedStall drops what c says about stalled topics, unless this instance would route the rows as its writer did.
func (l *loader) dropOutdatedStall(c *checkpoint.Checkpoint) {
	if c.Stalled == nil {
		return
	}

	o := l.relay.o.Isolation
	sameRules := o != nil && o.Rules == c.Stalled.Rules
	if !sameRules || c.Snapshot.Reading() {
		l.relay.log.Warn("this run's rules differ from those of the stall; the other topics' rows since then are repeated")
		c.Stalled = nil
	}
}

// addLoadedStallToStats keeps a session from being ready until its position has passed the rows that were waiting in the
// loaded checkpoint. Until it has read them, the sink knows of no stall.
func (s *stalls) addLoadedStallToStats(stats *SinkStats) {
	stalled := s.loadedStall
	if stalled == nil || len(stalled.Waiting) == 0 {
		return
	}
	p := s.held.Position()
	if len(stats.Stalled) == 0 && !p.Set.ContainsSet(stalled.Through) && p.LastCommitMicros <= stalled.LatestMicros {
		stats.stall(problem.New(problem.TopicStalled,
			"the rows that were waiting for stalled topics are not all published yet"))
	}
}

// newRereadFilter returns nil unless the session has rows to leave out.
func newRereadFilter(s *stalls) *rereadFilter {
	replay := s.held.Replay()
	if replay == nil {
		return nil
	}
	topics := replay.Topics()
	s.log.Info("reading the binlog again for the rows of stalled topics", "topics", topics[:min(len(topics), 20)])
	return &rereadFilter{replay: replay, failures: s.failures, skips: s.skips.stored, log: s.log, recordLoss: s.hooks.recordLoss}
}

// beginTransaction precedes a step of the source. It returns r, or nil once no more rows are to be left out.
func (r *rereadFilter) beginTransaction(tx *binlog.Transaction) *rereadFilter {
	switch {
	case tx.Lost != nil:
	case len(tx.Ranges) == 0:
		return r
	case !r.replay.Read(tx.Ranges, tx.CommitMicros):
	case r.replay.Reused(tx.Last, tx.CommitMicros): // which a clock that went back has hidden so far
		r.recordLoss(loss.Loss{
			Reason: loss.BinlogReset,
			Detail: fmt.Sprintf("the source has reused GTIDs up to %s, whose rows the relay assumed to be published", tx.Last),
		})
		r.currentGTID = gtid.GTID{}
		return r
	default:
		r.currentGTID = tx.GTID
		return r
	}
	if unread := r.replay.End(); r.failures != nil {
		for _, skip := range r.skips {
			if skip.Listed != nil { // the next session may leave out a spared row, and would take it for published
				unread.Subtract(skip.Listed)
			}
		}
		r.failures.ForgetFailuresIn(unread)
	}
	r.log.Info("the binlog has been read again; all topics continue", "rows_already_published", r.omittedRows)
	return nil
}

// alreadyPublished reports whether a row of the current transaction is to be left out. topic and err are from its routing.
// spared says that a skip of its topic has found it no longer waiting.
func (r *rereadFilter) alreadyPublished(topic string, err error, publishedBeforeSkip bool, name []byte, row int) bool {
	if poison, ok := errors.AsType[*router.Poison](err); ok {
		topic = validTopicOrEmpty(poison.Topic) // as rowTopic finds it in the dead letter
	}
	if r.replay.Published(r.currentGTID, topic) || publishedBeforeSkip && r.replay.Seen(r.currentGTID) {
		r.omittedRows++
		return true
	}
	if r.failures != nil && r.replay.Seen(r.currentGTID) {
		r.failures.ForgetFailure(fmt.Sprintf("%s#%d", name, row))
	}
	return false
}
