package fix

import (
	"context"
	"testing"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
)

func stallOfTwoRows() *status.Stall {
	return &status.Stall{Topics: []status.StalledTopic{{Topic: "oders", Rows: 2, SkipCommand: "skip"}}}
}

func TestAHaltAndAStallDoNotWaitForEachOther(t *testing.T) {
	inFlight := func(records int) func(*trial) {
		return func(w *trial) {
			w.world = deployed("c")
			w.stall, w.halts[0].inFlight = stallOfTwoRows(), records
		}
	}
	outage := func(w *trial) { w.stall.Topics[0].SkipCommand = "" }
	exactlyOnce := func(w *trial) { w.config.Kafka.Delivery = config.DeliveryExactlyOnce }
	uncounted := func(w *trial) { w.counted = nil }
	permits, waits := closes("permit [corrected]"), outcome{says: "not yet acknowledged"}

	checkGuards(t, map[string]guardCase{
		"only stalled rows wait": {given{inFlight(2)}, byID, permits},
		"another row waits":      {given{inFlight(3)}, byID, waits},
		"a broker is down":       {given{inFlight(2), outage}, byID, waits},
		"one Kafka transaction":  {given{inFlight(2), exactlyOnce}, byID, waits},
		"fix might overtake one": {given{inFlight(2), uncounted}, byID, waits},
	}, "Checkpoint", "Compare", "Each") // a permit needs none of their privileges
}

func TestARetryMayReadItsBacklogDuringAStall(t *testing.T) {
	for name, c := range map[string]struct {
		flows, caughtUp bool
		inFlight        int
		waits           bool
	}{
		"it reads":        {flows: true, inFlight: 2, waits: true},
		"it publishes":    {flows: true, caughtUp: true, inFlight: 3, waits: true},
		"it is done":      {flows: true, caughtUp: true, inFlight: 2},
		"all topics wait": {inFlight: 3},
	} {
		st := status.Status{CaughtUp: c.caughtUp, Stall: stallOfTwoRows()}
		st.Stall.OthersFlow, st.Sink.InFlightRecords = c.flows, c.inFlight

		in := problemRun{Job: &Job{Config: new(config.Config)}, status: &st}
		if got := in.blockedTimeout(problem.Problem{Code: problem.TopicStalled}); (got == earlierRowsTimeout) != c.waits {
			t.Errorf("%s: it waits for %v", name, got)
		}
	}
}

func TestThePlanForAHaltDuringAStallNamesItsDuplicates(t *testing.T) {
	for _, rows := range []string{"c", "b"} {
		for _, giveUp := range []bool{false, true} {
			w := deployed(rows)
			w.stall = stallOfTwoRows()
			w.expect(t, Request{ID: "first", GiveUp: giveUp, DryRun: true},
				outcome{says: "the stall began will be duplicated"})
		}
	}
}

func TestCorrectedRowsStayAsTheyAreUntilAStallHasReadThemAgain(t *testing.T) {
	for noted, want := range map[*checkpoint.Stalled]string{nil: "permit [corrected]", {}: "permit [corrected], mark"} {
		w := deployed("c")
		w.stall, w.stored.Stalled, w.pending = stallOfTwoRows(), noted, []string{"app.o"}
		w.expect(t, byID, closes(want))
	}

	for _, permitted := range []bool{false, true} {
		given{stalled("cb")}.onIncident(t, func(ctx context.Context, in *problemRun, w *trial) {
			w.stall.Topics[0].Rows, w.resumes = 1, permitted
			if got := in.rowsWithDeferredCleanup(ctx); (len(got) == 1) != permitted {
				t.Errorf("with a permit: %t; left to the stall: %v", permitted, got)
			}
		})
	}
}

func TestUnderExactlyOnceAStallEndsBeforeItsHalt(t *testing.T) {
	haltsAfterFirst := func(w *trial) {
		poisonHalt(w)
		w.config.Kafka.Delivery = config.DeliveryExactlyOnce
		w.halts[0].GTID, w.waiting = countedServer+":1", w.waiting[:1]
	}
	checkGuards(t, map[string]guardCase{
		"later junk waits": {given{stalled("cb"), haltsAfterFirst}, byID, closes("skip oders, publish 1, dismiss")},
	})
}
