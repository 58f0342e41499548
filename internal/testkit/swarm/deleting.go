package main

import (
	"fmt"
	"slices"
	"time"
)

// This file ends a run under the delayed delete. oracle_deleting.go judges what it finds.

// runRetention is long enough for each action to meet waiting rows, and short enough for rows to go during a run.
const runRetention = 8 * time.Second

// checkLastCopies lets the rows that Kafka has lost come due before anyone repairs them. They must stay.
func (r *run) checkLastCopies() {
	if !slices.ContainsFunc(r.harms, func(h *harm) bool { return h.topicsOf != nil }) {
		return
	}

	r.sleep(time.Until(r.settled.Add(runRetention + slack)))
	r.gone = r.load.finished()
	r.readRecords()
	r.faults = append(r.faults, r.deletedLastCopies(r.gone)...)
}

// awaitDeleting waits until the delivered rows are gone or marked. The relay needs no command for that, unless it has
// lost its checkpoint: the manual leaves the rows from before a first start to fix.
func (r *run) awaitDeleting() {
	r.readRecords()
	var fixed time.Time
	r.await("the deleting of delivered rows", func(in *instance, st status) (bool, string) {
		left := r.deliveredButLeft(r.load.finished(), in.tables)
		if len(left) == 0 {
			return true, ""
		}

		switch {
		case time.Since(fixed) < runRetention:
		case len(st.Losses) > 0: // one that was found late holds the rows
			r.remaining = st.Losses
			r.repair()
			fixed = time.Now()
		case r.forgetful && st.lists("rows_pending"):
			r.fix(in, "outbox-relay fix", "rows from before a lost checkpoint")
			fixed = time.Now()
		}
		return false, fmt.Sprintf("%d are left, from row %d (%s)", len(left), left[0].number, clock(left[0].ended))
	})
	r.checkMarks()
}
