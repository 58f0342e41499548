package relay

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/kafka/hold"
	"outbox-relay/internal/kafka/stall"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// This file decides which rows a checkpoint.TopicSkip covers.

// topicSkips are the skips of topics that a session applies. They do not change while it runs.
type topicSkips struct {
	stored             []checkpoint.TopicSkip
	pollRequest        *topicSkipRequest // applies to every row while it is open
	sink               stall.Sink        // knows the records' lanes; may be nil
	checkCanMarkFailed func() error      // reports whether the current polled row can be recorded as skipped
}

// find returns the skip that covers row n of from, or nil. spared reports that a skip has found the row no longer
// waiting.
func (s *topicSkips) find(rec *router.Record, from *origin, n int) (_ *checkpoint.TopicSkip, publishedBeforeSkip bool) {
	if r := s.pollRequest; r.isPending() && r.Topic == rec.Topic {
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
		case from.batch != nil:
			if skip.Snapshot {
				return skip, false
			}
		case !skip.Through.Contains(from.id) || from.readMicros > skip.LatestMicros:
		case s.rowWasWaiting(skip, rec, from.id, n):
			return skip, false
		default:
			publishedBeforeSkip = true
		}
	}
	return nil, publishedBeforeSkip
}

// rowWasWaiting reports whether a row of skip.Through may have been waiting when the skip was made.
func (s *topicSkips) rowWasWaiting(skip *checkpoint.TopicSkip, rec *router.Record, id gtid.GTID, n int) bool {
	return s.sink == nil || skip.Listed == nil || !skip.Listed.Contains(id) || isAtOrAfterAny(skip.First[unknownPartition], id, n) ||
		isAtOrAfterAny(skip.First[hold.Lane(s.sink, rec, skip.Partitions)], id, n)
}

// remainingAfter returns the skips that p has not passed.
func (s *topicSkips) remainingAfter(p checkpoint.Position) (out []checkpoint.TopicSkip) {
	for _, skip := range s.stored {
		skip.Snapshot = skip.Snapshot && p.Snapshot.Reading()
		coversLaterRows := skip.Snapshot || !p.Set.ContainsSet(skip.Through) && p.LastCommitMicros <= skip.LatestMicros
		if coversLaterRows {
			out = append(out, skip)
		}
	}
	return out
}

// unknownPartition is the key of TopicSkip.First for rows whose lane is unknown.
const unknownPartition = -1

// parseRowPosition splits the position of a binlog row. It returns false for a selected row.
func parseRowPosition(position string) (id gtid.GTID, n int, ok bool) {
	name, row := cutPosition(position)
	id, err := gtid.Parse(name)
	n, _ = strconv.Atoi(row)
	return id, n, err == nil
}

// isAtOrAfterAny reports whether row n of a transaction is at or after one of the positions. It compares GTIDs, since another
// server may have the transactions in another order.
func isAtOrAfterAny(positions []string, id gtid.GTID, n int) bool {
	return slices.ContainsFunc(positions, func(position string) bool {
		first, row, _ := parseRowPosition(position)
		sameSequence := first.UUID == id.UUID && first.Tag == id.Tag
		return sameSequence && first.Number <= id.Number && (first != id || row <= n)
	})
}

// extendSkipFrom makes a skip cover the row at a position, and the later rows of its lane.
func extendSkipFrom(skip *checkpoint.TopicSkip, partition int32, position string) {
	if id, n, ok := parseRowPosition(position); ok && !isAtOrAfterAny(skip.First[partition], id, n) {
		first := map[int32][]string{} // checkpoints share the old one
		maps.Copy(first, skip.First)
		first[partition] = append(slices.Clip(first[partition]), position)
		skip.First = first
	}
}

// extendSkipToUnread makes a skip cover the rest of a partially published transaction.
func extendSkipToUnread(skip *checkpoint.TopicSkip, b checkpoint.Begun) {
	extendSkipFrom(skip, unknownPartition, fmt.Sprintf("%s#%d", b.GTID, b.Rows))
}

// extendSkipToRecord adds a record that Kafka has not acknowledged to a skip, if it stands for a row of its topic.
func extendSkipToRecord(skip *checkpoint.TopicSkip, sink stall.Sink, rec *router.Record) {
	if info, ok := ReadDeadLetter(rec); ok && info.Topic == skip.Topic {
		extendSkipFrom(skip, unknownPartition, info.Position)
	}
	if rec.Topic == skip.Topic {
		position := rec.Position
		if position == nil {
			position = rec.Headers[len(rec.Headers)-1].Value
		}
		extendSkipFrom(skip, hold.Lane(sink, rec, skip.Partitions), string(position))
	}
}

// extendSkipToDuplicates makes a skip cover all rows of its topic that c would publish again.
func extendSkipToDuplicates(skip *checkpoint.TopicSkip, c *checkpoint.Checkpoint) {
	if skip.Listed == nil {
		return
	}
	republished := gtid.Minus(skip.Listed, c.GTIDSet)
	if c.Stalled != nil {
		republished.Subtract(c.Stalled.Through)
	}
	for _, b := range c.Begun {
		if id, err := gtid.Parse(b.GTID); err == nil && republished.Contains(id) {
			republished.Remove(id)
			extendSkipToUnread(skip, b)
		}
	}
	skip.Listed = gtid.Minus(skip.Listed, republished)
}

// newFailureClassifier implements afterpublish.Options.Evident. It classifies a row as pump.publish does.
func (s *stalls) newFailureClassifier(stored []checkpoint.TopicSkip, renames afterpublish.Renames) afterpublish.FailureClassifier {
	routes, skips := s.o.Isolation.Router, topicSkips{stored: stored, sink: s.sink}
	var rec router.Record
	var table *event.Table
	var binding *router.Binding
	return func(tx *binlog.Transaction, row *binlog.Row) (string, error) {
		if row.Table != table {
			table = row.Table
			binding, _ = renames.Bind(routes, table) // the pump has halted at such rows, and they were skipped
		}
		if binding == nil {
			return "", nil
		}
		outcome, err := routes.Route(binding, row.Cells, metaOf(row, tx.GTIDText, tx.CommitMicros), row.Number, &rec)
		if poison, ok := errors.AsType[*router.Poison](err); ok {
			return string(poison.Reason), nil
		} else if outcome != router.Routed {
			return "", err
		}
		// Without the commit time: another server may report a later one, and the row would count as published.
		if skip, _ := skips.find(&rec, &origin{id: tx.GTID}, row.Number); skip != nil {
			return reasonTopicSkipped, nil
		}
		return "", nil
	}
}
