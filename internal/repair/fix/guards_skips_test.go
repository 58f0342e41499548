package fix

import (
	"context"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/verify"
)

func TestGuardsOfAStall(t *testing.T) {
	thenLists := func(ids ...string) func(*trial) {
		return func(w *trial) {
			w.waiting = nil
			afterFirst("SkipTopic", skippedIDs(ids...))(w)
		}
	}
	otherTable := func(w *trial) { w.counted[0].Table = "app.other" }
	otherKey := func(w *trial) { w.counted[0].Key, w.counted[0].ColumnID = "n", "a" }
	noKey := func(w *trial) { w.counted[0].ID = "" }
	givenUp := closes("skip oders, dismiss, gave up")
	again := func(w *trial) {
		stall := w.stall
		w.after["SkipTopic"] = func() { w.stall = stall }
	}
	stays := outcome{did: "skip oders", says: "had not counted"}

	checkGuards(t, map[string]guardCase{
		"another table's list":      {given{stalled("b"), otherTable}, givingUp, stays},
		"fewer, by a key":           {given{stalled("bb"), otherKey, thenLists("1")}, givingUp, stays},
		"the same, by a key":        {given{stalled("b"), otherKey, thenLists("a")}, givingUp, givenUp},
		"as many, by a key":         {given{stalled("b"), otherKey, thenLists("z")}, givingUp, stays},
		"as many, without ids":      {given{stalled("b"), thenLists("")}, givingUp, stays},
		"a table without a key":     {given{stalled("b"), noKey, thenLists("")}, givingUp, givenUp},
		"more, without a key":       {given{stalled("b"), noKey, thenLists("", "")}, givingUp, stays},
		"fewer, without ids":        {given{stalled("bb"), thenLists("")}, givingUp, stays},
		"another reason":            {given{stalled("b"), polling, thenLists("9")}, givingUp, stays},
		"more rows are now waiting": {given{stalled("b"), again}, givingUp, outcome{did: "skip oders, dismiss, gave up"}},
		"deleted since the count": {
			given{stalled("c"), afterFirst("SkipTopic", func(w *trial) { w.rows = nil })}, byID, outcome{did: "skip oders"},
		},
	})
}

func TestAFailureLeavesTheCorrectedRowOfAStallListed(t *testing.T) {
	for _, g := range []given{{stalled("c")}, {stalled("b"), polling}} {
		c := guardCase{given: g, request: givingUp}
		sound, _, _ := c.run(t, failsAt(0))
		for i, failed := range sound.calls {
			w, _, err := c.run(t, failsAt(i+1))
			lost := slices.Contains(w.did, "dismiss") && len(w.rows) > 0 && w.rows[0].Status == verify.Missing
			if lost || failed.method == "SkipTopic" && err == nil {
				t.Errorf("call %d (%s) failed, and it did %q (error: %v)", i+1, failed.method, w.did, err)
			}
		}
	}
}

func TestARowThatAPermitHasNotPassedIsNotPublished(t *testing.T) {
	stopsEarly := func(w *trial) {
		w.world = deployed("cc")
		second := w.halts[1:]
		w.after["Permit"] = func() { w.halts = second }
	}
	c := guardCase{request: Request{ID: "first", GiveUp: true, All: true}}
	if w, _, _ := c.run(t, stopsEarly); !strings.Contains(w.said.String(), "Published the corrected row 1 ") {
		t.Errorf("it said:\n%s", &w.said)
	}
}

func TestAnEarlierHaltIsNotGivenUpForARefusedRow(t *testing.T) {
	given{func(w *trial) { w.world = deployed("cc") }}.onIncident(t, func(ctx context.Context, in *problemRun, w *trial) {
		in.status.Halt, in.status.Sink.InFlightRecords = &w.halts[1].Halt, 1
		w.rows[1].NoTopic = true
		if err := newPoisonRun(in).giveUpRow(ctx); !isOpenError(err) || w.hasEnded() {
			t.Errorf("it did %q (error: %v)", w.did, err)
		}
	})
}

func tooLarge(w *trial) { w.halts[0].PoisonReason = "too_large" }

func TestOnlyTheRefusedRowOfAHaltIsGivenUp(t *testing.T) {
	w := deployed("cc")
	w.rows[1].NoTopic = true
	w.expect(t, givingUp, outcome{says: "does not exist"})

	onlyCopy := afterFirst("Retry", warns(problem.OnlyCopy, ""))
	c := guardCase{given: given{poisonHalt, tooLarge, missingRow, unsent(verify.ErrNoTopic)}, request: givingUp}
	if w, _, err := c.run(t, onlyCopy); err != nil || w.hasEnded() {
		t.Errorf("with the only copy it did %q (error: %v)", w.did, err)
	}

	given{poisonHalt}.onIncident(t, func(ctx context.Context, in *problemRun, w *trial) {
		interrupted, cancel := context.WithCancel(ctx)
		cancel()
		if err := newPoisonRun(in).giveUpRow(interrupted); err == nil || w.hasEnded() {
			t.Errorf("after an interrupt it did %q (error: %v)", w.did, err)
		}
	})
}

func TestARetryThatReachesTheNextHaltSkipsNothing(t *testing.T) {
	next := afterFirst("Retry", func(w *trial) { w.halts = []halt{poisonAt("8")} })
	checkGuards(t, map[string]guardCase{
		"a larger limit": {given{poisonHalt, tooLarge, missingRow, next}, byID, outcome{did: "retry g#7"}},
	})
}
