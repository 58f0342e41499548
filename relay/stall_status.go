package relay

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/support/spool"
	"outbox-relay/relay/hold"
)

// When a topic stalls, the operator needs to know how many rows are waiting, whether the other topics are still being
// published, and how long that can continue. This file computes the answers for Relay.Status.
//
// A stalled topic is "isolated" if its records wait in the spool, where they block no other topic. That is not possible
// with exactly-once delivery, or while no broker responds. In poll mode, most waiting rows stay in their tables, so the
// room in the spool does not matter.

// waitingTopics returns the topics that are stalled or have held rows. A session that cannot isolate topics gets them
// from the real sink, if that sink can report stalls. It is safe for concurrent use.
func (s *stalls) waitingTopics() map[string]hold.TopicReport {
	topics := map[string]hold.TopicReport{}
	if s.holding != nil {
		topics = maps.Clone(s.holding.Report().Topics)
	} else if s.sink != nil {
		for _, t := range s.sink.Stalls() {
			topics[t.Name] = hold.TopicReport{StalledTopic: t, Stalled: true}
		}
	}

	// If the pump itself waits for a schema, all topics stop. Its record is in neither the spool nor the sink, so the
	// record is added here. Rejected means that no record of the topic gets through, and Denied that the topic itself
	// is the cause, and not a broker. With both set, the status offers to skip the topic.
	if w := s.encoder.waiting(); w != nil {
		t := topics[w.topic]
		t.StalledTopic = sink.StalledTopic{
			Name: w.topic, Rejected: true, Records: t.Records + 1,
			Oldest: cmp.Or(t.Oldest, w.since), OldestRow: cmp.Or(t.OldestRow, w.row),
		}
		t.Stalled, t.Denied = true, true
		topics[w.topic] = t
	}

	// In poll mode, add the rows that wait in their tables.
	if s.pendingRowCounts != nil {
		for name, rows := range s.pendingRowCounts() {
			if t, ok := topics[name]; ok {
				t.Records += rows
				topics[name] = t
			}
		}
	}
	return topics
}

// bufferFull reports whether the pump has been waiting a long time for room in the in-flight buffer, as opposed to room
// in the spool. oldest is the age of the oldest unacknowledged record.
func (s *stalls) bufferFull(oldest time.Duration) bool {
	// progress.blocked is true if the pump is enqueueing rows, and records have waited for some seconds without any
	// acknowledgement.
	if !s.progress.blocked(oldest) {
		return false
	}

	// Without a hold.Sink, the pump cannot be waiting for the spool. With one, the buffer is the cause if the real sink
	// had no room for the latest record, or if the limit on unacknowledged transactions is reached.
	return s.holding == nil || s.holding.BufferFull() ||
		s.tracker.InFlight() >= s.opts.MaxInFlight
}

// addToStatus sets st.Stall if any topic has waiting rows, and adds the related problems and warnings to found.
// bufferIsFull is true if the pump is waiting for room in the in-flight buffer. The caller must already have filled in
// the parts of st that describe the source, the lag, a halt, a pause and a snapshot.
func (s *stalls) addToStatus(st *status.Status, bufferIsFull bool, found *problemCollector) {
	topics := s.waitingTopics()
	if len(topics) == 0 {
		return
	}

	// purgedErr is set if MySQL has purged the binlog of waiting rows. The running session then has their only copy, and a
	// restart of the session would lose them.
	purgedErr := found.purgedRowsErr
	found.waitingTopics = topics

	summary := &status.Stall{}
	kafkaIsUp := false
	for name, t := range topics {
		one := status.StalledTopic{Topic: name, Partitions: t.Partitions, Rows: t.Records, Recovered: !t.Stalled}
		if !t.Oldest.IsZero() {
			one.OldestSeconds = max(time.Since(t.Oldest), 0).Seconds()
		}
		// Offer a skip only if the topic itself is the cause. checkSkippable also refuses a dead-letter topic and a topic
		// that has recovered. A skip restarts the session, so it is not offered with purgedErr.
		if t.Denied && s.checkSkippable(t) == nil && purgedErr == nil {
			one.SkipCommand = s.opts.withFlags("outbox-relay skip --topic " + quote.Shell(name))
		}
		if t.Accepted { // Kafka has acknowledged records of this topic before
			found.previouslyWrittenTopics = append(found.previouslyWrittenTopics, name)
		}
		summary.Topics = append(summary.Topics, one)
		// All of Kafka may be down, unless some topic's wait has another explanation: a broker has responded since the
		// stall began (which the sink calls Isolated), the topic waits for its schema, or the topic has recovered.
		kafkaIsUp = kafkaIsUp || t.Isolated || t.SchemaErr != nil || !t.Stalled
	}

	slices.SortFunc(summary.Topics, func(a, b status.StalledTopic) int {
		return cmp.Or(topics[a.Topic].Oldest.Compare(topics[b.Topic].Oldest), cmp.Compare(a.Topic, b.Topic))
	})

	h := s.holding
	if polling := s.pendingRowCounts != nil; h != nil && !polling {
		summary.RoomBytes = new(h.Report().Room)
	}
	// The oldest binlog that the relay still needs is as old as its lag. The retention is 0 if it is unknown.
	if retention := s.binlogRetention.retention(); retention > 0 {
		summary.HeadroomSeconds = new(max(retention.Seconds()-st.LagSeconds, 0))
	}
	// The marker reads only up to the stored checkpoint, which the stall keeps from advancing.
	summary.MarkingWaits = s.hasMarker()

	// withoutUnsafeSteps removes the steps that would lose rows by a restart. Line is empty if nothing blocks the topics.
	why := found.withoutUnsafeSteps(s.whyBlocked(st, kafkaIsUp, bufferIsFull))
	summary.Blocked = why.Line()
	if purgedErr != nil {
		// The binlog of the waiting rows is already purged, so no time is left.
		summary.HeadroomSeconds = new(0.0)
		st.PurgeNear = purgedErr.Error()
		found.add(problem.From(problem.OnlyCopy, purgedErr))
	}
	summary.OthersFlow = summary.Blocked == ""
	st.Stall = summary

	// Say how the stall affects the other topics.
	spoolStopsReading := h != nil && (h.SpoolErr() != nil || h.ReaderWaits())
	switch {
	case spoolStopsReading: // the spool had no room for the pump's latest record, or for the reader's next transaction
		st.CaughtUp = false
		found.setStallEffect(why.After("reading has stopped for all topics, because "))
	case h != nil && h.Report().Err != nil: // the spool has failed, but the in-flight buffer still has room
		found.setStallEffect(spoolProblem(h.Report().Err).After("all topics will soon wait, because "))
	case kafkaIsUp: // if all of Kafka is down, there are no other topics to speak of
		found.stallEffect = describeOtherTopics(summary, time.UnixMicro(s.progress.lastAck.Load()))
	}
}

