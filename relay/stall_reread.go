package relay

import (
	"errors"
	"fmt"
	"log/slog"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/sink"
	"outbox-relay/relay/hold"
	"outbox-relay/router"
)

// During a stall, the checkpoint's position stays before the oldest held row, while the relay continues to publish the
// other topics. A new session reads the binlog from that position, and would publish those topics' rows a second time.
// To avoid the duplicates, Checkpoint.Stalled records how far each topic was published, and the pump asks the
// rereadFilter in this file which rows to omit.
//
// For example, the topic orders stalled after transaction 100, and the other topics were published through 500. From
// the transactions 101 to 500, the new session publishes only the rows of orders. From 501 on, it publishes all rows.
//
// A restored server may use the same GTIDs for other rows, which must not be omitted. The filter recognizes those
// transactions by their commit times.

// failedRowTracker is implemented by the marker. The marker remembers which rows were skipped or became dead letters,
// so that it can mark them as failed once the checkpoint has advanced past them. If the pump processes such a row
// again, the row may succeed, so the remembered failure must be removed.
type failedRowTracker interface {
	// ForgetFailure removes the failure of the row at a position.
	ForgetFailure(position string)
	// ForgetFailuresIn removes the failures of all rows in the transactions.
	ForgetFailuresIn(transactions *gtid.Set)
}

// rereadFilter identifies the rows after the checkpoint's position that an earlier session published during a stall.
type rereadFilter struct {
	replay     *hold.Replay           // answers questions about Checkpoint.Stalled
	failures   failedRowTracker       // nil without a marker
	skips      []checkpoint.TopicSkip // the operator's skips of stalled topics
	log        *slog.Logger
	recordLoss func(loss.Loss)

	currentGTID gtid.GTID // the transaction that is being read; zero if none of its rows may be omitted
	omittedRows int64     // counted for the log
}

// dropOutdatedStall removes c.Stalled if it cannot be used to omit rows, which at worst causes duplicates. With other
// rules, a row may have another topic than in the earlier session. With an unfinished snapshot, a second SELECT may
// return other rows. The loader, which prepares the checkpoint for each new session, calls this method.
func (l *loader) dropOutdatedStall(c *checkpoint.Checkpoint) {
	if c.Stalled == nil {
		return
	}

	o := l.relay.opts.Target.Isolation
	sameRules := o != nil && o.Rules == c.Stalled.Rules
	if !sameRules || c.Snapshot.Reading() {
		l.relay.log.Warn("this run's rules differ from those of the stall; the other topics' rows since then are repeated")
		c.Stalled = nil
	}
}

// addLoadedStallToStats reports a stall in stats until the position has advanced past the rows that were waiting when
// the loaded checkpoint was saved. The sink notices the stall only after the new session has read those rows again, and
// until then the relay would wrongly appear to be ready.
func (s *stalls) addLoadedStallToStats(stats *sink.Stats) {
	stalled := s.loadedStall
	// Waiting lists the topics that had waiting rows when the checkpoint was saved.
	if stalled == nil || len(stalled.Waiting) == 0 {
		return
	}

	// p is the position before the oldest unacknowledged row. Add the problem if the sink reports no stall of its own, and
	// p does not yet contain all transactions that the earlier session published for the other topics (Through). The
	// source may have lost some of those, and p would then never contain them. So the problem also ends once p's last
	// commit is later than every commit that the earlier session read (LatestMicros).
	p := s.held.Position()
	if len(stats.Stalled) == 0 && !p.Set.ContainsSet(stalled.Through) && p.LastCommitMicros <= stalled.LatestMicros {
		stats.AddStall(problem.New(problem.TopicStalled,
			"the rows that were waiting for stalled topics are not all published yet"))
	}
}

