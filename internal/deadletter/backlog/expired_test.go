package backlog

import (
	"strconv"
	"testing"

	"outbox-relay/internal/deadletter"
)

func TestEachExpiredDeadLetterIsCountedOnce(t *testing.T) {
	t.Parallel()
	between := func(from, to int) (p pendingRows) {
		for i := from; i < to; i++ {
			p.add(&deadletter.Entry{
				Table: "db.t", ID: strconv.Itoa(i),
				Location: deadletter.Location{Offset: int64(i)},
			})
		}
		return p
	}
	const letters = 3 * maxListedRows
	before := between(0, letters)
	for _, expired := range []int{0, 2, maxListedRows + 5, letters} {
		var named, all int
		for _, f := range before.expiredRows(between(expired, letters)) {
			all += int(f.Rows)
			if f.ID != "" {
				named++
			}
		}
		if all != expired || named != min(expired, maxListedRows) {
			t.Errorf("%d have expired, but %d are reported, %d by id", expired, all, named)
		}
	}
}

func TestWhichRowsMayHaveAWaitingDeadLetter(t *testing.T) {
	var b Backlog
	if !b.MayWait("few", "2") {
		t.Error("a row is cleared before the first count")
	}

	var rows pendingRows
	rows.merge(pendingRows{
		listed: []deadLetterRow{{0, "few", "1"}}, countByTable: map[string]int64{"few": 1, "many": 500},
	})
	b.lastKnown.Store(&map[string]pendingSummary{"dead": {rows: []pendingRows{{}, rows}}})
	b.counted.Store(true)
	for row, want := range map[[2]string]bool{
		{"few", "1"}: true, {"few", "2"}: false, {"other", "1"}: false, {"many", "2"}: true,
	} {
		if b.MayWait(row[0], row[1]) != want {
			t.Errorf("%q: got %t", row, !want)
		}
	}
}
