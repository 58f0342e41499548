package fix

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/status"
)

var (
	bare     = Request{}
	byID     = Request{ID: "first"}
	givingUp = Request{ID: "first", GiveUp: true}
	vouching = Request{ID: "first", NothingDeleted: true}
)

func TestWhatEndsAPossibleLoss(t *testing.T) {
	const sent, sentAndClosed = "publish 7", "publish 7, dismiss"
	withGap := func(w *world) {
		w.totals.Incomplete, w.gaps = true, []verify.UnverifiedTable{{Table: "app.o", Why: "lacks the id 6"}}
	}
	withHabit := func(table string, age time.Duration) func(*world) {
		return func(w *world) {
			withGap(w)
			w.stored.EarlyDeletes = loss.EarlyDeletes{table: time.Now().Add(-age)}
		}
	}
	for name, c := range map[string]struct {
		reason  loss.Reason
		row     verify.Status
		prepare func(*world)
		request Request
		want    outcome
	}{
		"a delivered row":        {row: verify.Delivered, want: outcome{did: "dismiss", closed: true}},
		"a missing row":          {row: verify.Missing, want: outcome{did: sentAndClosed, closed: true}},
		"a dry run":              {row: verify.Missing, request: Request{DryRun: true}, want: outcome{says: "publish 1 row"}},
		"an unknown row":         {row: verify.Unknown, request: vouching, want: outcome{says: "--give-up"}},
		"a different row":        {row: verify.Different, want: outcome{says: "different values"}},
		"a different row, by id": {row: verify.Different, request: byID, want: outcome{did: sentAndClosed, closed: true}},
		"ids without a gap": {
			row: verify.Missing, prepare: func(w *world) { w.totals.Incomplete = true },
			want: outcome{did: sentAndClosed, closed: true},
		},
		"a gap, and no answer": {row: verify.Missing, prepare: withGap, want: outcome{did: sent, says: "--nothing-deleted"}},
		"a gap, and the flag": {
			row: verify.Missing, prepare: withGap, request: vouching, want: outcome{sentAndClosed, true, "lacks the id 6"},
		},
		"a gap, and the answer no": {
			row: verify.Missing, want: outcome{sentAndClosed, true, "before they were published"},
			prepare: func(w *world) {
				withGap(w)
				w.denies = true
			},
		},
		"a gap that is given up": {
			row: verify.Missing, prepare: withGap, request: givingUp,
			want: outcome{did: "publish 7, dismiss, gave up", closed: true},
		},
		"a gap where the application deletes": {
			row: verify.Missing, prepare: withHabit("app.o", time.Hour), request: vouching,
			want: outcome{did: sent, says: "being deleted"},
		},
		"a gap where it deleted long ago": {
			prepare: withHabit("app.o", 1000*time.Hour), request: vouching, want: outcome{did: "dismiss", closed: true},
		},
		"a gap, and deletions elsewhere": {
			prepare: withHabit("app.other", time.Hour), request: vouching, want: outcome{did: "dismiss", closed: true},
		},
		"rows that the relay has deleted": {
			reason: loss.KafkaTruncated, request: vouching, want: outcome{says: "since the binlog began at 2001-01-01"},
			prepare: func(w *world) {
				withGap(w)
				w.gaps[0].CleanupMayHaveDeleted, w.totals.BinlogSince = true, time.Date(2001, 1, 1, 0, 0, 0, 0, time.UTC)
			},
		},
		"rows that cannot be judged yet": {
			row: verify.Unknown, prepare: func(w *world) { w.totals.PrematureReason = "it halts" }, request: givingUp,
			want: outcome{says: "cannot be checked yet"},
		},
		"rows left out on purpose": {reason: loss.StartLatest, row: verify.Missing, want: outcome{says: "on purpose"}},
		"rows left out on purpose, by id": {
			reason: loss.StartLatest, row: verify.Missing, request: byID, want: outcome{did: sentAndClosed, closed: true},
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := &world{rows: []verify.Finding{row("7", c.row)}}
			w.addLoss(cmp.Or(c.reason, loss.Purged))
			if c.prepare != nil {
				c.prepare(w)
			}
			w.expect(t, c.request, c.want)
		})
	}
}

