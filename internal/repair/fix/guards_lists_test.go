package fix

import (
	"context"
	"testing"
	"time"

	"outbox-relay/internal/permit"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/status"
)

// onIncident calls a step of the work on a problem, for guards that a whole run hides behind others.
func (g given) onIncident(t *testing.T, step func(context.Context, *problemRun, *trial)) {
	t.Helper()
	var w *trial
	append(given{func(made *trial) { w = made }}, g...).try(t, byID, func(ctx context.Context, job *Job) {
		st, _ := w.world.Status()
		job.publishedFromTable = map[rowID]bool{}
		step(ctx, &problemRun{Job: job, status: st}, w)
	})
}

func failsAt(call int) func(*trial) { return func(w *trial) { w.failAt = call } }

// alteredRelay shows another status than its Relay.
type alteredRelay struct {
	Relay

	alter func(*status.Status)
}

func (r alteredRelay) Status() (*status.Status, error) {
	st, err := r.Relay.Status()
	r.alter(st)
	return st, err
}

func TestNothingEndsInTheWrongStateOfTheRelay(t *testing.T) {
	for name, c := range map[string]struct {
		given   given
		request Request
		alter   func(*status.Status)
	}{
		"a standby":     {given{lossOf(loss.Purged)}, bare, func(st *status.Status) { st.Role = status.RoleStandby }},
		"a snapshot":    {given{stalled("b")}, givingUp, func(st *status.Status) { st.Snapshot = new(status.Snapshot) }},
		"a pause":       {given{stalled("b")}, givingUp, func(st *status.Status) { st.PausedSince = time.Now() }},
		"another topic": {given{stalled("b")}, givingUp, func(st *status.Status) { st.Stall.Topics[0].Topic = "other" }},
	} {
		w := c.given.try(t, c.request, func(ctx context.Context, job *Job) {
			job.Relay = alteredRelay{job.Relay, c.alter}
			if got, err := job.Run(ctx); err == nil && !got.Remains {
				t.Errorf("%s: nothing remains", name)
			}
		})
		if len(w.did) > 0 {
			t.Errorf("%s: it did %q", name, w.did)
		}
	}
}

func TestAProblemThatIsNoLongerListedMayStillBeOpen(t *testing.T) {
	ended := func(w *trial) { w.stored.Skipped = nil }
	for name, c := range map[string]struct {
		given           given
		standby, closed bool
	}{
		"closed":        {given: given{ended}, closed: true},
		"still stored":  {},
		"no checkpoint": {given: given{ended, failsAt(1)}},
		"a standby":     {given: given{ended}, standby: true},
	} {
		append(given{skippedIDs("7")}, c.given...).onIncident(t, func(ctx context.Context, in *problemRun, _ *trial) {
			in.problem.ID = in.ID
			if c.standby {
				in.status.Role = status.RoleStandby
			}
			if got := in.wasClosedMeanwhile(ctx); got != c.closed {
				t.Errorf("%s: got %t", name, got)
			}
		})
	}
}

func TestALossIsNarrowedOnlyByAWholeComparison(t *testing.T) {
	wide := func(w *trial) { w.stored.Losses[0].Rows[0].Wide = true }
	for name, change := range map[string]func(*trial){
		"sound": failsAt(0), "no search": failsAt(1), "half a search": failsAt(2), "no proof": failsAt(3), "a span": wide,
	} {
		g := given{lossOf(loss.Audit, "7", "8"), deliveredRow, change}
		g.onIncident(t, func(ctx context.Context, in *problemRun, w *trial) {
			in.Relay = agreeingRelay{w}
			in.narrowLoss(ctx, w.stored.Losses[0], &verify.Report{Counts: map[verify.Status]int64{verify.Delivered: 1}})
			if w.hasEnded() != (name == "sound") {
				t.Errorf("%s: it did %q", name, w.did)
			}
		})
	}
}

// agreeingRelay dismisses any id.
type agreeingRelay struct{ *trial }

func (r agreeingRelay) Dismiss(context.Context, string) error {
	r.note("dismiss")
	return nil
}

