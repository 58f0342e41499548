package verify

import (
	"slices"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/table/rulehistory"
)

// To repair a possible loss, fix compares more rows than the loss includes, because a row's own time does not reliably
// show when the row was committed. Some of the extra rows have no record for a harmless reason, and publishing them
// would create duplicates. This file leaves out the rows that are known to be outside the loss, and reports the other
// rows without a record as missing, so that the repair publishes them.
//
// For example, the record of row 7 may have expired or may have been lost. If the relay marked row 7 as published
// before the loss began, the row is left out. Otherwise it counts as missing, because a duplicate is better than a lost
// row. The joiner applies this as the last step in classifying a row.

// lossScope holds the facts about how one row relates to the possible loss in Request.Loss. statusInputs.decide handles
// the first two fields itself. It calls lossScope.decide only if isForLoss is set and correctionMayBeLost is not.
type lossScope struct {
	isForLoss           bool // the request has a loss; if not, the other fields are unset
	correctionMayBeLost bool // the row was corrected and then deleted, and the record of its corrected version may be lost

	lossListsRows bool // the loss lists the ids of its rows
	idWasReused   bool // the row has a listed id, but was committed after the loss, so it is a different row

	lossIsElsewhere           bool // the loss affects only other tables or topics, or only deleted rows
	isAbsentWithoutTruncation bool // the loss is a truncation of any topic, and the row is not meant to be in Kafka
	isOutsideLoss             bool // the row is known to be from before or after the loss
	absenceMayBeExpected      bool // the record may be absent for another reason, such as retention
	canBeRepublished          bool // the row is not a poison row, and its topic is not compacted
}

// decide returns the row's status in a request for a possible loss. counted is false if the report leaves the row out.
//
// found is the result of matching the row with the records in Kafka. status is that result after two adjustments: the
// rule history may have explained why the record is absent, and an uncertain time may have made the row Unknown.
//
// A status needs repair if it is Missing or Different. The first case that applies decides:
//  1. The loss lists its rows by id. Every listed row counts, but a later row that has reused an id does not.
//  2. The row is accounted for, for example as delivered, in flight or ignored. It keeps its status.
//  3. The loss cannot have affected the row's table or topic, or the row is not meant to be in Kafka. It is left out.
//  4. The row needs repair, and nothing harmless explains that. It counts even if it is outside the loss, which is why
//     this case comes before case 5.
//  5. The row is known to be from before or after the loss. It is left out.
//  6. The row needed repair before the adjustments. It may be part of the loss, so the adjustments are undone.
//  7. The record may be absent for a harmless reason, or may be lost. The row becomes Missing if it can be published
//     again, and otherwise keeps its status.
//
// Row 7 of the example above is Expired. It ends at case 5 if it was marked before the loss, and otherwise at case 7.
func (s lossScope) decide(found, status Status) (_ Status, counted bool) {
	mayBeMissing := status.needsRepair() || status == Unknown || status == Expired || status == BeforeHistory

	switch {
	case s.lossListsRows:
		return status, !s.idWasReused
	case !mayBeMissing:
		return status, true
	case s.lossIsElsewhere, s.isAbsentWithoutTruncation:
		return status, false
	case status.needsRepair() && !s.absenceMayBeExpected: // nothing but the loss explains the absence
		return status, true
	case s.isOutsideLoss:
		return status, false
	case found.needsRepair(): // the row may be part of the loss, so undo the adjustments
		return found, true
	case s.absenceMayBeExpected && s.canBeRepublished:
		return Missing, true
	}
	return status, true
}

// lossScopeOf gathers the lossScope of the row e. found is as in decide. The request must have a loss. The last five
// fields stay unset for a loss that lists its rows and for a delivered row, because decide returns before it needs
// them.
func (j *joiner) lossScopeOf(e *entry, found Status) lossScope {
	l := j.request.Loss
	s := lossScope{isForLoss: true, correctionMayBeLost: j.correctionMayBeLost(e, found), lossListsRows: j.selectsByID}

	switch {
	case s.lossListsRows:
		// commitMillis is 0 unless the row's INSERT was read from the binlog. Without it, reuse cannot be detected.
		s.idWasReused = e.commitMillis != 0 && l.EndedBefore(time.UnixMilli(e.commitMillis).Add(-auditClockMargin))
	case found != Delivered:
		s.lossIsElsewhere = !lossIncludesTable(*l, j.tables.list[e.table].parsed) || !j.lossIncludesTopic(e) ||
			j.isForSnapshotLoss() && !j.wasDeletedBeforeSnapshot(e)
		s.isAbsentWithoutTruncation = j.isForTruncation() && j.isAbsentWithoutTruncation(e)
		s.isOutsideLoss = j.isOutsideLoss(e)
		s.absenceMayBeExpected = e.joined.has(absenceMayBeExpected)
		s.canBeRepublished = !e.routing.has(isPoison) && !j.topics.list[e.topic].Compacted
	}
	return s
}

