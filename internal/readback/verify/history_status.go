package verify

import (
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// A row can be absent from Kafka, or differ from its record, for a good reason: an operator discarded it, it is older
// than the relay, or other rules applied at the time. Reporting such a row as missing would make a repair publish it.
// This file looks for those reasons in the rule history. For example, if the relay first started on Tuesday without a
// snapshot, Monday's row gets the status BeforeStart instead of Missing.
//
// No such reason is accepted in a strict request, or for a row that any open possible loss covers, because that row may
// really be lost.

// applyHistory takes a row that is missing, different or unknown. It returns another status and detail if the rule
// history explains the row's state, and otherwise returns them unchanged.
//
// The first switch handles the requests and rows for which the usual explanations do not count. The second switch tries
// the explanations in four groups. An empty case keeps the status, and so excludes the row from all later cases.
//  1. The row was left out on purpose (Skipped), or precedes the start or the move (BeforeStart).
//  2. The row may precede the start or the move, or its rules are not stored or can no longer be applied. It becomes
//     Unknown or BeforeHistory. A row that is already Unknown does not reach this group.
//  3. Earlier rules may have left the row out (Unknown). A Different row has a record, so it does not reach this group
//     or the next.
//  4. The row's former topic was deleted. The row is Expired, or Unknown if it may have gone to another topic.
//
// For example, a row whose rules may have ignored it becomes Unknown if it is Missing, but stays Different if Kafka has
// another record with its id.
func (j *joiner) applyHistory(e *entry, status Status, detail string) (Status, string) {
	switch {
	case j.request.OnlyUnmarked && e.mayBelongToExistingPublisher():
		// The row may have been in its table before the relay first started. Kafka cannot show that the existing publisher
		// did not send the row, because that record may look different or have expired. So avoid a duplicate.
		return BeforeStart, "the previous publisher may have published the row"
	case j.request.Strict,
		j.tables.isCoveredByLoss(e, e.history.has(coverageIsCertain|wasSkippedByOperator) || e.hasBinlogInsert()):
		// No explanation is accepted. The row's time is taken as exact if the row's coverage is certain, a skip or a permit
		// covers the row, or its INSERT was read from the binlog.
		return status, detail
	}

	const orStrict = "; --strict counts it as missing"
	t := j.topics.list[e.topic]
	// The row is compared under earlier rules, whose topic today's rules do not use (isFormer) and which no longer exists
	// (it has no partitions). The topic without a name is only a placeholder for rows that have no valid topic.
	topicWasDeleted := e.routing.has(usesEarlierRules) && t.isFormer && t.name != "" && t.Partitions == 0
	// If the row is compared as it was inserted, a different record may be that of its corrected version.
	asInserted := e.isOnlyInBinlog() || j.audit != nil

	switch {
	case e.history.has(wasSkippedByOperator) && (status != Different || asInserted):
		// A skip explains an absent record. It does not explain why a table's current row differs from its record.
		return Skipped, `an operator discarded the row with "outbox-relay skip" or "fix --give-up"; ` +
			`to publish it after correcting it, run verify with --ids, --strict and --repair`
	case e.routing.has(isOversized) && status == Missing:
		return Skipped, "the row is too large for its topic, and the poison policy was skip"
	case e.historyCoverage == rulehistory.BeforeSnapshot && j.relayRanBeforeRow(e):
		// The row is older than a snapshot that the history takes for the first start, but a relay was already publishing. So
		// the row should have been published.
	case e.historyCoverage == rulehistory.BeforeStart, e.historyCoverage == rulehistory.BeforeSnapshot:
		return BeforeStart, "the row was written before the relay began to publish its table"
	case e.historyCoverage == rulehistory.BeforeMove:
		return BeforeStart, "the row was written before the move to this Kafka cluster"
	case status == Unknown:
		// The remaining explanations are for rows that are certainly missing or different.
	case e.historyCoverage == rulehistory.AroundStart:
		return Unknown, "the row is " + status.String() +
			", but may have been written before the relay began to publish its table to this cluster" + orStrict
	case e.hasUnknownRules():
		return BeforeHistory, "the row is " + status.String() +
			" under the known rules, but the rules that applied when it was written are not stored"
	case e.history.has(cannotBeRebuilt):
		return Unknown, "the table no longer has a column that the row's earlier rules need" + orStrict
	case status == Different:
		// The remaining explanations are only for rows that have no record.
	case e.history.has(mayHaveBeenLeftOut) && j.audit == nil:
		// Several versions of the rules may have applied, and one of them ignores or skips the row. The audit does not accept
		// this explanation.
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

// isOnlyInBinlog reports whether only the INSERT of a row was read, usually because the row is deleted. Whether the row
// was corrected after its INSERT is then unknown. In contrast, hasBinlogInsert is also true if the row was read from
// both the binlog and its table (isPairedWithInsert).
func (e *entry) isOnlyInBinlog() bool {
	return e.kind == kindBinlogRow && !e.joined.has(isPairedWithInsert)
}

// correctionMayBeLost reports whether e may be a deleted poison row whose corrected version was published and then lost
// by Kafka. Only the row's INSERT is then left, which shows neither the corrected values nor the topic, so a repair
// must not publish it. The result is false unless the request repairs a possible loss in which Kafka has lost records
// (KafkaTruncated). status is the result of the joins.
func (j *joiner) correctionMayBeLost(e *entry, status Status) bool {
	l := j.request.Loss
	if l == nil || l.Reason != loss.KafkaTruncated || !lossIncludesTable(*l, j.tables.list[e.table].parsed) {
		return false
	}

	// The dead letter shows that a corrected version was published. finishDeletedPoisonRows has made the row Unknown if
	// that record is neither found nor explained by retention or compaction.
	if e.joined.has(correctionWasPublished) {
		return status == Unknown
	}

	// There is no repaired dead letter, but fix may have published a row that was skipped at first: by an operator, as a
	// failed or poison row, or because of its size. If the row is still in its table, its current values are known.
	skipped := e.history.has(wasSkippedByOperator) || e.state.has(isFailedOrSkipped) || e.routing.has(isOversized)
	absent := status == Missing || status == Skipped
	return skipped && absent && e.isOnlyInBinlog()
}

// hasUnknownRules reports whether the rules of the row's time may not be in the rule history.
func (e *entry) hasUnknownRules() bool {
	return e.historyCoverage == rulehistory.BeforeHistory || e.historyCoverage == rulehistory.RulesForgotten
}

// relayRanBeforeRow takes a row that is older than the relay's first snapshot, and reports whether a relay was already
// publishing when the row was written. A start after a lost checkpoint looks like a first start in the rule history.
// The difference shows in Kafka: the row's topic has a record from the binlog that is no newer than the row's expected
// record. This applies only to a table that has had rules since the history began. A table that was added later was not
// being published, even if another table shares its topic.
func (j *joiner) relayRanBeforeRow(e *entry) bool {
	since := j.topics.list[e.topic].firstBinlogMillis
	return since > 0 && since <= e.kafkaMillis &&
		j.builder.ruleHistory.byTable[j.tables.list[e.table].parsed].WatchedSinceFirstStart()
}

// trackFirstBinlogRecord is called for each record that is read. It keeps in t.firstBinlogMillis the earliest timestamp
// of a record that a relay has published from the binlog. Replayed records do not count.
func (t *topic) trackFirstBinlogRecord(rec *router.Record) {
	if t.firstBinlogMillis > 0 && rec.TimestampMillis >= t.firstBinlogMillis || isReplayed(rec) {
		return
	}

	// Only a record from the binlog has a GTID as its position. A row from a table has the table's name and its key.
	if _, err := gtid.Parse(string(transactionOf(rec))); err == nil {
		t.firstBinlogMillis = rec.TimestampMillis
	}
}

// exceedsSizeLimit reports whether a record, before compression, is too large for topic t or for a Produce request. A
// limit of 0 is not applied. setDestination uses the result for the flag isOversized, which applyHistory tests.
func (v *Verifier) exceedsSizeLimit(rec *router.Record, t *topic) bool {
	size := outboxread.BatchSize(rec)
	return t.MaxMessage > 0 && size > t.MaxMessage || v.Kafka.MaxRequestSize > 0 && size > v.Kafka.MaxRequestSize
}

// isEarlierVersion takes a record that has the id of row e, but differs from the expected record. It reports whether
// the record still counts as the row's. If the key and the value are both equal, the difference is elsewhere, such as
// in the headers. There are three explanations:
//  1. The rules of the row's time are unknown, and may have built another record.
//  2. Only the value differs, and both values are equal as normalized JSON. This case may set j.report.valuesDiffer.
//  3. Only the key differs, and the row's key may have changed since the row was published.
//
// None is accepted for a row that an open possible loss covers. That test allows for the row's time to be hours off.
func (j *joiner) isEarlierVersion(e, record *entry) bool {
	sameKey, sameValue := record.key == e.key, record.value == e.value
	switch {
	case j.tables.isCoveredByLoss(e, inexactTime):
		return false
	case e.hasUnknownRules() && (sameValue && sameKey || j.audit != nil):
		// The unknown rules may have built other headers. They may also have built another key or value. The audit accepts
		// that too, since the record with the row's id is all that it can check. For a command, such a row stays different
		// here, and applyHistory decides its status.
		return true
	case !sameValue && sameKey:
		// The column may have changed from text to JSON, which reformats its values. valuesDiffer asks compareNormalizing for
		// a second comparison, in which the values are compared as normalized JSON (normalizesJSON). That is pointless if the
		// value is allowed to differ anyway, or is encoded with a schema. normalizedValue is 0 if it was not computed.
		j.report.valuesDiffer = j.report.valuesDiffer || !e.inexact.has(valueMayDiffer) && e.schemaID == 0
		return j.builder.normalizesJSON && record.normalizedValue != 0 && record.normalizedValue == e.normalizedValue
	}

	// Another key is accepted only for a row that was read from its table, because an INSERT still has its original key.
	// One of two cases must also apply: the audit has a polled row with a unique id that may have been updated, or the
	// row's key is empty, as after a migration that emptied the key's column.
	polled := j.audit != nil && j.isPolling() && e.inexact.has(valueMayDiffer) && e.ids.has(hasUniqueID)
	keyMayHaveChanged := e.kind == kindTableRow && (polled || e.routing.has(hasEmptyKey))
	return sameValue && !sameKey && keyMayHaveChanged
}
