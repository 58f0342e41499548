package verify

import (
	"cmp"
	"slices"

	"outbox-relay/internal/problem/loss"
)

// This file decides the status of a row for which no record, dead letter or INSERT in flight was found. Such a row need
// not be lost: the relay may not have reached it yet, or Kafka's retention may have deleted its record. Calling every
// absent row missing would raise false alarms and make repairs publish duplicates. For example, if a topic keeps
// records for 7 days and Kafka has deleted the start of the partition, a row from 10 days ago is Expired. A row from
// today is Missing.

// classifyAbsent gives a status to a row for which nothing was found in Kafka. A missing row of a compacted topic is
// not finished here. It goes on to the join by key, which checks whether a newer record of its key has replaced it.
func (j *joiner) classifyAbsent(e *entry) error {
	t := j.topics.list[e.topic]
	e.status, e.detail = j.explainAbsence(e, t)

	// The row would be reported, but the existing publisher may have sent it in a record that cannot be found by id.
	if j.mayHaveRecordWithoutID(e, t) && (e.status == Missing || e.status == Unknown) {
		j.caveats.addNote(`topic %s contains records from another publisher, which cannot be compared here because they do `+
			`not have the rule's id headers; use "outbox-relay watch" to find the rows that are really missing, `+
			`because repairing any other row would duplicate it`, t.name)
	}
	if e.status == Expired {
		j.warnIfBackdated(e)
	}

	// Compaction cannot explain the absence of a poison row, which yields no record that could have been replaced.
	if e.status != Missing || !t.Compacted || e.routing.has(isPoison) {
		return j.finishRow(e, e.status, e.detail)
	}

	// A row with a null value is a tombstone, which deletes its key. The join by key gets a second entry for the row,
	// because the tombstone can also explain why the key's older rows have no records.
	if e.routing.has(hasNullValue) {
		tombstone := *e
		tombstone.kind = kindTombstone
		// The new kind no longer shows whether the row is from a table or the binlog, which compareAge needs to know.
		tombstone.provenance |= e.rowSourceFacts()
		if err := j.addByKey(&tombstone); err != nil {
			return err
		}
	}
	return j.addByKey(e)
}

