package redrive

import (
	"strconv"
	"testing"

	"outbox-relay/relay"
)

func TestEachExpiredDeadLetterIsCountedOnce(t *testing.T) {
	t.Parallel()
	between := func(from, to int) (p pendingRows) {
		for i := from; i < to; i++ {
			p.add(&Entry{
				DeadLetterInfo: relay.DeadLetterInfo{Table: "db.t", ID: strconv.Itoa(i)}, Location: Location{Offset: int64(i)},
			})
		}
		return p
	}
	const letters = 3 * namedRows
	before := between(0, letters)
	for _, expired := range []int{0, 2, namedRows + 5, letters} {
		var named, all int
		for _, f := range before.without(between(expired, letters)) {
			all += int(f.Rows)
			if f.ID != "" {
				named++
			}
		}
		if all != expired || named != min(expired, namedRows) {
			t.Errorf("%d have expired, but %d are reported, %d by id", expired, all, named)
		}
	}
}
