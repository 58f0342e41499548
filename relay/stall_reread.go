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

// failureMemory is implemented by whatever keeps the failures of rows beyond the position; see poisonHandler.failed.
type failureMemory interface {
	// ForgetFailure forgets the failure of a row that is published again, and RetryAll those of whole transactions.
	ForgetFailure(position string)
	ForgetFailuresIn(transactions *gtid.Set)
}

// rereading leaves out the rows that were published beyond the checkpoint's position during a stall.
type rereading struct {
	replay   *hold.Replay
	failures failureMemory // may be nil
	skips    []checkpoint.TopicSkip
	log      *slog.Logger
	lost     func(loss.Loss)

	id   gtid.GTID // of the current transaction
	rows int64     // left out
}

// keepStalled drops what c says about stalled topics, unless this instance would route the rows as its writer did.
func (l *loader) keepStalled(c *checkpoint.Checkpoint) {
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

// amendEarlier keeps a session from being ready until its position has passed the rows that were waiting in the
// loaded checkpoint. Until it has read them, the sink knows of no stall.
func (s *stalls) amendEarlier(stats *SinkStats) {
	stalled := s.earlier
	if stalled == nil || len(stalled.Waiting) == 0 {
		return
	}
	p := s.held.Position()
	if len(stats.Stalled) == 0 && !p.Set.ContainsSet(stalled.Through) && p.LastCommitMicros <= stalled.LatestMicros {
		stats.stall(problem.New(problem.TopicStalled,
			"the rows that were waiting for stalled topics are not all published yet"))
	}
}

// newRereading returns nil unless the session has rows to leave out.
func newRereading(s *stalls) *rereading {
	replay := s.held.Replay()
	if replay == nil {
		return nil
	}
	topics := replay.Topics()
	s.log.Info("reading the binlog again for the rows of stalled topics", "topics", topics[:min(len(topics), 20)])
	return &rereading{replay: replay, failures: s.failures, skips: s.skips.stored, log: s.log, lost: s.session.lost}
}

// begin precedes a step of the source. It returns r, or nil once no more rows are to be left out.
func (r *rereading) begin(tx *binlog.Transaction) *rereading {
	switch {
	case tx.Lost != nil:
	case len(tx.Ranges) == 0:
		return r
	case !r.replay.Read(tx.Ranges, tx.CommitMicros):
	case r.replay.Reused(tx.Last, tx.CommitMicros): // which a clock that went back has hidden so far
		r.lost(loss.Loss{
			Reason: loss.BinlogReset,
			Detail: fmt.Sprintf("the source has reused GTIDs up to %s, whose rows the relay assumed to be published", tx.Last),
		})
		r.id = gtid.GTID{}
		return r
	default:
		r.id = tx.GTID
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
	r.log.Info("the binlog has been read again; all topics continue", "rows_already_published", r.rows)
	return nil
}

// published reports whether a row of the current transaction is to be left out. topic and err are from its routing.
// spared says that a skip of its topic has found it no longer waiting.
func (r *rereading) published(topic string, err error, spared bool, name []byte, row int) bool {
	if bad, ok := errors.AsType[*router.Poison](err); ok {
		topic = validTopic(bad.Topic) // as rowTopic finds it in the dead letter
	}
	if r.replay.Published(r.id, topic) || spared && r.replay.Seen(r.id) {
		r.rows++
		return true
	}
	if r.failures != nil && r.replay.Seen(r.id) {
		r.failures.ForgetFailure(fmt.Sprintf("%s#%d", name, row))
	}
	return false
}