// explainAbsence returns the status of a row that has no record in topic t, and the explanation for the operator. The
// first answer applies:
//  1. The relay will still read the row, by polling or in a snapshot: InFlight.
//  2. The row is failed or skipped: Skipped, unless there is a reason to distrust its failed status.
//  3. The row has a status that the relay does not poll for, or the search may have missed its record: Unknown.
//  4. Retention may have deleted the record: Expired or Unknown. But a request by id or a possible loss can make the
//     row Missing, and the check of a table partition does not accept Expired for a poison or pending row.
//  5. Nothing explains the absence: Missing. The last cases differ only in their explanation.
//
// Steps 1 to 3 come first, because retention explains an absence only if the row had a record and the search would have
// found it. For example, an old row that is marked as failed is normally Skipped and not Expired.
//
// The function also sets absenceMayBeExpected on e, and the report's PrematureReason if it is too early to tell.
func (j *joiner) explainAbsence(e *entry, t *topic) (Status, string) {
	switch {
	case e.state.has(awaitsPolling):
		return InFlight, cmp.Or(e.detail, t.whyRowsWait(), detailNotMarked)
	case j.tables.list[e.table].inSnapshot:
		return InFlight, "the snapshot of the row's table has not finished"
	case e.state.has(isFailedOrSkipped) && !e.routing.has(isPoison) && j.treatsAbsentAsMissing():
		// The row is not poison, so it can be published, and the request asks for that whatever the status column says.
		return Missing, "the row is not in Kafka, and is marked as failed"
	case e.state.has(isFailedOrSkipped) && !e.routing.has(isPoison) && j.appMayHaveMarkedFailed(e):
		// The failed status explains the absence only if the relay has set it.
		e.joined |= absenceMayBeExpected
		return Unknown, `the row is not in Kafka, and is marked as failed; unless the relay skipped it, ` +
			`the row may be lost; to publish it, use "outbox-relay replay --where"`
	case e.state.has(isFailedOrSkipped):
		return Skipped, cmp.Or(e.detail, "the relay has marked it as failed")
	case e.state.has(hasUnpolledStatus):
		return Unknown, "the row is not in Kafka, and has a status that the relay does not poll for; " +
			"see after_publish.values"
	case e.inexact.has(routeMayDiffer):
		return Unknown, "the row's rule, topic or key depends on a column that changes when the row is marked; try " +
			j.fromBinlogFlags()
	case t.isFormer && t.deniedErr != nil:
		// Only earlier rules or skipped rows use the topic, and Kafka denies access to it, so the record may be there.
		return Unknown, "the row's former topic cannot be read: " + t.deniedErr.Error()
	case t.mayHideRecord(e), j.poisonRows.deadLettersHidden:
		// An open transaction has stopped the read of the row's partition, or of a dead-letter topic, before its end.
		j.report.PrematureReason = "an open Kafka transaction may hide records"
		return Unknown, "an open Kafka transaction may hide the row's record"
	// The audit has chosen the first offset to read by time alone, but marking has overwritten the row's time.
	case e.timing.has(markingChangedTime) &&
		slices.ContainsFunc(t.candidatePartitions(e), func(p partition) bool { return p.startWasGuessed }):
		return Unknown, "marking the row changed its timestamp, so its record may be older than the records that were read"
	case j.caveats.whyProgressUnknown != "" && j.mayHaveRecordWithoutID(e, t):
		// Without the relay's position, a row that is still in flight looks the same as a lost row.
		return Unknown, "no record has the row's id, and " + j.caveats.whyProgressUnknown
	case j.caveats.whyProgressUnknown != "":
		return Unknown, "the row is not in Kafka, and " + j.caveats.whyProgressUnknown
	}

	// Steps 4 and 5. Below, status != Missing means that retention explains the absence, or may explain it.
	mayIncludeRow := j.tables.lossMayInclude(e)
	// Only a possible loss with a known start (From is after 1970) turns an expired row into a missing row. Otherwise a
	// repair would publish every row that has ever expired.
	hasStartAndIncludesRow := func(l loss.Loss) bool { return l.From.Unix() > 0 && mayIncludeRow(l) }
	status, detail := j.classifyByRetention(e, t)

	// Without a commit time, the row is dated by a column that may be in a time zone ahead of the server's. The row can
	// then look newer than the partition's oldest record, although its own record has expired.
	mayHaveLostOldRecords := e.commitMillis == 0 &&
		slices.ContainsFunc(t.candidatePartitions(e), func(p partition) bool { return p.start > 0 })
	e.joined |= factIf(absenceMayBeExpected, status != Missing || mayHaveLostOldRecords)
	// If the row may be part of a loss, a duplicate is better than a lost row. A compacted topic is excluded, because
	// publishing an old row there could overwrite a newer value.
	maybeExpiredButRepairable := status != Missing && !t.Compacted && !e.routing.has(isPoison)

	switch {
	case maybeExpiredButRepairable && j.treatsAbsentAsMissing():
		return Missing, "the row is not in Kafka; Kafka has deleted old records, so the row's record may have expired"
	case maybeExpiredButRepairable && slices.ContainsFunc(j.losses, hasStartAndIncludesRow):
		return Missing, "the row is part of a possible loss; Kafka has deleted old records, " +
			"so the row's record may also have expired"
	case status != Missing && j.tables.isNearOpenLoss(e):
		// An open possible loss may include the row, but the cases above did not apply: the loss has no known start, the
		// topic is compacted, or the row is poison. The operator must decide.
		return Unknown, detail + `; the row is part of a possible loss; to publish it, use "outbox-relay replay --where"`
	case status == Expired && e.routing.has(isPoison) && j.request.Partition != "":
		// The operator is checking whether a table partition can be dropped. A poison row was never published, so calling it
		// expired would hide that dropping the partition loses the row.
		return Skipped, e.detail
	case status == Expired && e.state.has(isUnmarked) && j.request.Partition != "":
		// Likewise, nothing shows that this pending row ever had a record that could expire.
		return Unknown, detail + `, and the row is not marked as published; publish it with "outbox-relay replay", ` +
			`or drop the partition yourself if you know that it was sent`
	case status != Missing:
		return status, detail
	case e.routing.has(isPoison):
		return Missing, e.detail
	case t.Partitions == 0 && t.isFormer && e.routing.has(usesEarlierRules):
		// The finding shows the topic of today's rules, which may well exist (switchToRepairRecord).
		return Missing, "the row's former topic does not exist"
	case t.Partitions == 0:
		return Missing, "the topic does not exist"
	case j.request.Debezium:
		return Missing, detailNotFromDebezium
	case j.mayHaveRecordWithoutID(e, t):
		return Missing, "no record has the row's id, but another publisher may have sent the row without an id"
	case !e.ids.has(hasID):
		return Missing, "no record is identical to the row; without an id header, " +
			"a row that was changed after publishing also looks missing"
	}
	return Missing, "the row is neither in Kafka nor waiting for the relay"
}

