package verify

import (
	"cmp"
	"slices"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/table/rulehistory"
)

// Whether a row without a record matters often depends on its age: the row may be older than the selected range, than
// the topic's retention, or than a possible loss. But a row may have no time column, or a time in an unknown zone. This
// file answers such questions for the code that classifies rows.
//
// A row without a usable time is compared like any other row, and its time does not matter if its record is found.
// Otherwise a later row can date it. For example, if a table is read in AUTO_INCREMENT order and row 9 was published
// before --since, then row 7 is also older than --since. If no later row helps, the row is reported. This takes three
// steps: setCutoffTimes runs once all rows are read, observeWrittenBy runs when a row is matched with its INSERT or its
// record, and isKnownOlderThan gives the answer.

// roundingMillis is the most by which a time can be wrong if its column has no fractional seconds.
const roundingMillis = 1000

// setCutoffTimes chooses the cutoff times for each table that has a row with an unknown or uncertain time. The cutoffs
// are the start of the selected range, the start of each possible loss less lookBackMargin, and the retention limit of
// each topic. Each cutoff starts with the seq 0 in table.lastSeqBefore, until observeWrittenBy finds an older row.
//
// Tables whose rule sets the timestamp are left out, because their records do not show when a row was written.
func (ts *tableSet) setCutoffTimes(topics []*topic) {
	for _, t := range ts.list {
		if !t.hasUndatedRow || t.ruleSetsTime {
			continue
		}

		t.lastSeqBefore = map[int64]int64{}
		if since := ts.tableSelection().Since; !since.IsZero() {
			t.lastSeqBefore[since.UnixMilli()] = 0
		}
		for _, l := range ts.losses {
			t.lastSeqBefore[l.From.Add(-lookBackMargin).UnixMilli()] = 0
		}
		for _, topic := range topics {
			if topic.Retention > 0 {
				t.lastSeqBefore[ts.began.Add(-topic.Retention).UnixMilli()] = 0
			}
		}
	}
}

// observeWrittenBy notes that the row e already existed at the time millis, which is the timestamp of its INSERT or its
// record, or 0 if unknown. If the table is read in the order of its inserts, all earlier rows existed at that time too.
// Any other row says nothing about its neighbors.
func (t *table) observeWrittenBy(e *entry, millis int64) {
	if e.kind != kindTableRow || !e.timing.has(isInInsertOrder) || millis == 0 {
		return
	}

	for cutoff, seq := range t.lastSeqBefore {
		if millis < cutoff {
			t.lastSeqBefore[cutoff] = max(seq, e.seq)
		}
	}
}

// isKnownOlderThan reports whether a later row of the same table shows that the row e is older than cutoff. The caller
// must compute cutoff exactly as setCutoffTimes does, because the result is false for any other time.
func (ts *tableSet) isKnownOlderThan(e *entry, cutoff time.Time) bool {
	return e.kind == kindTableRow && e.seq < ts.list[e.table].lastSeqBefore[cutoff.UnixMilli()]
}

// warnAboutOlderEqualRecord is called for a row that is left out because an equal record is dated outside the selected
// range. If the row has neither an id nor a time, that record may belong to an equal row that was deleted, and this row
// may be one that the audit has found missing. So if the audit has reported a loss in the table, the report becomes
// incomplete.
func (j *joiner) warnAboutOlderEqualRecord(e *entry) {
	if e.ids.has(hasID) || !e.timing.has(hasNoTime) {
		return
	}

	for _, l := range j.losses {
		if t := j.tables.list[e.table]; l.Reason == loss.Audit && lossIncludesTable(l, t.parsed) {
			j.caveats.markIncomplete(`the rows of table %s have no time column and their records have no id, `+
				`so the record of a deleted row can be mistaken for that of an identical row; `+
				`if a row of possible loss %s was never listed as missing, publish it with "outbox-relay replay --where"`,
				t.name, l.ID)
		}
	}
}

// warnIfBackdated is called for a row whose record seems to have expired. It makes the report incomplete if the row's
// time may be that of an earlier event. The row may then have been written recently, and be missing instead of expired.
func (j *joiner) warnIfBackdated(e *entry) {
	t := j.tables.list[e.table]
	// The flag mayBeBackdated is about this row: its time is before the selected range, but it may have been inserted
	// later. The field of that name is about the table's time column, and does not matter if the row's INSERT was read.
	tableMayBeBackdated := t.mayBeBackdated && !e.hasBinlogInsert()
	if e.timing.has(mayBeBackdated) || tableMayBeBackdated {
		j.caveats.markIncomplete("rows of table %s whose timestamp is older than the records in Kafka are not checked, "+
			"because it is not known when they were written; if a column holds that time, pass it with --time-column", t.name)
	}
}

// isNearOpenLoss reports whether any open possible loss may include the row e, as lossMayInclude defines it. For such a
// row, the callers distrust harmless explanations of a missing record, such as compaction. A wrong "false" can
// therefore hide a lost row, while a wrong "true" reports a row needlessly.
func (ts *tableSet) isNearOpenLoss(e *entry) bool {
	return slices.ContainsFunc(ts.losses, ts.lossMayInclude(e))
}

// lossMayInclude returns a function that reports whether a possible loss may include the row e. The test is generous:
// it widens the loss by an hour on both sides, since a row can be committed long after it was written. For a row from a
// table, it adds another 26 hours for the time zone.
func (ts *tableSet) lossMayInclude(e *entry) func(loss.Loss) bool {
	return func(l loss.Loss) bool {
		slack, at := lookBackMargin, time.UnixMilli(cmp.Or(e.writtenMillis, e.kafkaMillis))
		if e.kind == kindTableRow { // the application may have written the time in any zone
			slack += maxZoneDifference
		}

		during := !at.Before(l.From.Add(-slack)) && !l.EndedBefore(at.Add(-slack))
		if e.kafkaMillis == 0 { // a row without a time is included unless it is known to be older
			during = !ts.isKnownOlderThan(e, l.From.Add(-lookBackMargin))
		}
		return during && lossIncludesTable(l, ts.list[e.table].parsed)
	}
}

// inexactTime tells isCoveredByLoss that the row's time may be hours off.
const inexactTime = false

// isCoveredByLoss reports whether the row e falls within an open possible loss. If exact is set, the row's time is
// trusted, for example because its INSERT was read. Otherwise the time may be hours off, as in lossMayInclude. A loss
// that the audit has reported is always tested exactly, because its start was taken from the times of its own rows.
//
// For a covered row, the callers do not accept the rule history as the reason why the record is absent or different.
func (ts *tableSet) isCoveredByLoss(e *entry, exact bool) bool {
	return slices.ContainsFunc(ts.losses, func(l loss.Loss) bool {
		millis := cmp.Or(e.writtenMillis, e.kafkaMillis)
		switch {
		case !lossIncludesTable(l, ts.list[e.table].parsed):
			return false
		case l.Reason == loss.Skipped && !l.From.IsZero() && e.historyCoverage == rulehistory.BeforeStart &&
			e.history.has(coverageIsCertain):
			return false // the relay cannot have skipped a row from before its first start
		case millis == 0:
			// A row without a time may be in any loss. The exception is a loss from the audit and a row from before the relay
			// began to publish its table, because the audit checks only new rows.
			return l.Reason != loss.Audit || e.historyCoverage != rulehistory.BeforeStart
		case exact || l.Reason == loss.Audit:
			return !time.UnixMilli(millis).Before(l.From) && !l.EndedBefore(time.UnixMilli(millis-roundingMillis))
		}
		return ts.lossMayInclude(e)(l)
	})
}