// describeOtherTopics returns a phrase about the topics that are not stalled. It says that they are being published
// only if Kafka has acknowledged a record since the newest stall began. If they are merely idle, it returns "".
// summary.Topics must be sorted and not empty, so that its last element is the newest stall.
func describeOtherTopics(summary *status.Stall, lastAck time.Time) string {
	switch {
	case summary.OthersFlow && time.Since(lastAck).Seconds() < summary.Topics[len(summary.Topics)-1].OldestSeconds:
		return "the other topics are still being published"
	case summary.OthersFlow:
		return ""
	}
	return "the other topics have stopped, because " + summary.Blocked
}

// whyBlocked returns the reason why the topics that are not stalled are not being published. The result's What is empty
// if nothing blocks them. kafkaIsUp is false if all of Kafka may be down, and bufferIsFull is true if the pump is
// waiting for room in the in-flight buffer.
//
// Several cases can apply at once, so each cause is tested before its symptoms:
//  1. The spool has refused the pump's latest record (spoolErr), or the binlog reader's next transaction
//     (ReaderWaits).
//  2. The relay is halted or paused.
//  3. The other topics cannot go ahead: delivery is exactly-once, the pump waits for a schema, or no broker responds.
//  4. The pump is waiting for the in-flight buffer, the source or the marker.
//  5. There has been no progress for a long time, and the cause is unknown.
//
// For example, if Kafka is down, the in-flight buffer fills up too, but the reason is "no broker responds".
func (s *stalls) whyBlocked(st *status.Status, kafkaIsUp, bufferIsFull bool) problem.Problem {
	var spoolErr error
	if s.holding != nil {
		spoolErr = s.holding.SpoolErr()
	}

	why := problem.Problem{Code: problem.PublishingStuck}
	switch {
	case spoolErr != nil:
		return spoolProblem(spoolErr)
	case s.holding != nil && s.holding.ReaderWaits():
		why.What, why.Steps = "the next transaction does not fit into limits.spool beside the waiting rows", stepsSpoolFull
	case st.Halt != nil:
		why.What = "the relay is halted"
	case !st.PausedSince.IsZero():
		why.What = "the relay is paused"
	case s.exactlyOnce:
		why.What = "under exactly-once delivery, a Kafka transaction commits for all topics or for none"
	case s.encoder.waiting() != nil:
		why.What = "the next row is waiting for its schema"
	case !kafkaIsUp:
		why.What = "no broker responds"
	case bufferIsFull:
		why.What = "the in-flight buffer is full"
	case !st.Source.Connected:
		why.What = "the source is not connected"
	case st.Snapshot != nil && s.hasMarker() && s.snapshotWaitsForMarker():
		why.What = "the snapshot is waiting for its rows to be marked, and marking is waiting for the stall to end"
	case s.progress.quietFor() > max(stuckAfter, 3*s.opts.Heartbeat): // no progress, for a cause that is not listed above
		why.What = "nothing is being published, although the relay has not read all rows yet"
	}
	return why
}

var stepsSpoolFull = problem.Steps{
	problem.Do("resolve the stall"), problem.Do("or raise limits.spool and restart").Restarting(),
}

// spoolProblem returns the problem for an error with which the spool has refused a record.
func spoolProblem(err error) problem.Problem {
	switch {
	case errors.Is(err, spool.ErrFull):
		return problem.New(problem.PublishingStuck,
			"the waiting rows fill half of limits.spool, or all of it that open transactions are not using",
			stepsSpoolFull...)
	case errors.Is(err, hold.ErrTopics):
		return problem.From(problem.PublishingStuck, err)
	}
	return problem.New(problem.PublishingStuck, fmt.Sprintf("the spool cannot be written: %v", err),
		problem.Do("resolve the stall"), problem.Do("or make limits.spool_dir writable, and free space in it"))
}
