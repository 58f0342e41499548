package relay

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay/hold"
	"outbox-relay/router"
)

// This file decides which rows are covered when the operator skips a stalled topic. A skip must cover every row that
// was waiting, and should cover no row that Kafka already had. The rule depends on where the row comes from:
//  - A polled row is covered while the operator's request is pending. The checkpoint stores no skip.
//  - A snapshot's row is covered if a stored skip of its topic has Snapshot set.
//  - A row from the binlog is covered according to its position; see checkpoint.TopicSkip.
//
// For example, Through and Listed are the transactions 1 to 20, and First says that partition 0 waited from 12#3 (row 3
// of transaction 12). In that partition, row 12#2 was published, 12#3 and 20#0 are skipped, and 21#0 waits again. If
// Listed were only 1 to 15, the skip would cover every row of the topic in the transactions 16 to 20.
//
// The extendSkip functions build a skip between two sessions. During the next session, the pump and the marker call
// findAndCount for the rows that they read, and remainingAfter drops the skip once no later row can need it.

// topicSkips are the skips of topics that a session applies. The set of skips does not change while the session runs.
type topicSkips struct {
	stored             []checkpoint.TopicSkip // from the loaded checkpoint
	pollRequest        *topicSkipRequest      // in poll mode, covers every row of its topic until the request is finished
	sink               sink.Isolator          // computes a record's partition; may be nil
	checkCanMarkFailed func() error           // returns an error if the current polled row cannot be marked as failed
}

// findAndCount returns the skip that covers the record rec, or nil. The record's row has the number n in the
// transaction or batch from. In poll mode, it also counts the row as skipped or ends the request, so it must be called
// only once for each row.
//
// If no skip covers the row, publishedBeforeSkip reports whether the row is in the transactions of a skip of its topic,
// but was no longer waiting when the operator made that skip. The pump can then omit the row as already published.
func (s *topicSkips) findAndCount(
	rec *router.Record, from *origin, n int,
) (_ *checkpoint.TopicSkip, publishedBeforeSkip bool) {
	// isPending is false for a nil request.
	if r := s.pollRequest; r.isPending() && r.Topic == rec.Topic {
		// In poll mode, the mark in the table is the only record of the skip. If it cannot be written, the skip ends.
		if err := s.checkCanMarkFailed(); err != nil {
			r.finish(fmt.Errorf("skipped %s and no more: %w", quote.Count(r.rows.Load(), "row"), err))
			return nil, false
		}
		r.rows.Add(1)
		return &r.TopicSkip, false
	}

	for i := range s.stored {
		switch skip := &s.stored[i]; {
		case skip.Topic != rec.Topic:
		case from.batch != nil: // the row comes from a SELECT, not from the binlog
			if skip.Snapshot {
				return skip, false
			}
		case !skip.Through.Contains(from.id) || from.readMicros > skip.LatestMicros:
			// The relay had not read this transaction when the skip was made. Either its GTID is new, or its commit time
			// (readMicros) is later than any that the relay had read, which means that the source has reused the GTID.
		case s.rowWasWaiting(skip, rec, from.id, n):
			return skip, false
		default:
			publishedBeforeSkip = true
		}
	}
	return nil, publishedBeforeSkip
}

// rowWasWaiting reports whether row n of the transaction id, which is in skip.Through, may have been waiting when the
// skip was made. If the skip has no exact information, the result is true.
func (s *topicSkips) rowWasWaiting(skip *checkpoint.TopicSkip, rec *router.Record, id gtid.GTID, n int) bool {
	// Exact information needs a sink to compute the partition, and a transaction in Listed. The row was then waiting if it
	// is at or after a position in First, either for unknownPartition or for its own partition. hold.QueueIndex returns
	// that partition, given the number of partitions that the topic had at the time of the skip.
	return s.sink == nil || skip.Listed == nil || !skip.Listed.Contains(id) ||
		isAtOrAfterAny(skip.First[unknownPartition], id, n) ||
		isAtOrAfterAny(skip.First[hold.QueueIndex(s.sink, rec, skip.Partitions)], id, n)
}

// remainingAfter returns the skips that a checkpoint at p must keep, because they may cover rows after p. They are
// copies, in which Snapshot is cleared once p has no snapshot in progress, so that they do not cover a later snapshot.
func (s *topicSkips) remainingAfter(p checkpoint.Position) (out []checkpoint.TopicSkip) {
	for _, skip := range s.stored {
		skip.Snapshot = skip.Snapshot && p.Snapshot.Reading()
		// A skip is needed while its snapshot is being read, or while p does not contain all of its transactions. If the
		// source has lost some of them, p never will, so the skip also ends once p's last commit is later than all of them.
		coversLaterTransactions := !p.Set.ContainsSet(skip.Through) && p.LastCommitMicros <= skip.LatestMicros
		if skip.Snapshot || coversLaterTransactions {
			out = append(out, skip)
		}
	}
	return out
}

// unknownPartition is the key in TopicSkip.First for waiting rows whose partition is unknown. Its positions apply to
// all partitions.
const unknownPartition = -1

// isAtOrAfterAny reports whether row n of the transaction id is at or after any of the positions. It compares only
// GTIDs with the same UUID and tag, because after a failover the new server may have transactions of different UUIDs in
// another order. That is why First has a list of positions for each partition.
func isAtOrAfterAny(positions []string, id gtid.GTID, n int) bool {
	return slices.ContainsFunc(positions, func(position string) bool {
		first, row, _ := poison.ParsePosition(position)
		sameSequence := first.UUID == id.UUID && first.Tag == id.Tag
		earlierRowOfFirst := first == id && n < row
		return sameSequence && first.Number <= id.Number && !earlierRowOfFirst
	})
}