func TestALossThatGainsRowsIsFollowedButNotGivenUp(t *testing.T) {
	for request, want := range map[Request]outcome{
		bare:     {did: "publish 7, publish 8, dismiss", closed: true},
		byID:     {did: "publish 7, publish 8, dismiss", closed: true},
		givingUp: {did: "publish 7, publish 8", says: "no rows were discarded"},
	} {
		w := &world{rows: []verify.Finding{row("7", verify.Missing)}}
		w.addLoss(loss.Audit)
		grown := w.stored.Losses[0]
		grown.To = grown.To.Add(time.Second)
		w.afterRepair = func() {
			w.stored.Losses = w.stored.Losses.Add(grown, grown.To)
			w.rows = append(w.rows, row("8", verify.Missing))
		}
		w.expect(t, request, want)
	}
}

// unstored is a relay that takes a problem off its list, but cannot store that.
type unstored struct {
	*world

	dismissed bool
}

func (u *unstored) Dismiss(context.Context, string) error {
	u.dismissed = true
	return errors.New("the dismissal is not stored yet")
}

func (u *unstored) Status() (*status.Status, error) {
	if u.dismissed {
		return new(world).Status()
	}
	return u.world.Status()
}

func TestALossThatIsGoneFromTheListIsClosedOnlyIfThatIsStored(t *testing.T) {
	w := &world{rows: []verify.Finding{row("7", verify.Missing)}}
	w.addLoss(loss.Audit)
	job := Job{Config: &w.config, Relay: &unstored{world: w}, Source: w, Operator: w, CompleteCommand: strings.Clone}
	if _, err := job.Run(t.Context()); err == nil {
		t.Errorf("it said:\n%s", &w.said)
	}

	w.rows[0].Status, w.afterRepair = verify.Missing, func() { w.stored.Losses = nil }
	w.expect(t, bare, outcome{did: "publish 7", closed: true})
}

func TestWhatEndsAHalt(t *testing.T) {
	halted := func(code problem.Code, reason loss.Reason) []halt {
		return []halt{{Position: "1-9", Loss: string(reason), code: code}}
	}
	continues := outcome{did: "skip 1-9, publish 1, dismiss", closed: true}
	waiting := poisonAt("1")
	waiting.inFlight = 1
	missing := func(ids ...string) (rows []verify.Finding) {
		for _, id := range ids {
			rows = append(rows, row(id, verify.Missing))
		}
		return rows
	}
	for name, c := range map[string]struct {
		halts   []halt
		rows    []verify.Finding
		request Request
		want    outcome
	}{
		"a purge":          {halted(problem.BinlogPurged, loss.Purged), missing("1"), bare, continues},
		"a copy":           {halted(problem.ServerCopied, loss.Purged), missing("1"), bare, outcome{}},
		"a copy, by id":    {halted(problem.ServerCopied, loss.Purged), missing("1"), byID, continues},
		"a restore":        {halted(problem.Halted, loss.BinlogReset), missing("1"), bare, outcome{}},
		"a restore, by id": {halted(problem.Halted, loss.BinlogReset), missing("1"), byID, continues},
		"another server":   {halted(problem.Halted, loss.OtherServer), missing("1"), byID, outcome{}},
		"an unchanged row": {
			[]halt{poisonAt("1")}, []verify.Finding{row("1", verify.InFlight)}, bare,
			outcome{did: "retry g#1", says: "still cannot be published"},
		},
		"a corrected row after rows that wait": {[]halt{waiting}, missing("1"), bare,
			outcome{says: "not yet acknowledged"}},
		"corrected rows": {
			[]halt{poisonAt("1"), poisonAt("2")}, missing("1", "2"), bare,
			outcome{did: "publish 1, skip g#1, publish 2, skip g#2, dismiss", closed: true},
		},
		"a corrected row and an unchanged one": {
			[]halt{poisonAt("1"), poisonAt("2")}, append(missing("1"), row("2", verify.InFlight)), bare,
			outcome{did: "publish 1, skip g#1, dismiss", says: "halted at another row"},
		},
		"a row that an interrupted run has published": {
			[]halt{poisonAt("1")}, []verify.Finding{row("1", verify.Delivered)}, bare,
			outcome{did: "skip g#1, dismiss", closed: true},
		},
		"an older row with its id": {
			[]halt{poisonAt("1")}, []verify.Finding{relayed("1")}, bare, outcome{did: "retry g#1"},
		},
		"a row that is given up": {
			[]halt{poisonAt("1")}, nil, givingUp, outcome{did: "skip g#1, dismiss, gave up", closed: true},
		},
		"a corrected row is not given up": {
			[]halt{poisonAt("1")}, missing("1"), givingUp, outcome{did: "publish 1, skip g#1, dismiss", closed: true},
		},
	} {
		t.Run(name, func(t *testing.T) {
			(&world{halts: c.halts, rows: c.rows}).expect(t, c.request, c.want)
		})
	}
}

