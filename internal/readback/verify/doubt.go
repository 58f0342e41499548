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

// timeRounding is how many milliseconds a time without fractions can be off.
const timeRounding = 1000

// setLandmarks names the times that an undated row may have to be compared with.
func (ts *tableSet) setLandmarks(topics []*topic) {
	for _, t := range ts.list {
		if !t.undated || t.ruleSetsTime {
			continue
		}
		t.lastBefore = map[int64]int64{}
		if since := ts.tableRange().Since; !since.IsZero() {
			t.lastBefore[since.UnixMilli()] = 0
		}
		for _, l := range ts.losses {
			t.lastBefore[l.From.Add(-lookBack).UnixMilli()] = 0
		}
		for _, topic := range topics {
			if topic.Retention > 0 {
				t.lastBefore[ts.began.Add(-topic.Retention).UnixMilli()] = 0
			}
		}
	}
}

// writtenBy notes that a row of the table existed at a time, and so did those before it.
func (t *table) writtenBy(e *entry, millis int64) {
	if e.kind != kindTableRow || !e.timing.has(ordered) || millis == 0 {
		return
	}
	for landmark, seq := range t.lastBefore {
		if millis < landmark {
			t.lastBefore[landmark] = max(seq, e.seq)
		}
	}
}

// writtenBefore reports whether a later row shows that a row is older than a landmark.
func (ts *tableSet) writtenBefore(e *entry, landmark time.Time) bool {
	return e.kind == kindTableRow && e.seq < ts.list[e.table].lastBefore[landmark.UnixMilli()]
}

// checkOlderRecord notes a row that the audit may have found missing, and that only an equal record puts outside the
// range. That record may be of a row which was deleted.
func (j *joiner) checkOlderRecord(e *entry) {
	if e.ids.has(hasID) || !e.timing.has(undated) {
		return
	}
	for _, l := range j.losses {
		if t := j.tables.list[e.table]; l.Reason == loss.Audit && namesTable(l, t.parsed) {
			j.caveats.unproved(`the rows of table %s have no time column and their records have no id, `+
				`so the record of a deleted row can be mistaken for that of an identical row; `+
				`if a row of possible loss %s was never listed as missing, publish it with "outbox-relay replay --where"`,
				t.name, l.ID)
		}
	}
}

// checkExpired notes a row that only seems expired if it was written later than its time says.
func (j *joiner) checkExpired(e *entry) {
	t := j.tables.list[e.table]
	mayBeBackdated := t.backdated && !e.isLogged()
	if e.timing.has(backdated) || mayBeBackdated {
		j.caveats.unproved("rows of table %s whose timestamp is older than the records in Kafka are not checked, "+
			"because it is not known when they were written; if a column holds that time, pass it with --time-column", t.name)
	}
}

// nearLoss reports whether an open possible loss may include a row.
func (ts *tableSet) nearLoss(e *entry) bool { return slices.ContainsFunc(ts.losses, ts.concerns(e)) }

// concerns returns a test for the possible losses that may include a row.
func (ts *tableSet) concerns(e *entry) func(loss.Loss) bool {
	return func(l loss.Loss) bool {
		slack, at := lookBack, time.UnixMilli(cmp.Or(e.written, e.millis))
		if e.kind == kindTableRow { // the application may write its time in any zone
			slack += zoneSpan
		}
		during := !at.Before(l.From.Add(-slack)) && !l.EndedBefore(at.Add(-slack))
		if e.millis == 0 {
			during = !ts.writtenBefore(e, l.From.Add(-lookBack))
		}
		return during && namesTable(l, ts.list[e.table].parsed)
	}
}

// mayBeLost reports whether an open possible loss covers a row. Unless exact is set, it allows for a row whose time is
// hours off. The audit's own losses never need that, because they begin at the times of their rows.
func (ts *tableSet) mayBeLost(e *entry, exact bool) bool {
	return slices.ContainsFunc(ts.losses, func(l loss.Loss) bool {
		millis := cmp.Or(e.written, e.millis)
		switch {
		case !namesTable(l, ts.list[e.table].parsed):
			return false
		case l.Reason == loss.Skipped && !l.From.IsZero() && e.era == rulehistory.BeforeStart && e.history.has(eraProved):
			return false // the relay can skip only what comes after its start
		case millis == 0:
			return l.Reason != loss.Audit || e.era != rulehistory.BeforeStart
		case exact || l.Reason == loss.Audit:
			return !time.UnixMilli(millis).Before(l.From) && !l.EndedBefore(time.UnixMilli(millis-timeRounding))
		}
		return ts.concerns(e)(l)
	})
}
