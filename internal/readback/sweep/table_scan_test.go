package sweep

import (
	"encoding/json"
	"testing"
	"time"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
)

// compare plays a round in which each row that is compared stays. It returns how many were.
func compare(known *tableState, now time.Time, r roundResult, ids ...string) int {
	round, met := known.nextRound(now)
	r.leftovers = round.EarlierRemaining
	for _, id := range ids {
		if row := (&outboxread.Row{ID: []byte(id)}); !round.Skip(row) {
			r.leftovers.Count++
			r.KeptIDHashes = append(r.KeptIDHashes, verify.HashID(row.ID))
		}
	}

	r.skippedSeen = len(met)
	known.recordRound(r, time.Hour, now)
	return len(r.KeptIDHashes)
}

func TestARowThatHasStayedWaitsForItsRetryWhileOthersFallDue(t *testing.T) {
	t.Parallel()
	var known tableState
	began, retries := time.Now(), map[int]int{0: 1, 5: 1, 22: 1}
	for hour := range 40 {
		known.recordProbe(pending(1, 2))
		got := compare(&known, began.Add(time.Duration(hour)*time.Hour), roundResult{}, "1")
		if got != retries[hour] || known.leftovers.Count != 1 {
			t.Errorf("hour %d: compared %d rows and listed %d", hour, got, known.leftovers.Count)
		}
	}
}

func TestAListThatMayBeWrongIsMadeAgain(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		round roundResult
		ids   []string
		want  int
	}{
		"nothing has changed":  {roundResult{}, []string{"1", "2"}, 0},
		"a row is gone":        {roundResult{}, []string{"1"}, 1},
		"a delete was refused": {roundResult{someDeletesRefused: true}, []string{"1", "2"}, 2},
		"too many rows stay": {
			roundResult{KeptIDHashes: make([]uint64, verify.MaxKeptIDs)}, []string{"1", "2"}, 2,
		},
	} {
		known, now := tableState{probedRows: pending(1, 2)}, time.Now()
		compare(&known, now, roundResult{}, "1", "2")
		compare(&known, now, c.round, c.ids...)

		if got := compare(&known, now, roundResult{}, c.ids...); got != c.want || known.leftovers.Count != int64(len(c.ids)) {
			t.Errorf("%s: compared %d rows and listed %d", name, got, known.leftovers.Count)
		}
	}
}

func TestAPassContinuesAfterARoundThatReachedItsLimit(t *testing.T) {
	t.Parallel()
	known, now := tableState{probedRows: pending(1, 2, 3)}, time.Now()
	compare(&known, now, roundResult{NextKey: json.RawMessage("[2]")}, "1", "2")
	if round, _ := known.nextRound(now); string(round.AfterKey) != "[2]" || !known.needsComparison(now) {
		t.Fatalf("the next round is %+v", round)
	}

	compare(&known, now, roundResult{}, "3")
	if known.leftovers.Count != 3 || known.needsComparison(now) {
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
		known := tableState{comparedThrough: now, timeSkew: c.lead}
		if round, _ := known.nextRound(now); round.Skip(&c.row) != c.want {
			t.Errorf("%s: left out is %t", name, !c.want)
		}
	}
}

func TestFailedRowsBeginAPassOnlyIfTheyFillTheProbe(t *testing.T) {
	t.Parallel()
	known := tableState{probedRows: map[uint64]probedRow{}}
	for n := range uint64(maxProbedRows) {
		known.probedRows[n] = probedRow{isDue: true, isLeftToCommand: true}
		if got := known.needsComparison(time.Now()); got != (n+1 == maxProbedRows) {
			t.Fatalf("with %d rows: %t", n+1, got)
		}
	}
}

func TestOnlyAnUnfinishedRoundHurries(t *testing.T) {
	t.Parallel()
	s := New(Options{UsualRowLifetime: 24 * time.Hour})
	for _, c := range []struct {
		took, comparing               time.Duration
		deleted, unfinished, troubled bool
		want                          time.Duration
	}{
		{took: time.Second, deleted: true, want: time.Hour},
		{took: time.Minute, deleted: true, want: time.Hour},
		{took: time.Minute, unfinished: true, want: time.Minute},
		{took: time.Second, troubled: true, want: problemInterval},
		{took: 30 * time.Second, comparing: 30 * time.Second, troubled: true, want: problemInterval},
		{took: workWithoutPause + time.Minute, want: pauseFactor * time.Minute},
	} {
		if got := s.pauseAfter(roundStats{c.took, c.comparing, c.deleted, c.unfinished, c.troubled}); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

// A table without a status cannot say that the row has failed, so it is compared while its dead letter waits.
func TestARowIsComparedAgainOnceItsDeadLetterEnds(t *testing.T) {
	t.Parallel()
	for waits, want := range map[bool]int{true: 0, false: 1} {
		var known tableState
		known.recordProbe(map[uint64]probedRow{1: {isDue: true, isPending: true, hasDeadLetter: true}})
		compare(&known, time.Now(), roundResult{}, "1")

		known.recordProbe(map[uint64]probedRow{1: {isDue: true, isPending: true, wasCompared: true, hasDeadLetter: waits}})
		if got := compare(&known, time.Now().Add(2*time.Hour), roundResult{}, "1"); got != want {
			t.Errorf("its dead letter waits: %t; compared %d rows", waits, got)
		}
	}
}