// extendSkipFrom makes a skip cover the row at position, and the later rows of the same partition. It does nothing if
// First already covers that row, or if the position has no GTID.
func extendSkipFrom(skip *checkpoint.TopicSkip, partition int32, position string) {
	if id, n, ok := poison.ParsePosition(position); ok && !isAtOrAfterAny(skip.First[partition], id, n) {
		first := map[int32][]string{} // a copy, because earlier checkpoints share the old map
		maps.Copy(first, skip.First)
		first[partition] = append(slices.Clip(first[partition]), position)
		skip.First = first
	}
}

// extendSkipToUnread makes a skip cover the remaining rows of b, a transaction whose first b.Rows rows were processed.
func extendSkipToUnread(skip *checkpoint.TopicSkip, b checkpoint.Begun) {
	extendSkipFrom(skip, unknownPartition, fmt.Sprintf("%s#%d", b.GTID, b.Rows))
}

// extendSkipToRecord makes a skip cover the row of an unacknowledged record, if that row was routed to the skip's
// topic. The record may be the row's dead letter. A dead letter's own partition is in another topic, so its row counts
// under unknownPartition.
func extendSkipToRecord(skip *checkpoint.TopicSkip, isolator sink.Isolator, rec *router.Record) {
	if info, ok := poison.ReadDeadLetter(rec); ok && info.Topic == skip.Topic {
		extendSkipFrom(skip, unknownPartition, info.Position)
	}

	if rec.Topic == skip.Topic {
		position := rec.Position
		if position == nil { // the position is then in the record's last header
			position = rec.Headers[len(rec.Headers)-1].Value
		}
		extendSkipFrom(skip, hold.QueueIndex(isolator, rec, skip.Partitions), string(position))
	}
}

// extendSkipToDuplicates makes a skip cover all rows of its topic that a session starting from c would publish again.
//
// The session reads the transactions after c.GTIDSet again. The skip does not cover a row in them that Kafka already
// has, and findAndCount reports publishedBeforeSkip for that row. What the pump does then depends on
// c.Stalled.Through, the transactions whose rows are published apart from those of the stalled topics:
//   - Within those transactions, the pump omits the row.
//   - Beyond them, the marker remembers no failed rows, so the pump does not omit the row. The row would be sent to the
//     stalled topic again, and would wait there.
//
// extendSkipToDuplicates therefore removes the transactions of the second kind from skip.Listed, which makes the skip
// cover all of their rows for the topic.
//
// For example, Listed is 1 to 20, c.GTIDSet is 1 to 10, and c.Stalled.Through is 1 to 15. Listed becomes 1 to 15.
func extendSkipToDuplicates(skip *checkpoint.TopicSkip, c *checkpoint.Checkpoint) {
	if skip.Listed == nil {
		return
	}

	republished := gtid.Minus(skip.Listed, c.GTIDSet)
	if c.Stalled != nil {
		republished.Subtract(c.Stalled.Through)
	}
	// c.Begun has the partially published transactions. Their first rows are not published again, so such a transaction
	// stays in Listed, and the skip is extended only to its remaining rows.
	for _, b := range c.Begun {
		if id, err := gtid.Parse(b.GTID); err == nil && republished.Contains(id) {
			republished.Remove(id)
			extendSkipToUnread(skip, b)
		}
	}

	skip.Listed = gtid.Minus(skip.Listed, republished)
}

// newFailureClassifier returns a function with which the marker finds out whether a binlog row failed. The function
// routes the row as the pump does. It returns the poison reason if the rules reject the row or one of the stored skips
// covers it, and otherwise "". The marker thus need not remember each of these failures during a long stall.
func (s *stalls) newFailureClassifier(
	stored []checkpoint.TopicSkip, renames afterpublish.Renames,
) afterpublish.FailureClassifier {
	routes, skips := s.opts.Target.Isolation.Router, topicSkips{stored: stored, sink: s.sink}
	var rec router.Record
	var table *event.Table
	var binding *router.Binding

	return func(tx *binlog.Transaction, row *binlog.Row) (string, error) {
		if row.Table != table {
			table = row.Table
			// If the rules do not fit the table, the pump has halted at these rows, and the operator has skipped them.
			binding, _ = renames.Bind(routes, table)
		}
		if binding == nil {
			return "", nil
		}

		// Route returns a *router.Poison if the rules reject the row. Any other outcome than Routed means that the rules
		// ignore the row, with a nil error, or that the row does not fit the binding. The function reuses rec and binding, so
		// it is not safe for concurrent use.
		outcome, err := routes.Route(binding, row.Cells, metaOf(row, tx.GTIDText, tx.CommitMicros), row.Number, &rec)
		if bad, ok := errors.AsType[*router.Poison](err); ok {
			return string(bad.Reason), nil
		} else if outcome != router.Routed {
			return "", err
		}

		// The origin has no commit time on purpose. Another server may report a later time for the same transaction. The skip
		// would then not match, and the marker would treat a discarded row as published.
		if skip, _ := skips.findAndCount(&rec, &origin{id: tx.GTID}, row.Number); skip != nil {
			return poison.ReasonTopicSkipped, nil
		}
		return "", nil
	}
}