func TestAnIDAloneEndsNoListedRow(t *testing.T) {
	closed, asks := outcome{did: "dismiss", closed: true}, outcome{says: "--nothing-deleted"}
	old := time.Now().Add(-time.Hour)
	for name, c := range map[string]struct {
		filled, polls bool
		row           verify.Finding
		logged        []verify.Finding
		binlogSince   time.Time
		request       Request
		want          outcome
	}{
		"a missing row": {
			row: row("7", verify.Missing), request: byID, want: outcome{did: "publish 7, dismiss", closed: true},
		},
		"a missing row, without id": {row: row("7", verify.Missing), want: outcome{says: "on purpose"}},
		"a repaired row":            {row: row("7", verify.Delivered), want: closed},
		"a newer row, without id":   {row: relayed("7"), want: outcome{says: "on purpose"}},
		"a row after a rewind":      {row: relayed("7"), binlogSince: old, request: byID, want: closed},
		"a newer row, and the binlog has the older": {
			row: relayed("7"), logged: []verify.Finding{row("7", verify.Missing)}, binlogSince: old, request: byID,
			want: outcome{did: "publish 7, dismiss", closed: true},
		},
		"a binlog that is too short": {row: relayed("7"), binlogSince: time.Now().Add(time.Hour), request: byID, want: asks},
		"polling":                    {row: relayed("7"), polls: true, request: byID, want: asks},
		"polling, and the answer":    {row: relayed("7"), polls: true, request: vouching, want: closed},
		"a change that was undone":   {filled: true, row: relayed("7"), binlogSince: old, request: byID, want: closed},
		"a changed row that is gone": {
			filled: true, row: relayed("7"), logged: []verify.Finding{relayed("7")}, binlogSince: old, request: vouching,
			want: outcome{says: "was reused"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := &world{rows: []verify.Finding{c.row}, logged: c.logged, totals: verify.Report{BinlogSince: c.binlogSince}}
			if c.filled {
				w.stored.Filled = listOf("7")
			} else {
				w.stored.Skipped = listOf("7")
			}
			if c.polls {
				w.config.Source.Mode = config.ModePoll
			}
			w.expect(t, c.request, c.want)
		})
	}
}

func TestPublishedRowsLeaveAListThatStaysOpen(t *testing.T) {
	w := &world{rows: []verify.Finding{row("7", verify.Skipped), row("8", verify.Missing)}}
	w.stored.Skipped = listOf("7", "8")
	w.expect(t, byID, outcome{did: "publish 8, dismiss", says: "correct the row"})
	if left := w.stored.Skipped[0].FirstIDs(); !slices.Equal(left, []string{"7"}) {
		t.Errorf("the list has %q", left)
	}
}

func TestPendingRowsThatTheRelayDoesNotListAreMarked(t *testing.T) {
	w := &world{rows: []verify.Finding{relayed("7")}, pending: []string{"app.o"}}
	w.expect(t, bare, outcome{did: "mark", closed: true})
	w.expect(t, bare, outcome{})

	for code, did := range map[problem.Code]string{problem.KafkaWarning: "mark", problem.MarkingFailing: ""} {
		w.pending, w.warnings = []string{"app.o"}, []problem.Problem{{Code: code}}
		w.expect(t, bare, outcome{did: did})
	}
}

func TestPendingRowsArePublishedOnlyByID(t *testing.T) {
	for _, status := range []verify.Status{verify.Missing, verify.Different} {
		w := &world{
			rows:     []verify.Finding{{Table: "app.o", ID: "7", Status: status}},
			warnings: []problem.Problem{{Code: problem.RowsPending, Subject: "app.o", Rows: problem.Rows{Table: "app.o"}}},
		}
		w.expect(t, bare, outcome{says: "mark or delete them"})
		w.expect(t, givingUp, outcome{says: "to publish them"})
		if w.rows[0].Status != status {
			t.Errorf("a row that is %s was published", status)
		}
	}
}
