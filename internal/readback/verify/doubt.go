package verify

import (
	"cmp"
	"slices"
	"time"

	"outbox-relay/internal/problem/loss"
)

// A row without a usable time is compared like any other. If its record is there, the time does not matter. If not, the
// rows around it may show that it is too old to matter, and otherwise it is reported.

// timeRounding is how many milliseconds a time without fractions can be off.
const timeRounding = 1000

// setLandmarks names the times that an undated row may have to be compared with.
func (r *run) setLandmarks() {
	for _, t := range r.tables.list {
		if !t.undated || t.ruleSetsTime {
			continue
		}
		t.lastBefore = map[int64]int64{}
		if since := r.tableRange().Since; !since.IsZero() {
			t.lastBefore[since.UnixMilli()] = 0
		}
		for _, l := range r.losses {
			t.lastBefore[l.From.Add(-lookBack).UnixMilli()] = 0
		}
		for _, topic := range r.topics.list {
			if topic.Retention > 0 {
				t.lastBefore[r.began.Add(-topic.Retention).UnixMilli()] = 0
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
func (r *run) writtenBefore(e *entry, landmark time.Time) bool {
	return e.kind == kindTableRow && e.seq < r.tables.list[e.table].lastBefore[landmark.UnixMilli()]
}

// inRange reports whether a record's timestamp is in the selected range.
func (r *run) inRange(millis int64) bool {
	until := r.request.Until
	return !r.beforeRange(millis) && (until.IsZero() || millis < until.UnixMilli())
}

func (r *run) beforeRange(millis int64) bool {
	return !r.request.Since.IsZero() && millis < r.request.Since.UnixMilli()
}

// checkOlderRecord notes a row that the audit may have found missing, and that only an equal record puts outside the
// range. That record may be of a row which was deleted.
func (r *run) checkOlderRecord(e *entry) {
	if e.ids.has(hasID) || !e.timing.has(undated) {
		return
	}
	for _, l := range r.losses {
		if t := r.tables.list[e.table]; l.Reason == loss.Audit && namesTable(l, t.parsed) {
			r.unproved("the rows of table %s have no time and their records no id, so the record of a deleted row can "+
				`hide an equal one; if a row of possible loss %s was never listed as missing, publish it with `+
				`"outbox-relay replay --where"`, t.name, l.ID)
		}
	}
}

// checkExpired notes a row that only seems expired if it was written later than its time says.
func (r *run) checkExpired(e *entry) {
	t := r.tables.list[e.table]
	mayBeBackdated := t.backdated && !e.isLogged()
	if e.timing.has(backdated) || mayBeBackdated {
		r.unproved("rows of table %s whose timestamp is older than the records in Kafka are not checked, because no "+
			"column says when they were written; if there is one, name it with --time-column", t.name)
	}
}

// nearLoss reports whether an open possible loss may include a row.
func (r *run) nearLoss(e *entry) bool { return slices.ContainsFunc(r.losses, r.concerns(e)) }

// concerns returns a test for the possible losses that may include a row.
func (r *run) concerns(e *entry) func(loss.Loss) bool {
	return func(l loss.Loss) bool {
		slack, at := lookBack, time.UnixMilli(cmp.Or(e.written, e.millis))
		if e.kind == kindTableRow { // the application may write its time in any zone
			slack += zoneSpan
		}
		during := !at.Before(l.From.Add(-slack)) && !l.EndedBefore(at.Add(-slack))
		if e.millis == 0 {
			during = !r.writtenBefore(e, l.From.Add(-lookBack))
		}
		return during && namesTable(l, r.tables.list[e.table].parsed)
	}
}