// auditClockMargin is how far the audit's clock may be behind MySQL's. The end of a loss that the audit reports comes
// from the audit's clock, and is compared with commit times from MySQL.
const auditClockMargin = 2 * time.Second

// lossIncludesTopic reports whether the loss may affect the topic of the row e. It also reports true if the row's topic
// is uncertain, for example because earlier rules may have chosen another topic.
func (j *joiner) lossIncludesTopic(e *entry) bool {
	topics := j.request.Loss.Topics
	mayBeOther := e.history.has(mayBeInOtherTopic) || e.inexact.has(routeMayDiffer)
	return len(topics) == 0 || slices.Contains(topics, j.topics.list[e.topic].name) || mayBeOther
}

// isAbsentWithoutTruncation reports whether the row e would be absent from Kafka even without a truncation, so that
// repairing the truncation must not publish it. Either the row's current values were never published to this cluster,
// or its record was removed together with its topic or by retention.bytes.
func (j *joiner) isAbsentWithoutTruncation(e *entry) bool {
	switch {
	// The topic does not exist, the row has changed since it was published, or retention.bytes has removed the record.
	case j.topics.list[e.topic].isAbsent(), e.joined.has(wasEditedAfterPublish), j.expiredBySizeLimit(e):
		return true
	// The relay has not published a poison row, or a row that is marked as failed.
	case e.routing.has(isPoison), e.state.has(isFailedOrSkipped):
		return true
	case e.history.has(wasSkippedByOperator), e.routing.has(isOversized): // never published, unless by a later repair
		// A row that has changed since its INSERT, or is marked as published, has probably had such a repair.
		return !e.history.has(mayHaveBeenRepaired) && !j.tables.isMarked(e)
	// The row is older than the first snapshot of its table. That snapshot did not publish the row if the row was already
	// deleted, so the absence is expected. But a start after a lost checkpoint also looks like a first start.
	// relayRanBeforeRow detects that an earlier relay was running then, which will have published the row.
	case e.historyCoverage == rulehistory.BeforeSnapshot:
		return !j.relayRanBeforeRow(e)
	}
	// The row was written while the relay was not publishing its table, or its record is in the previous Kafka cluster.
	return e.historyCoverage == rulehistory.BeforeStart || e.historyCoverage == rulehistory.BeforeMove
}

// isOutsideLoss reports whether the row e, which has no record, is known not to be part of the loss. It must report
// false if in doubt, because true can keep the repair from publishing the row.
func (j *joiner) isOutsideLoss(e *entry) bool {
	l := *j.request.Loss
	unaudited := l.Reason == loss.Unaudited // the loss consists of rows that the audit could not check

	switch {
	case l.From.Unix() <= 0: // the loss has no known start
		// No row is too old for such a loss. A row is ruled out only if its record would have expired by the loss's end.
		return j.expiredBefore(e, l.To)
	case e.commitMillis > 0: // the row is from the binlog, which is read from the start of the loss, so it is not too old
		// Only for an unaudited loss does a commit after the end of the loss rule the row out. roundingMillis allows for a
		// time without fractional seconds.
		return unaudited && l.EndedBefore(time.UnixMilli(e.commitMillis-roundingMillis))
	// The row's table or time is clearly outside the loss, or the row was marked as published before the loss began.
	case !j.tables.lossMayInclude(e)(l), e.state.has(wasMarkedBeforeLoss):
		return true
	}

	// The row's INSERT was not read. hasWholeBinlog means that every INSERT from the start of the request until now was
	// read, so the row was committed earlier, and is outside an unaudited loss. The exception is a row that was written
	// with binary logging turned off. A row may have bypassed the binlog in that way if the relay marks the rows of its
	// table but has not marked this one, or if the row's own time is within the loss.
	written := time.UnixMilli(e.writtenMillis)
	writtenDuringLoss := !written.Before(l.From) && !written.After(l.To)
	bypassed := e.state.has(isUnmarked) && j.tables.marksRows(e) || writtenDuringLoss
	return unaudited && j.source.hasWholeBinlog() && !bypassed
}

// expiredBefore reports whether the topic's retention had already removed the record of the row e at the given time.
func (j *joiner) expiredBefore(e *entry, at time.Time) bool {
	retention := j.topics.list[e.topic].Retention
	if e.commitMillis == 0 { // only the row's own time is known, and it may be in any time zone
		at = at.Add(-maxZoneDifference)
	}

	// The topic must have a time limit, the comparison must have found that the record may have expired, and the row must
	// have a time. The later of the record's expected timestamp and the commit time is the cautious choice.
	millis := max(e.kafkaMillis, e.commitMillis)
	return retention > 0 && e.joined.has(absenceMayBeExpected) && millis > 0 && millis < at.Add(-retention).UnixMilli()
}
