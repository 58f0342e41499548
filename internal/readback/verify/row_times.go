package verify

import (
	"cmp"
	"slices"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/table/rulehistory"
)

// A row without a usable time is compared like any other. If its record is there, the time does not matter. If not, the
// rows around it may show that it is too old to matter, and otherwise it is reported.

// roundingMillis is how many milliseconds a time without fractions can be off.
const roundingMillis = 1000

// setCutoffTimes names the times that an undated row may have to be compared with.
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

// observeWrittenBy notes that a row of the table existed at a time, and so did those before it.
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

// isKnownOlderThan reports whether a later row shows that a row is older than a landmark.
func (ts *tableSet) isKnownOlderThan(e *entry, cutoff time.Time) bool {
	return e.kind == kindTableRow && e.seq < ts.list[e.table].lastSeqBefore[cutoff.UnixMilli()]
}

// warnAboutOlderEqualRecord notes a row that the audit may have found missing, and that only an equal record puts outside the
// range. That record may be of a row which was deleted.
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

// warnIfBackdated notes a row that only seems expired if it was written later than its time says.
func (j *joiner) warnIfBackdated(e *entry) {
	t := j.tables.list[e.table]
	tableMayBeBackdated := t.mayBeBackdated && !e.hasBinlogInsert()
	if e.timing.has(mayBeBackdated) || tableMayBeBackdated {
		j.caveats.markIncomplete("rows of table %s whose timestamp is older than the records in Kafka are not checked, "+
			"because it is not known when they were written; if a column holds that time, pass it with --time-column", t.name)
	}
}

// isNearOpenLoss reports whether an open possible loss may include a row.
func (ts *tableSet) isNearOpenLoss(e *entry) bool {
	return slices.ContainsFunc(ts.losses, ts.lossMayInclude(e))
}

// lossMayInclude returns a test for the possible losses that may include a row.
func (ts *tableSet) lossMayInclude(e *entry) func(loss.Loss) bool {
	return func(l loss.Loss) bool {
		slack, at := lookBackMargin, time.UnixMilli(cmp.Or(e.writtenMillis, e.millis))
		if e.kind == kindTableRow { // the application may write its time in any zone
			slack += maxZoneDifference
		}
		during := !at.Before(l.From.Add(-slack)) && !l.EndedBefore(at.Add(-slack))
		if e.millis == 0 {
			during = !ts.isKnownOlderThan(e, l.From.Add(-lookBackMargin))
		}
		return during && lossIncludesTable(l, ts.list[e.table].parsed)
	}
}

// isCoveredByLoss reports whether an open possible loss covers a row. Unless exact is set, it allows for a row whose time is
// hours off. The audit's own losses never need that, because they begin at the times of their rows.
func (ts *tableSet) isCoveredByLoss(e *entry, exact bool) bool {
	return slices.ContainsFunc(ts.losses, func(l loss.Loss) bool {
		millis := cmp.Or(e.writtenMillis, e.millis)
		switch {
		case !lossIncludesTable(l, ts.list[e.table].parsed):
			return false
		case l.Reason == loss.Skipped && !l.From.IsZero() && e.historyCoverage == rulehistory.BeforeStart && e.history.has(coverageIsCertain):
			return false // the relay can skip only what comes after its start
		case millis == 0:
			return l.Reason != loss.Audit || e.historyCoverage != rulehistory.BeforeStart
		case exact || l.Reason == loss.Audit:
			return !time.UnixMilli(millis).Before(l.From) && !l.EndedBefore(time.UnixMilli(millis-roundingMillis))
		}
		return ts.lossMayInclude(e)(l)
	})
}