func TestWhichListedRowsEndWithAHalt(t *testing.T) {
	row := func(table, key string) permit.Rows {
		return permit.Rows{{Table: table, Key: key, ID: "7"}}
	}
	otherKey := func(w *trial) { w.stored.Skipped[0].Key = []string{"n"} }
	elsewhere := listOf("7")
	elsewhere[0].Table = "app.other"

	for name, c := range map[string]struct {
		given            given
		before           rowlist.List
		skipped          []string
		stoodIn, dropped permit.Rows
		ends             bool
	}{
		"published and deleted":    {stoodIn: row("app.o", ""), ends: true},
		"published by another key": {stoodIn: row("app.o", "n")},
		"listed by another key":    {given: given{otherKey}, stoodIn: row("app.o", "")},
		"dropped":                  {dropped: row("app.o", ""), ends: true},
		"dropped elsewhere":        {dropped: row("app.other", "")},
		"another row dropped":      {given: given{skippedIDs("8")}, dropped: row("app.o", "")},
		"one of two, twice": {
			given: given{skippedIDs("7", "8")}, stoodIn: row("app.o", ""), dropped: row("app.o", ""),
		},
		"another row skipped": {skipped: []string{"8"}},
		"listed before":       {given: given{deliveredRow}, before: listOf("7")},
		"and skipped again":   {given: given{deliveredRow}, before: listOf("7"), skipped: []string{"7"}, ends: true},
		"its id was listed":   {given: given{deliveredRow}, before: elsewhere, ends: true},
	} {
		append(given{skippedIDs("7")}, c.given...).onIncident(t, func(ctx context.Context, in *problemRun, w *trial) {
			run, before := newPoisonRun(in), w.stored
			run.correctedIDs["app.o"], run.discardedRows, before.Skipped = c.skipped, c.dropped, c.before
			run.rememberPublished(c.stoodIn)
			if err := run.closeAndVerifyCorrected(ctx, &before); err != nil || (len(w.stored.Skipped) == 0) != c.ends {
				t.Errorf("%s: it did %q (error: %v)", name, w.did, err)
			}
		})
	}
}

func TestGuardsOfChangedRows(t *testing.T) {
	seven, sent := filledIDs("7"), inBinlog(row("7", verify.Delivered))
	cleans := func(w *trial) {
		dueRows(w)
		w.deletable = 0
	}
	differs := func(w *trial) { // in its table, which is compared first, but not in the binlog
		hasRow("8", verify.Different)(w)
		w.after["Compare"] = func() { w.rows, w.logged = nil, append(w.logged, row("8", verify.Delivered)) }
	}

	checkGuards(t, map[string]guardCase{
		"sent and deleted": {given{seven, cleans, sent}, bare, closes("dismiss")},
		"no cleanup":       {given{seven, sent}, bare, outcome{}},
		"one has no id":    {given{filledIDs("7", ""), cleans, sent}, bare, outcome{}},
		"only its INSERT":  {given{seven, cleans, inBinlog(relayed("7"))}, bare, outcome{}},
		"never sent":       {given{seven, cleans, inBinlog(row("7", verify.Missing))}, bare, outcome{}},
		"an unknown row":   {given{filledIDs(""), deliveredRow, hasRow("8", verify.Unknown)}, bare, outcome{}},
		"one differs":      {given{filledIDs("7", "8"), cleans, sent, differs}, bare, outcome{}},
	})
}

func TestGuardsOfASearch(t *testing.T) {
	waits := hasRow("b", verify.InFlight)
	early := outcome{says: "cannot be checked yet"}
	unsure := func(w *trial) { // until a strict comparison takes it for missing
		hasRow("b", verify.Unknown)(w)
		w.after["Compare"] = func() { w.rows = []verify.Finding{row("b", verify.Missing)} }
	}
	listed := func(w *trial) { w.stored.Skipped[0].IDs = map[string]int64{"7": 1} }

	checkGuards(t, map[string]guardCase{
		"as many other rows": {given{unlisted("a"), hasRow("b", verify.Missing)}, byID, outcome{did: "publish b"}},
		"a doubt":            {given{unlisted("a"), doubtful}, vouching, outcome{says: "equal rows"}},
		"a new row":          {given{unlisted("a"), waits}, vouching, closes("dismiss")},
		"unsure, in the sum": {given{unlisted("b"), unsure}, byID, closes("publish b, dismiss")},
		"unsure, not in it":  {given{unlisted("a"), unsure}, vouching, outcome{}},
		"a listed row": {
			given{unlisted("a"), listed, deliveredRow, hasRow("a", verify.Delivered)}, byID, closes("dismiss"),
		},
		"behind a halt": {given{unlisted("a"), waits, poisonHalt}, vouching, early},
		"behind a stall": {
			given{unlisted("a"), waits, func(w *trial) { w.stall = new(status.Stall) }}, vouching, early,
		},
	})

	for name, c := range map[string]struct {
		given given
		ends  bool
	}{
		"repaired":      {given{deliveredRow}, true},
		"missing":       {given{missingRow}, false},
		"relayed":       {given{relayedRow}, false},
		"half a search": {given{deliveredRow, failsAt(3)}, false},
		"a listed row":  {given{deliveredRow, func(w *trial) { w.stored.Skipped[0].IDs = map[string]int64{"1": 1} }}, false},
	} {
		append(given{unlisted("7")}, c.given...).onIncident(t, func(ctx context.Context, in *problemRun, w *trial) {
			if in.dismissRepairedRows(ctx); w.hasEnded() != c.ends {
				t.Errorf("%s: it did %q", name, w.did)
			}
		})
	}
}
