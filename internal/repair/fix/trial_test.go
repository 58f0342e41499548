package fix

import (
	"context"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
)

// given prepares a trial.
type given []func(*trial)

// guardCase is a run of fix, and all that it may change.
type guardCase struct {
	given   given
	request Request
	want    outcome
}

func closes(did string) outcome { return outcome{did: did, closed: true} }

// checkGuards runs each case as it is, without consent, and with each of its calls failing in turn. The cases can do
// without the optional methods.
func checkGuards(t *testing.T, cases map[string]guardCase, optional ...string) {
	t.Helper()
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			w, closed, err := c.run(t, func(*trial) {})
			did := strings.Join(w.did, ", ")
			if err != nil || did != c.want.did || closed != c.want.closed || !strings.Contains(w.said.String(), c.want.says) {
				t.Fatalf("it did %q (closed: %t, error: %v), want %+v; it said:\n%s", did, closed, err, c.want, &w.said)
			}

			c.checkConsent(t)
			c.checkFailures(t, w, optional)
		})
	}
}

func (c guardCase) checkConsent(t *testing.T) {
	t.Helper()
	if w, _, _ := c.run(t, func(w *trial) { w.declines = true }); len(w.did) > 0 {
		t.Errorf("the operator declined, and it did %q", w.did)
	}

	c.request.DryRun = true
	if w, _, _ := c.run(t, func(w *trial) { w.denies = true }); len(w.did) > 0 {
		t.Errorf("a dry run did %q", w.did)
	}
}

// checkFailures requires that nothing ends if a call fails before the first change. After a change, other proofs may
// end things, but not where the sound run has ended none.
func (c guardCase) checkFailures(t *testing.T, sound *trial, optional []string) {
	t.Helper()
	for i, failed := range sound.calls {
		w, closed, _ := c.run(t, func(w *trial) { w.failAt = i + 1 })
		needed := failed.changes == 0 && !slices.Contains(optional, failed.method)
		mayEnd := sound.hasEnded() && !needed
		falselyClosed := closed && (sound.hasEnded() || !c.want.closed)
		if !mayEnd && (w.hasEnded() || falselyClosed) {
			t.Errorf("call %d (%s) failed, and it did %q (closed: %t)", i+1, failed.method, w.did, closed)
		}
	}
}

// hasEnded reports whether a change cannot be undone.
func (w *trial) hasEnded() bool {
	return slices.ContainsFunc(w.did, func(change string) bool {
		verb, _, _ := strings.Cut(change, " ")
		return slices.Contains([]string{"dismiss", "skip", "permit", "end", "delete"}, verb)
	})
}

func (c guardCase) run(t *testing.T, vary func(*trial)) (w *trial, closed bool, err error) {
	t.Helper()
	w = append(slices.Clip(c.given), vary).try(t, c.request, func(ctx context.Context, job *Job) {
		var got Outcome
		got, err = job.Run(ctx)
		closed = err == nil && got.Found && !got.Remains
	})
	return w, closed, err
}

// try calls work in a new trial. A request with the ID "first" gets that of the problem which was prepared first.
func (g given) try(t *testing.T, q Request, work func(context.Context, *Job)) *trial {
	t.Helper()
	w := &trial{world: new(world), after: map[string]func(){}}
	synctest.Test(t, func(t *testing.T) {
		for _, prepare := range g {
			prepare(w)
			if st, _ := w.world.Status(); q.ID == "first" && len(st.Problems) > 0 {
				q.ID = st.Problems[0].ID
			}
		}
		work(t.Context(), &Job{
			Request: q, Config: &w.config, Relay: w, Source: w, Operator: w, CompleteCommand: strings.Clone,
		})
	})
	return w
}

// The rest are the parts of a given.

func polling(w *trial)      { w.config.Source.Mode = config.ModePoll }
func doubtful(w *trial)     { w.totals.IncompleteReasons = []string{"equal rows"} }
func tooEarly(w *trial)     { w.totals.PrematureReason = "it halts" }
func longBinlog(w *trial)   { w.totals.BinlogSince = time.Now().Add(-time.Hour) }
func unmarked(w *trial)     { w.pending = []string{"app.o"} }
func deliveredRow(w *trial) { hasRow("7", verify.Delivered)(w) }
func missingRow(w *trial)   { hasRow("7", verify.Missing)(w) }
func unknownRow(w *trial)   { hasRow("7", verify.Unknown)(w) }
func relayedRow(w *trial)   { w.rows = append(w.rows, relayed("7")) }
func poisonHalt(w *trial)   { w.halts = append(w.halts, poisonAt("7")) }

func gapInIDs(w *trial) {
	w.totals.Incomplete, w.gaps = true, []verify.UnverifiedTable{{Table: "app.o", Why: "lacks the id 6"}}
}

func dueRows(w *trial) {
	w.config.Tables = make([]config.Table, 1)
	w.config.Tables[0].AfterPublish.Action, w.deletable = config.ActionDelete, 2
}

func deadLetter(w *trial) {
	e := &deadletter.Entry{Unpublishable: io.EOF}
	e.Table, e.ID, e.Location.Offset = "app.o", "7", int64(len(w.letters))
	w.letters = append(w.letters, e)
	w.warnings = []problem.Problem{{Code: problem.DeadLetters}}
}

func hasRow(id string, status verify.Status) func(*trial) {
	return func(w *trial) { w.rows = append(w.rows, row(id, status)) }
}

func inBinlog(f verify.Finding) func(*trial) {
	return func(w *trial) { w.logged = append(w.logged, f) }
}

func unsent(refusal error) func(*trial) {
	return func(w *trial) { w.sendsNone, w.refusal = true, refusal }
}

func warns(code problem.Code, reason string) func(*trial) {
	return func(w *trial) {
		w.warnings = append(w.warnings, problem.Problem{Code: code, Reason: reason, Rows: problem.Rows{Table: "app.o"}})
	}
}

func lossOf(reason loss.Reason, ids ...string) func(*trial) {
	return func(w *trial) {
		l := loss.Loss{Reason: reason, From: time.Now().Add(-time.Hour)}
		if len(ids) > 0 {
			l.Rows = []loss.Rows{{Table: "app.o", IDs: loss.NewIDs(ids...)}}
		}
		w.stored.Losses = w.stored.Losses.Add(l, time.Now())
	}
}

func skippedIDs(ids ...string) func(*trial) {
	return func(w *trial) { w.stored.Skipped = listOf(ids...) }
}

func filledIDs(ids ...string) func(*trial) {
	return func(w *trial) { w.stored.Filled = listOf(ids...) }
}

func updatedIDs(ids ...string) func(*trial) {
	return func(w *trial) { w.stored.Updated = listOf(ids...) }
}

func afterFirst(method string, change func(*trial)) func(*trial) {
	return func(w *trial) { w.after[method] = func() { change(w) } }
}
