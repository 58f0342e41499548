package verify

import (
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// excuse returns the status of a row that is missing, different or unknown, if the relay's history explains that.
func (j *joiner) excuse(e *entry, status Status, detail string) (Status, string) {
	switch {
	case j.request.OnlyUnmarked && e.mayBeInherited():
		return BeforeStart, "the previous publisher may have published the row"
	case j.request.Strict, j.tables.mayBeLost(e, e.history.has(eraProved|skippedByHand) || e.isLogged()):
		return status, detail
	}
	const orStrict = "; --strict counts it as missing"
	t := j.topics.list[e.topic]
	deleted := e.shape.has(earlierRules) && t.former && t.name != "" && t.Partitions == 0
	asInserted := e.isDeleted() || j.window != nil // so the record of its correction differs
	switch {
	case e.history.has(skippedByHand) && (status != Different || asInserted):
		return Skipped, `an operator discarded the row with "outbox-relay skip" or "fix --give-up"; ` +
			`to publish it after correcting it, run verify with --ids, --strict and --repair`
	case e.shape.has(oversized) && status == Missing:
		return Skipped, "the row is too large for its topic, and the poison policy was skip"
	case e.era == rulehistory.BeforeSnapshot && j.ranBefore(e):
	case e.era == rulehistory.BeforeStart, e.era == rulehistory.BeforeSnapshot:
		return BeforeStart, "the row was written before the relay began to publish its table"
	case e.era == rulehistory.BeforeMove:
		return BeforeStart, "the row was written before the move to this Kafka cluster"
	case status == Unknown:
	case e.era == rulehistory.AroundStart:
		return Unknown, "the row is " + status.String() +
			", but may have been written before the relay began to publish its table to this cluster" + orStrict
	case e.rulesUnknown():
		return BeforeHistory, "the row is " + status.String() +
			" under the known rules, but the rules that applied when it was written are not stored"
	case e.history.has(unbuilt):
		return Unknown, "the table no longer has a column that the row's earlier rules need" + orStrict
	case status == Different:
	case e.history.has(maybeLeftOut) && j.window == nil:
		return Unknown, "the row is not in Kafka, and only the binlog can show whether the earlier rules left it out" +
			orStrict
	case deleted && e.history.has(maybeElsewhere):
		return Unknown, "the row is not in Kafka, and may have been published to a topic that has since been deleted" +
			orStrict
	case deleted:
		return Expired, "the row's former topic has been deleted"
	}
	return status, detail
}

// isDeleted reports whether only a row's INSERT was read, so that any correction of it is unknown.
func (e *entry) isDeleted() bool { return e.kind == kindBinlogRow && !e.joined.has(logged) }

// mayLackCorrection reports whether Kafka may have lost the record that fix has published for a corrected row. The
// INSERT shows neither its values nor its topic, and must not be published in its place.
func (j *joiner) mayLackCorrection(e *entry, status Status) bool {
	l := j.request.Loss
	if l == nil || l.Reason != loss.KafkaTruncated || !namesTable(*l, j.tables.list[e.table].parsed) {
		return false
	}
	if e.joined.has(superseded) {
		return status == Unknown
	}

	skipped := e.history.has(skippedByHand) || e.state.has(dropped) || e.shape.has(oversized)
	absent := status == Missing || status == Skipped
	return skipped && absent && e.isDeleted()
}

func (e *entry) rulesUnknown() bool {
	return e.era == rulehistory.BeforeHistory || e.era == rulehistory.RulesForgotten
}

// ranBefore reports whether what looks like a first start after a row has only replaced a lost checkpoint: the row's
// topic has an earlier record from the binlog.
func (j *joiner) ranBefore(e *entry) bool {
	since := j.topics.list[e.topic].streamedSince
	return since > 0 && since <= e.millis && j.builder.past.byTable[j.tables.list[e.table].parsed].WatchedSinceFirstStart()
}

// noteStreamed keeps t.streamedSince.
func (t *topic) noteStreamed(rec *router.Record) {
	if t.streamedSince > 0 && rec.TimestampMillis >= t.streamedSince || isReplayed(rec) {
		return
	}
	if _, err := gtid.Parse(string(transactionOf(rec))); err == nil {
		t.streamedSince = rec.TimestampMillis
	}
}

// exceedsLimit reports whether a record is too large for its topic or for a request, unless it compresses well.
func (v *Verifier) exceedsLimit(rec *router.Record, t *topic) bool {
	size := outboxread.BatchSize(rec)
	return t.MaxMessage > 0 && size > t.MaxMessage || v.Kafka.MaxRequestSize > 0 && size > v.Kafka.MaxRequestSize
}

// isEarlierForm reports whether a record with a row's id differs only as forgotten rules or a migration explain.
func (j *joiner) isEarlierForm(e, record *entry) bool {
	sameKey, sameValue := record.key == e.key, record.value == e.value
	switch {
	case j.tables.mayBeLost(e, false):
		return false
	case e.rulesUnknown() && (sameValue && sameKey || j.window != nil):
		return true
	case !sameValue && sameKey:
		j.report.valuesDiffer = j.report.valuesDiffer || !e.loose.has(looseValue) && e.schema == 0
		return j.builder.normalizes && record.normalized != 0 && record.normalized == e.normalized
	}
	polled := j.window != nil && j.polls() && e.loose.has(looseValue) && e.ids.has(uniqueID)
	keyMayHaveChanged := e.kind == kindTableRow && (polled || e.shape.has(emptyKey))
	return sameValue && !sameKey && keyMayHaveChanged
}
