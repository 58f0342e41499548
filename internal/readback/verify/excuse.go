package verify

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// excuse returns the status of a row that is missing, different or unknown, if the relay's history explains that.
func (j *joiner) excuse(e *entry, status Status, detail string) (Status, string) {
	switch {
	case j.request.OnlyUnmarked && e.mayBeInherited():
		return BeforeStart, "the old sender may have published it"
	case j.request.Strict, j.mayBeLost(e, e.history.has(eraProved|skippedByHand) || e.isLogged()):
		return status, detail
	}
	const orStrict = "; --strict counts it as missing"
	t := j.topics.list[e.topic]
	deleted := e.shape.has(earlierRules) && t.former && t.name != "" && t.Partitions == 0
	asInserted := e.isDeleted() || j.window != nil // so the record of its correction differs
	switch {
	case e.history.has(skippedByHand) && (status != Different || asInserted):
		return Skipped, `an operator has dropped it with "outbox-relay skip" or "fix --give-up"; once it is corrected, ` +
			"verify publishes it with --ids, --strict and --repair"
	case e.shape.has(oversized) && status == Missing:
		return Skipped, "it is too large for its topic, and the poison policy was skip"
	case e.era == rulehistory.BeforeSnapshot && j.ranBefore(e):
	case e.era == rulehistory.BeforeStart, e.era == rulehistory.BeforeSnapshot:
		return BeforeStart, "it was written before the relay began to publish its table"
	case e.era == rulehistory.BeforeMove:
		return BeforeStart, "it is from before the move to this Kafka cluster"
	case status == Unknown:
	case e.era == rulehistory.AroundStart:
		return Unknown, "it is " + status.String() + ", but may be from before the relay began to publish its table " +
			"to this cluster" + orStrict
	case e.rulesUnknown():
		return BeforeHistory, "it is " + status.String() + " under the known rules, but its earlier ones are not stored"
	case e.history.has(unbuilt):
		return Unknown, "its table has lost a column that its earlier rules need" + orStrict
	case status == Different:
	case e.history.has(maybeLeftOut) && j.window == nil:
		return Unknown, "it is not in Kafka, and only the binlog shows whether the earlier rules left it out" + orStrict
	case deleted && e.history.has(maybeElsewhere):
		return Unknown, "it is not in Kafka, and may have gone to a topic that has been deleted" + orStrict
	case deleted:
		return Expired, "its former topic has been deleted"
	}
	return status, detail
}

// isDeleted reports whether only a row's INSERT was read, so that any correction of it is unknown.
func (e *entry) isDeleted() bool { return e.kind == kindBinlogRow && !e.joined.has(logged) }

// mayLackCorrection reports whether Kafka may have lost the record that fix has published for a corrected row. The
// INSERT shows neither its values nor its topic, and must not be published in its place.
func (r *run) mayLackCorrection(e *entry, status Status) bool {
	l := r.request.Loss
	if l == nil || l.Reason != loss.KafkaTruncated || !namesTable(*l, r.tables.list[e.table].parsed) {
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
	return e.era == rulehistory.BeforeResuming || e.era == rulehistory.BeforeHorizon
}

// ranBefore reports whether what looks like a first start after a row has only replaced a lost checkpoint: the row's
// topic has an earlier record from the binlog.
func (j *joiner) ranBefore(e *entry) bool {
	since := j.topics.list[e.topic].streamedSince
	return since > 0 && since <= e.millis && j.past.byTable[j.tables.list[e.table].parsed].FromFirstStart()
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
func (r *run) exceedsLimit(rec *router.Record, t *topic) bool {
	size := outboxread.BatchSize(rec)
	return t.MaxMessage > 0 && size > t.MaxMessage || r.Kafka.MaxRequestSize > 0 && size > r.Kafka.MaxRequestSize
}

// isEarlierForm reports whether a record with a row's id differs only as forgotten rules or a migration explain.
func (j *joiner) isEarlierForm(e, record *entry) bool {
	sameValue := record.value == e.value
	switch {
	case j.mayBeLost(e, false):
		return false
	case e.rulesUnknown() && (sameValue && record.key == e.key || j.window != nil):
		return true
	case !sameValue && record.key == e.key:
		j.valuesDiffer = j.valuesDiffer || !e.loose.has(looseValue) && e.schema == 0
		return j.normalizes && record.normalized != 0 && record.normalized == e.normalized
	}
	polled := j.window != nil && j.polls() && e.loose.has(looseValue) && e.ids.has(uniqueID)
	return sameValue && record.key != e.key && e.kind == kindTableRow && (polled || e.shape.has(emptyKey))
}

// mayBeLost reports whether an open possible loss covers a row. Unless exact is set, it allows for a row whose time is
// hours off. The audit's own losses never need that, because they begin at the times of their rows.
func (r *run) mayBeLost(e *entry, exact bool) bool {
	return slices.ContainsFunc(r.losses, func(l loss.Loss) bool {
		millis := cmp.Or(e.written, e.millis)
		switch {
		case !namesTable(l, r.tables.list[e.table].parsed):
			return false
		case l.Reason == loss.Skipped && !l.From.IsZero() && e.era == rulehistory.BeforeStart && e.history.has(eraProved):
			return false // the relay can skip only what comes after its start
		case millis == 0:
			return l.Reason != loss.Audit || e.era != rulehistory.BeforeStart
		case exact || l.Reason == loss.Audit:
			return !time.UnixMilli(millis).Before(l.From) && !l.EndedBefore(time.UnixMilli(millis-timeRounding))
		}
		return r.concerns(e)(l)
	})
}

// noteExcused says what became of the rows that the history does not cover.
func (r *run) noteExcused(counts map[Status]int64) {
	const remedy = "; --strict counts such rows as missing, so that --repair publishes them"
	if n := counts[BeforeHistory]; n > 0 {
		r.unproved("%s older than the stored rules, and may have been published in another form"+remedy, rowsAre(n))
	}
	switch n := counts[BeforeStart]; {
	case n == 0, r.request.ID != "":
	case r.request.Partition != "":
		r.unproved("%s never published to this cluster by the relay"+remedy,
			quote.Counted(n, "row of the partition was", "rows of the partition were"))
	default:
		r.note("%s from before the relay began to publish the table to this cluster"+remedy, rowsAre(n))
	}
}

func rowsAre(n int64) string {
	if n == 1 {
		return "1 row is"
	}
	return fmt.Sprintf("%d rows are", n)
}
