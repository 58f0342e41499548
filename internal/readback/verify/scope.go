package verify

import (
	"slices"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/table/rulehistory"
)

// A request for a possible loss reads more rows than the loss has, because a row's own time is a poor guide. This file
// leaves out those that other evidence puts outside the loss, and lets a repair publish the rest.

// lossScope is how a row relates to Request.Loss.
type lossScope struct {
	asked           bool // the request is for a loss
	lacksCorrection bool // see mayLackCorrection

	named    bool // the loss names its rows
	reusedID bool // the row was committed after such a loss

	elsewhere  bool // the loss is of other tables or topics
	unwanted   bool // the loss is of any partition, and the row is not meant to be in Kafka; see isUnwanted
	outside    bool // see outsideLoss
	explained  bool // the row's absence may have another cause, such as retention
	repeatable bool // it yields a record, which would replace no newer one
}

// decide returns the status of a row in a request for a possible loss, and whether to count the row. found is the
// status before the relay's history and the doubts about the row's time were applied.
func (s lossScope) decide(found, status Status) (_ Status, counted bool) {
	mayLack := status.needsRepair() || status == Unknown || status == Expired || status == BeforeHistory

	switch {
	case s.named:
		return status, !s.reusedID
	case !mayLack:
		return status, true
	case s.elsewhere, s.unwanted:
		return status, false
	case status.needsRepair() && !s.explained:
		return status, true
	case s.outside:
		return status, false
	case found.needsRepair():
		return found, true
	case s.explained && s.repeatable:
		return Missing, true
	}
	return status, true
}

// scopeOf gathers the lossScope of a row. The request must have a loss.
func (j *joiner) scopeOf(e *entry, found Status) lossScope {
	l := j.request.Loss
	s := lossScope{asked: true, lacksCorrection: j.mayLackCorrection(e, found), named: j.named}

	switch {
	case s.named:
		s.reusedID = e.committed != 0 && l.EndedBefore(time.UnixMilli(e.committed).Add(-namedSlack))
	case found != Delivered:
		s.elsewhere = !namesTable(*l, j.tables.list[e.table].parsed) || !j.namesTopic(e)
		s.unwanted = j.repairsTruncation() && j.isUnwanted(e)
		s.outside = j.outsideLoss(e)
		s.explained = e.joined.has(explained)
		s.repeatable = !e.shape.has(poison) && !j.topics.list[e.topic].Compacted
	}
	return s
}

// namedSlack allows for the audit's clock, which dates the end of its loss, being behind the server's.
const namedSlack = 2 * time.Second

// namesTopic reports whether the loss may be of a row's topic. Earlier rules may have chosen another one.
func (j *joiner) namesTopic(e *entry) bool {
	topics := j.request.Loss.Topics
	mayBeOther := e.history.has(maybeElsewhere) || e.loose.has(looseRoute)
	return len(topics) == 0 || slices.Contains(topics, j.topics.list[e.topic].name) || mayBeOther
}

// isUnwanted reports whether a row's present values were never published to this cluster, or have gone with their
// topic or its size limit. A truncation is no reason to publish them.
func (j *joiner) isUnwanted(e *entry) bool {
	switch {
	case j.topics.list[e.topic].isAbsent(), e.joined.has(edited), j.madeRoom(e):
		return true
	case e.shape.has(poison), e.state.has(dropped):
		return true
	case e.history.has(skippedByHand), e.shape.has(oversized):
		return !e.history.has(maybeRepaired) && !j.tables.isMarked(e)
	case e.era == rulehistory.BeforeSnapshot:
		return !j.ranBefore(e)
	}
	return e.era == rulehistory.BeforeStart || e.era == rulehistory.BeforeMove
}

// outsideLoss reports whether a row without a record is known to be no part of the loss.
func (j *joiner) outsideLoss(e *entry) bool {
	l := *j.request.Loss
	unaudited := l.Reason == loss.Unaudited
	switch {
	case l.From.Unix() <= 0:
		return j.expiredBefore(e, l.To)
	case e.committed > 0: // the binlog is read from the beginning of the loss
		return unaudited && l.EndedBefore(time.UnixMilli(e.committed-timeRounding))
	case !j.tables.concerns(e)(l), e.state.has(markedEarlier):
		return true
	}
	// The binlog has the rows of such a loss, apart from any that bypassed it. Those lack a mark, or have its time.
	written := time.UnixMilli(e.written)
	writtenDuringLoss := !written.Before(l.From) && !written.After(l.To)
	bypassed := e.state.has(unmarked) && j.tables.marksRows(e) || writtenDuringLoss
	return unaudited && j.source.hasWholeBinlog() && !bypassed
}

// expiredBefore reports whether the topic's retention had removed a row's record by some time.
func (j *joiner) expiredBefore(e *entry, at time.Time) bool {
	retention := j.topics.list[e.topic].Retention
	if e.committed == 0 {
		at = at.Add(-zoneSpan)
	}
	millis := max(e.millis, e.committed)
	return retention > 0 && e.joined.has(explained) && millis > 0 && millis < at.Add(-retention).UnixMilli()
}
