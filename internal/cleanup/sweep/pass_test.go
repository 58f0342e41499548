package sweep

import (
	"encoding/json"
	"testing"
	"time"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
)

// compare plays a round in which each row that is compared stays. It returns how many were.
func compare(known *table, now time.Time, r result, ids ...string) int {
	round, met := known.nextRound(now)
	r.left = round.Earlier
	for _, id := range ids {
		if row := (&outboxread.Row{ID: []byte(id)}); !round.Skip(row) {
			r.left.Rows++
			r.Stayed = append(r.Stayed, verify.HashID(row.ID))
		}
	}

	r.met = len(met)
	known.ended(r, time.Hour, now)
	return len(r.Stayed)
}

func TestARowThatHasStayedWaitsForItsRetryWhileOthersFallDue(t *testing.T) {
	t.Parallel()
	var known table
	began, retries := time.Now(), map[int]int{0: 1, 5: 1, 22: 1}
	for hour := range 40 {
		known.probed(pending(1, 2))
		got := compare(&known, began.Add(time.Duration(hour)*time.Hour), result{}, "1")
		if got != retries[hour] || known.left.Rows != 1 {
			t.Errorf("hour %d: compared %d rows and listed %d", hour, got, known.left.Rows)
		}
	}
}

func TestAListThatMayBeWrongIsMadeAgain(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		round result
		ids   []string
		want  int
	}{
		"nothing has changed":  {result{}, []string{"1", "2"}, 0},
		"a row is gone":        {result{}, []string{"1"}, 1},
		"a delete was refused": {result{refused: true}, []string{"1", "2"}, 2},
		"too many rows stay": {
			result{Outcome: verify.Outcome{Stayed: make([]uint64, verify.MaxStayed)}}, []string{"1", "2"}, 2,
		},
	} {
		known, now := table{rows: pending(1, 2)}, time.Now()
		compare(&known, now, result{}, "1", "2")
		compare(&known, now, c.round, c.ids...)

		if got := compare(&known, now, result{}, c.ids...); got != c.want || known.left.Rows != int64(len(c.ids)) {
			t.Errorf("%s: compared %d rows and listed %d", name, got, known.left.Rows)
		}
	}
}

func TestAPassContinuesAfterARoundThatReachedItsLimit(t *testing.T) {
	t.Parallel()
	known, now := table{rows: pending(1, 2, 3)}, time.Now()
	compare(&known, now, result{Outcome: verify.Outcome{Next: json.RawMessage("[2]")}}, "1", "2")
	if round, _ := known.nextRound(now); string(round.After) != "[2]" || !known.needsComparison(now) {
		t.Fatalf("the next round is %+v", round)
	}

	compare(&known, now, result{}, "3")
	if known.left.Rows != 3 || known.needsComparison(now) {
		t.Errorf("after the last round: %+v", known)
	}
}

func TestOnlyAFailedRowThatIsLongDueAwaitsACommand(t *testing.T) {
	t.Parallel()
	now := time.Now()
	old, fresh := now.Add(-24*time.Hour).UnixMicro(), now.Add(-time.Hour).UnixMicro()
	for name, c := range map[string]struct {
		row  outboxread.Row
		lead time.Duration
		want bool
	}{
		"long due":     {row: outboxread.Row{State: outboxread.Failed, Micros: old}, want: true},
		"lately due":   {row: outboxread.Row{State: outboxread.Failed, Micros: fresh}},
		"another zone": {row: outboxread.Row{State: outboxread.Failed, Micros: old}, lead: 23 * time.Hour},
		"undated":      {row: outboxread.Row{State: outboxread.Failed}},
		"pending":      {row: outboxread.Row{State: outboxread.Unmarked, Micros: old}},
	} {
		known := table{covered: now, lead: c.lead}
		if round, _ := known.nextRound(now); round.Skip(&c.row) != c.want {
			t.Errorf("%s: left out is %t", name, !c.want)
		}
	}
}

func TestFailedRowsBeginAPassOnlyIfTheyFillTheProbe(t *testing.T) {
	t.Parallel()
	known := table{rows: map[uint64]candidate{}}
	for n := range uint64(probedRows) {
		known.rows[n] = candidate{due: true, idle: true}
		if got := known.needsComparison(time.Now()); got != (n+1 == probedRows) {
			t.Fatalf("with %d rows: %t", n+1, got)
		}
	}
}

func TestOnlyAnUnfinishedRoundHurries(t *testing.T) {
	t.Parallel()
	s := New(Options{Wait: 24 * time.Hour})
	for _, c := range []struct {
		took, comparing               time.Duration
		deleted, unfinished, troubled bool
		want                          time.Duration
	}{
		{took: time.Second, deleted: true, want: time.Hour},
		{took: time.Minute, deleted: true, want: time.Hour},
		{took: time.Minute, unfinished: true, want: time.Minute},
		{took: time.Second, troubled: true, want: listedInterval},
		{took: 30 * time.Second, comparing: 30 * time.Second, troubled: true, want: listedInterval},
		{took: freeWork + time.Minute, want: restFactor * time.Minute},
	} {
		if got := s.rest(effort{c.took, c.comparing, c.deleted, c.unfinished, c.troubled}); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

// A table without a status cannot say that the row has failed, so it is compared while its dead letter waits.
func TestARowIsComparedAgainOnceItsDeadLetterEnds(t *testing.T) {
	t.Parallel()
	for waits, want := range map[bool]int{true: 0, false: 1} {
		var known table
		known.probed(map[uint64]candidate{1: {due: true, pending: true, lettered: true}})
		compare(&known, time.Now(), result{}, "1")

		known.probed(map[uint64]candidate{1: {due: true, pending: true, compared: true, lettered: waits}})
		if got := compare(&known, time.Now().Add(2*time.Hour), result{}, "1"); got != want {
			t.Errorf("its dead letter waits: %t; compared %d rows", waits, got)
		}
	}
}
