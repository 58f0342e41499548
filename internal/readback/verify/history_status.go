package verify

import (
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// applyHistory returns the status of a row that is missing, different or unknown, if the relay's history explains that.
func (j *joiner) applyHistory(e *entry, status Status, detail string) (Status, string) {
	switch {
	case j.request.OnlyUnmarked && e.mayBelongToExistingPublisher():
		return BeforeStart, "the previous publisher may have published the row"
	case j.request.Strict, j.tables.isCoveredByLoss(e, e.history.has(coverageIsCertain|wasSkippedByOperator) || e.hasBinlogInsert()):
		return status, detail
	}
	const orStrict = "; --strict counts it as missing"
	t := j.topics.list[e.topic]
	topicWasDeleted := e.routing.has(usesEarlierRules) && t.isFormer && t.name != "" && t.Partitions == 0
	asInserted := e.isOnlyInBinlog() || j.window != nil // so the record of its correction differs
	switch {
	case e.history.has(wasSkippedByOperator) && (status != Different || asInserted):
		return Skipped, `an operator discarded the row with "outbox-relay skip" or "fix --give-up"; ` +
			`to publish it after correcting it, run verify with --ids, --strict and --repair`
	case e.routing.has(isOversized) && status == Missing:
		return Skipped, "the row is too large for its topic, and the poison policy was skip"
	case e.historyCoverage == rulehistory.BeforeSnapshot && j.relayRanBeforeRow(e):
	case e.historyCoverage == rulehistory.BeforeStart, e.historyCoverage == rulehistory.BeforeSnapshot:
		return BeforeStart, "the row was written before the relay began to publish its table"
	case e.historyCoverage == rulehistory.BeforeMove:
		return BeforeStart, "the row was written before the move to this Kafka cluster"
	case status == Unknown:
	case e.historyCoverage == rulehistory.AroundStart:
		return Unknown, "the row is " + status.String() +
			", but may have been written before the relay began to publish its table to this cluster" + orStrict
	case e.hasUnknownRules():
		return BeforeHistory, "the row is " + status.String() +
			" under the known rules, but the rules that applied when it was written are not stored"
	case e.history.has(cannotBeRebuilt):
		return Unknown, "the table no longer has a column that the row's earlier rules need" + orStrict
	case status == Different:
	case e.history.has(mayHaveBeenLeftOut) && j.window == nil:
		return Unknown, "the row is not in Kafka, and only the binlog can show whether the earlier rules left it out" +
			orStrict
	case topicWasDeleted && e.history.has(mayBeInOtherTopic):
		return Unknown, "the row is not in Kafka, and may have been published to a topic that has since been deleted" +
			orStrict
	case topicWasDeleted:
		return Expired, "the row's former topic has been deleted"
	}
	return status, detail
}

// isOnlyInBinlog reports whether only a row's INSERT was read, so that any correction of it is unknown.
func (e *entry) isOnlyInBinlog() bool {
	return e.kind == kindBinlogRow && !e.joined.has(isPairedWithInsert)
}

// correctionMayBeLost reports whether Kafka may have lost the record that fix has published for a corrected row. The
// INSERT shows neither its values nor its topic, and must not be published in its place.
func (j *joiner) correctionMayBeLost(e *entry, status Status) bool {
	l := j.request.Loss
	if l == nil || l.Reason != loss.KafkaTruncated || !lossIncludesTable(*l, j.tables.list[e.table].parsed) {
		return false
	}
	if e.joined.has(correctionWasPublished) {
		return status == Unknown
	}

	skipped := e.history.has(wasSkippedByOperator) || e.state.has(isFailedOrSkipped) || e.routing.has(isOversized)
	absent := status == Missing || status == Skipped
	return skipped && absent && e.isOnlyInBinlog()
}

func (e *entry) hasUnknownRules() bool {
	return e.historyCoverage == rulehistory.BeforeHistory || e.historyCoverage == rulehistory.RulesForgotten
}

// relayRanBeforeRow reports whether what looks like a first start after a row has only replaced a lost checkpoint: the row's
// topic has an earlier record from the binlog.
func (j *joiner) relayRanBeforeRow(e *entry) bool {
	since := j.topics.list[e.topic].firstBinlogMillis
	return since > 0 && since <= e.millis && j.builder.ruleHistory.byTable[j.tables.list[e.table].parsed].WatchedSinceFirstStart()
}

// trackFirstBinlogRecord keeps t.firstBinlogMillis.
func (t *topic) trackFirstBinlogRecord(rec *router.Record) {
	if t.firstBinlogMillis > 0 && rec.TimestampMillis >= t.firstBinlogMillis || isReplayed(rec) {
		return
	}
	if _, err := gtid.Parse(string(transactionOf(rec))); err == nil {
		t.firstBinlogMillis = rec.TimestampMillis
	}
}

// exceedsSizeLimit reports whether a record is too large for its topic or for a request, unless it compresses well.
func (v *Verifier) exceedsSizeLimit(rec *router.Record, t *topic) bool {
	size := outboxread.BatchSize(rec)
	return t.MaxMessage > 0 && size > t.MaxMessage || v.Kafka.MaxRequestSize > 0 && size > v.Kafka.MaxRequestSize
}

// isEarlierVersion reports whether a record with a row's id differs only as forgotten rules or a migration explain.
func (j *joiner) isEarlierVersion(e, record *entry) bool {
	sameKey, sameValue := record.key == e.key, record.value == e.value
	switch {
	case j.tables.isCoveredByLoss(e, false):
		return false
	case e.hasUnknownRules() && (sameValue && sameKey || j.window != nil):
		return true
	case !sameValue && sameKey:
		j.report.valuesDiffer = j.report.valuesDiffer || !e.inexact.has(valueMayDiffer) && e.schemaID == 0
		return j.builder.normalizesJSON && record.normalizedValue != 0 && record.normalizedValue == e.normalizedValue
	}
	polled := j.window != nil && j.isPolling() && e.inexact.has(valueMayDiffer) && e.ids.has(hasUniqueID)
	keyMayHaveChanged := e.kind == kindTableRow && (polled || e.routing.has(hasEmptyKey))
	return sameValue && !sameKey && keyMayHaveChanged
}
