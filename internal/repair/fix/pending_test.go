package fix

import (
	"context"
	"strings"
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/router"
)

// leftovers is a comparison of which no row is delivered.
type leftovers struct {
	comparison

	left    verify.RemainingRows
	givenUp int64
}

func (w *world) CompareLeftovers(context.Context, router.TableName, *outboxread.IDSelection) (Comparison, error) {
	if len(w.stored.Losses) > 0 {
		return nil, cleanup.ErrBlocked
	}
	return &leftovers{w: w, totals: w.totals, left: w.rounds[0]}, nil
}

func (l *leftovers) Remaining() verify.RemainingRows { return l.left }
func (l *leftovers) DeletableCount() int64           { return l.givenUp }
func (l *leftovers) GiveUp()                         { l.givenUp, l.left.Count = l.left.Count, 0 }

func (l *leftovers) DeleteDelivered(context.Context) (int64, error) {
	l.w.note("delete %d", l.givenUp)
	if l.w.rounds = l.w.rounds[1:]; len(l.w.rounds) == 0 {
		l.w.warnings = nil
	}
	return l.givenUp, nil
}

func worldWithLeftovers(status verify.Status) *world {
	w := &world{
		rows:     []verify.Finding{row("7", status)},
		rounds:   []verify.RemainingRows{{Count: 2_000_000, MayHaveMore: true}, {Count: 30}},
		warnings: []problem.Problem{{Code: problem.RowsPending, Subject: "app.o", Rows: problem.Rows{Table: "app.o"}}},
	}
	w.config.Tables = make([]config.Table, 1)
	w.config.Tables[0].AfterPublish.Action = config.ActionDelete
	return w
}

func TestRowsThatStayHaveAnEndAtAnyNumber(t *testing.T) {
	for _, status := range []verify.Status{verify.Expired, verify.Unknown, verify.Delivered, verify.Compacted} {
		w := worldWithLeftovers(status)
		w.expect(t, bare, outcome{says: "--give-up"})
		w.expect(t, byID, outcome{says: "--give-up"})
		if strings.Count(w.said.String(), "outbox-relay fix") != 1 {
			t.Errorf("%v: fix prints itself as a step:\n%s", status, &w.said)
		}

		w.expect(t, Request{ID: "first", GiveUp: true, DryRun: true}, outcome{says: "permanently delete"})
		w.expect(t, givingUp, outcome{did: "delete 2000000, delete 30, gave up", closed: true})
	}
}

func TestPendingRowsAreNotGivenUpTooEarlyOrWithAnotherProblem(t *testing.T) {
	w := worldWithLeftovers(verify.Unknown)
	w.totals.PrematureReason = "the relay halts"
	w.expect(t, givingUp, outcome{says: "cannot be checked yet"})

	w = worldWithLeftovers(verify.Unknown)
	st, _ := w.Status()
	w.addLoss(loss.Purged)
	w.expect(t, Request{ID: st.Problems[0].ID, GiveUp: true}, outcome{says: "possible loss is open"})
	w.expect(t, givingUp, outcome{did: "dismiss, gave up", closed: true})
}

func TestFixOfPendingRowsNamesALossThatOpensMeanwhile(t *testing.T) {
	w := worldWithLeftovers(verify.Missing)
	w.warnings[0].Follows = []problem.Code{problem.PossibleLoss}
	w.afterRepair = func() { w.addLoss(loss.KafkaTruncated) }

	w.expect(t, byID, outcome{did: "publish 7", says: "rows stay in their tables until it is resolved"})
}

func TestFixOffersToPublishOnlyRowsThatItWould(t *testing.T) {
	for inherited, offered := range map[int64]bool{1: true, 2: false} {
		in := &problemRun{Job: &Job{}, problem: problem.Problem{Code: problem.RowsPending}}
		in.CompleteCommand = func(command string) string { return command }
		found := &verify.Report{Rows: 3, Counts: map[verify.Status]int64{verify.Delivered: 1}, MayPredateRelay: inherited}

		steps := in.pendingSteps(found, verify.RemainingRows{Count: 2}, "publish")
		if steps.Has(problem.Publish) != offered || !strings.Contains(steps.Line(), "--ids IDS --strict --repair") {
			t.Errorf("with %d of 2 rows inherited, the steps are %s", inherited, steps.Line())
		}
	}
}

func TestFixDeletesNoRowsThatItsPlanHasNotMentioned(t *testing.T) {
	for name, c := range map[string]struct {
		action   string
		dryRun   bool
		mentions bool
	}{
		"a cleanup that deletes": {action: config.ActionDelete, mentions: true},
		"its dry run":            {action: config.ActionDelete, dryRun: true, mentions: true},
		"a cleanup that marks":   {action: config.ActionMark},
	} {
		w := &world{rows: []verify.Finding{row("7", verify.Missing)}, rounds: []verify.RemainingRows{{}}}
		w.config.Tables = make([]config.Table, 1)
		w.config.Tables[0].AfterPublish.Action = c.action
		w.addLoss(loss.Purged)

		want := outcome{did: "publish 7, dismiss", closed: true}
		if c.dryRun {
			want = outcome{}
		}
		w.expect(t, Request{DryRun: c.dryRun}, want)

		plan, _, _ := strings.Cut(w.said.String(), "Published 1 row")
		if strings.Contains(plan, "may also delete rows") != c.mentions {
			t.Errorf("%s: the plan is:\n%s", name, plan)
		}
	}
}
