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
	isForLoss           bool // the request is for a loss
	correctionMayBeLost bool // see correctionMayBeLost

	lossListsRows bool // the loss names its rows
	idWasReused   bool // the row was committed after such a loss

	lossIsElsewhere      bool // the loss is of other tables or topics
	isUnwanted           bool // the loss is of any partition, and the row is not meant to be in Kafka; see isUnwanted
	isOutsideLoss        bool // see isOutsideLoss
	absenceMayBeExpected bool // the row's absence may have another cause, such as retention
	canBeRepublished     bool // it yields a record, which would replace no newer one
}

// decide returns the status of a row in a request for a possible loss, and whether to count the row. found is the
// status before the relay's history and the doubts about the row's time were applied.
func (s lossScope) decide(found, status Status) (_ Status, counted bool) {
	mayBeMissing := status.needsRepair() || status == Unknown || status == Expired || status == BeforeHistory

	switch {
	case s.lossListsRows:
		return status, !s.idWasReused
	case !mayBeMissing:
		return status, true
	case s.lossIsElsewhere, s.isUnwanted:
		return status, false
	case status.needsRepair() && !s.absenceMayBeExpected:
		return status, true
	case s.isOutsideLoss:
		return status, false
	case found.needsRepair():
		return found, true
	case s.absenceMayBeExpected && s.canBeRepublished:
		return Missing, true
	}
	return status, true
}

// lossScopeOf gathers the lossScope of a row. The request must have a loss.
func (j *joiner) lossScopeOf(e *entry, found Status) lossScope {
	l := j.request.Loss
	s := lossScope{isForLoss: true, correctionMayBeLost: j.correctionMayBeLost(e, found), lossListsRows: j.selectsByID}

	switch {
	case s.lossListsRows:
		s.idWasReused = e.commitMillis != 0 && l.EndedBefore(time.UnixMilli(e.commitMillis).Add(-auditClockMargin))
	case found != Delivered:
		s.lossIsElsewhere = !lossIncludesTable(*l, j.tables.list[e.table].parsed) || !j.lossIncludesTopic(e)
		s.isUnwanted = j.isForTruncation() && j.isUnwanted(e)
		s.isOutsideLoss = j.isOutsideLoss(e)
		s.absenceMayBeExpected = e.joined.has(absenceMayBeExpected)
		s.canBeRepublished = !e.routing.has(isPoison) && !j.topics.list[e.topic].Compacted
	}
	return s
}

// auditClockMargin allows for the audit's clock, which dates the end of its loss, being behind the server's.
const auditClockMargin = 2 * time.Second

// lossIncludesTopic reports whether the loss may be of a row's topic. Earlier rules may have chosen another one.
func (j *joiner) lossIncludesTopic(e *entry) bool {
	topics := j.request.Loss.Topics
	mayBeOther := e.history.has(mayBeInOtherTopic) || e.inexact.has(routeMayDiffer)
	return len(topics) == 0 || slices.Contains(topics, j.topics.list[e.topic].name) || mayBeOther
}

// isUnwanted reports whether a row's present values were never published to this cluster, or have gone with their
// topic or its size limit. A truncation is no reason to publish them.
func (j *joiner) isUnwanted(e *entry) bool {
	switch {
	case j.topics.list[e.topic].isAbsent(), e.joined.has(wasEditedAfterPublish), j.expiredBySizeLimit(e):
		return true
	case e.routing.has(isPoison), e.state.has(isFailedOrSkipped):
		return true
	case e.history.has(wasSkippedByOperator), e.routing.has(isOversized):
		return !e.history.has(mayHaveBeenRepaired) && !j.tables.isMarked(e)
	case e.historyCoverage == rulehistory.BeforeSnapshot:
		return !j.relayRanBeforeRow(e)
	}
	return e.historyCoverage == rulehistory.BeforeStart || e.historyCoverage == rulehistory.BeforeMove
}

// isOutsideLoss reports whether a row without a record is known to be no part of the loss.
func (j *joiner) isOutsideLoss(e *entry) bool {
	l := *j.request.Loss
	unaudited := l.Reason == loss.Unaudited
	switch {
	case l.From.Unix() <= 0:
		return j.expiredBefore(e, l.To)
	case e.commitMillis > 0: // the binlog is read from the beginning of the loss
		return unaudited && l.EndedBefore(time.UnixMilli(e.commitMillis-roundingMillis))
	case !j.tables.lossMayInclude(e)(l), e.state.has(wasMarkedBeforeLoss):
		return true
	}
	// The binlog has the rows of such a loss, apart from any that bypassed it. Those lack a mark, or have its time.
	written := time.UnixMilli(e.writtenMillis)
	writtenDuringLoss := !written.Before(l.From) && !written.After(l.To)
	bypassed := e.state.has(isUnmarked) && j.tables.marksRows(e) || writtenDuringLoss
	return unaudited && j.source.hasWholeBinlog() && !bypassed
}

// expiredBefore reports whether the topic's retention had removed a row's record by some time.
func (j *joiner) expiredBefore(e *entry, at time.Time) bool {
	retention := j.topics.list[e.topic].Retention
	if e.commitMillis == 0 {
		at = at.Add(-maxZoneDifference)
	}
	millis := max(e.millis, e.commitMillis)
	return retention > 0 && e.joined.has(absenceMayBeExpected) && millis > 0 && millis < at.Add(-retention).UnixMilli()
}