// whyRowsWait explains why a row of topic t is in flight. It returns "" if nothing is known to be wrong with the topic.
func (t *topic) whyRowsWait() string {
	const seeStatus = `; see "outbox-relay status"`
	switch {
	case t.name == "": // the placeholder for rows that have no topic
	case t.Partitions == 0 && t.deniedErr == nil:
		return "the row is waiting for topic " + t.name + ", which does not exist" + seeStatus
	case t.isStalled:
		return "the row is waiting for topic " + t.name + ", which is stalled" + seeStatus
	}
	return ""
}

// appMayHaveMarkedFailed reports whether the application, and not the relay, may have given a row its failed status.
// Binlog mode publishes a row whatever its status is, so the row should then be in Kafka. The audit always allows for
// this possibility in binlog mode, and just after a change of source.mode. Other comparisons do so only in binlog mode,
// and only if an open possible loss may include the row.
func (j *joiner) appMayHaveMarkedFailed(e *entry) bool {
	if j.audit != nil {
		return j.Rows.Binlog != nil || j.audit.ModeSwitched
	}
	return !j.isPolling() && j.tables.isNearOpenLoss(e)
}

// classifyByRetention returns Expired if Kafka's retention explains why a row has no record, Unknown if it may explain
// that, and otherwise Missing with an empty detail.
func (j *joiner) classifyByRetention(e *entry, t *topic) (Status, string) {
	// A row is old if it was older than retention.ms when the comparison began. A row without a time is still known to be
	// old if a later row of its table is old. Retention is not positive if the topic has no time limit.
	limit := j.began.Add(-t.Retention)
	oldByTime := e.kafkaMillis > 0 && e.kafkaMillis < limit.UnixMilli()
	oldByOrder := e.kafkaMillis == 0 && j.tables.isKnownOlderThan(e, limit)
	old := t.Retention > 0 && (oldByTime || oldByOrder)

	// Retention deletes from the start of a partition. So it cannot have deleted the row's record if the partition still
	// starts at offset 0, or if its first record (firstMillis) is older than the row. A time column without fractions can
	// round the row's time up by 500 ms.
	const rounding = 500
	hasOlder := func(p partition) bool { return p.recordCount > 0 && p.firstMillis+rounding < e.kafkaMillis }
	deletedPastRow := func(p partition) bool { return p.start > 0 && !hasOlder(p) }
	candidates := t.candidatePartitions(e)

	if !slices.ContainsFunc(candidates, deletedPastRow) {
		isNearDeletedRecords := func(p partition) bool {
			return p.start > 0 && e.kafkaMillis-p.firstMillis <= maxZoneDifference.Milliseconds()
		}
		switch {
		case !old:
			// The row is not known to be older than retention.ms, so it is missing.
		case e.timing.has(timeZoneIsAssumed) && slices.ContainsFunc(candidates, isNearDeletedRecords):
			// Kafka has deleted records, and the row seems newer than the first remaining record, but by no more than a wrong
			// time zone could explain.
			return Unknown, "the row's record may have expired, if the row's DATETIME is not in the server's time zone; " +
				"set poll.time_zone"
		case !slices.ContainsFunc(candidates, hasOlder) && slices.ContainsFunc(t.partitions, deletedPastRow):
			// The row's partition has no older record, so it may have been added after the row was published. The record would
			// then have gone to another partition, and retention has advanced past the row's time in one of those.
			return Unknown, "Kafka has deleted no records from the row's partition, but the record may have expired from " +
				"another partition if the topic had fewer partitions at the time"
		}
		return Missing, ""
	}

	// Kafka has deleted records from a candidate partition, possibly up to the row's time. That counts as expiry only if a
	// limit of the topic accounts for it: retention.ms, or retention.bytes (SizeLimit).
	switch {
	case old:
		return Expired, "the row is older than the topic's retention.ms"
	case e.kafkaMillis == 0:
		return Unknown, "Kafka has deleted old records from the row's partition, and the row's age is unknown; " +
			"use --time-column or --since"
	case t.SizeLimit:
		return Expired, "the row is older than the records that fit within the topic's retention.bytes"
	}
	return Unknown, "the row is older than the first record that its partition retains, but is within retention.ms"
}