// newRereadFilter returns the filter for a session, or nil if the session has no rows to omit.
func newRereadFilter(s *stalls) *rereadFilter {
	replay := s.held.Replay()
	if replay == nil {
		return nil
	}

	topics := replay.Topics()
	s.log.Info("reading the binlog again for the rows of stalled topics", "topics", topics[:min(len(topics), 20)])
	return &rereadFilter{
		replay: replay, failures: s.failures, skips: s.skips.stored, log: s.log, recordLoss: s.hooks.recordLoss,
	}
}

// beginTransaction must be called for each result of the binlog reader, before its rows. It returns r while rows may
// have to be omitted, and nil once the filter has finished. The first case that applies decides:
//  1. The source has lost transactions. The filter finishes.
//  2. tx has no transaction. Nothing changes.
//  3. tx was committed after LatestMicros, or all of Through has been read again. The filter finishes. Otherwise
//     replay.Read records tx as read again, which replay.End relies on. So this case must precede the next two.
//  4. tx has the GTID of Stalled.Last, but another commit time. A possible loss is recorded, and no row of tx is
//     omitted.
//  5. Otherwise tx becomes the current transaction, and omitIfPublished decides about each of its rows.
func (r *rereadFilter) beginTransaction(tx *binlog.Transaction) *rereadFilter {
	switch {
	case tx.Lost != nil: // the source has lost transactions, and may use their GTIDs for other rows
	case len(tx.Ranges) == 0: // tx is only a notification, without a transaction
		return r
	case !r.replay.Read(tx.Ranges, tx.CommitMicros): // tx is later than everything that the earlier session read
	case r.replay.Reused(tx.Last, tx.CommitMicros):
		// The source has used a known GTID for another transaction, so rows that were omitted may have been new. The previous
		// case normally detects reused GTIDs by their later commit time, but not if the clock went back.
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

	// The filter finishes. unread has the transactions that the earlier session read and this session has not found. Their
	// GTIDs may be used for other rows, so End removes them from Checkpoint.Stalled, and their failures are removed here.
	unread := r.replay.End()
	if r.failures != nil {
		for _, skip := range r.skips {
			// Listed has the transactions in which a skip knows which single rows were no longer waiting. The next session may
			// omit those rows without processing them. So keep the failures there, or a failed row would be marked as published.
			if skip.Listed != nil {
				unread.Subtract(skip.Listed)
			}
		}
		r.failures.ForgetFailuresIn(unread)
	}

	r.log.Info("the binlog has been read again; all topics continue", "rows_already_published", r.omittedRows)
	return nil
}

// omitIfPublished reports whether a row of the current transaction must be omitted. It counts an omitted row, and
// removes the earlier failure of a row that will be processed again.
//
// topic and err are the results of routing the row. publishedBeforeSkip is true if the operator skipped the row's
// topic, but this row was no longer waiting by then. name is the text of the transaction's GTID, and row is the row's
// number in the transaction.
func (r *rereadFilter) omitIfPublished(topic string, err error, publishedBeforeSkip bool, name []byte, row int) bool {
	if bad, ok := errors.AsType[*router.Poison](err); ok {
		topic = poison.ValidTopicOrEmpty(bad.Topic) // during the stall, the row's dead letter was counted under this topic
	}

	// Published is true if the earlier session published this transaction's rows for the topic. It covers only whole
	// transactions and topics, while a skip also knows which single rows were no longer waiting. That knowledge is used
	// only in the transactions that Checkpoint.Stalled covers (Seen), because the marker keeps no failures beyond those.
	publishedPerSkip := publishedBeforeSkip && r.replay.Seen(r.currentGTID)
	if r.replay.Published(r.currentGTID, topic) || publishedPerSkip {
		r.omittedRows++
		return true
	}

	// The row will be processed a second time, so a failure from the first time no longer applies.
	if r.failures != nil && r.replay.Seen(r.currentGTID) {
		r.failures.ForgetFailure(fmt.Sprintf("%s#%d", name, row))
	}
	return false
}
