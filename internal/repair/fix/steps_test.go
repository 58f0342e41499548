package fix

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"outbox-relay/internal/permit"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/status"
)

// advising is a world whose problems have the fix command among their steps, as those of a relay do.
type advising struct {
	*world

	results []Result
}

func (a *advising) Status() (*status.Status, error) {
	st, err := a.world.Status()
	for i, p := range st.Problems {
		st.Problems[i] = p.WithFix(strings.Clone).WithAnswer(strings.Clone)
	}
	return st, err
}

func (a *advising) Report(r Result, _ error) error {
	a.results = append(a.results, r)
	return nil
}

func (*advising) Dismiss(context.Context, string) error { return nil }

func (*advising) DeadLetterTopics(context.Context) ([]string, error) { return nil, nil }

// stubborn returns a world with one problem, whose row cannot be published, and whose halt cannot be skipped.
func stubborn(code problem.Code, steps problem.Steps) *advising {
	w := &world{rows: []verify.Finding{row("7", verify.Skipped), row("8", verify.Unknown)}}
	switch code {
	case problem.PossibleLoss:
		w.addLoss(loss.Purged)
	case problem.RowsSkipped:
		w.stored.Skipped = listOf("7")
	case problem.RowsFilled:
		w.stored.Filled = listOf("7")
	default:
		w.warnings = []problem.Problem{{Code: code, Steps: steps, Rows: problem.Rows{Table: "app.o"}}}
	}
	return &advising{world: w}
}

// follow runs fix, and then each fix command that it prints before any step that changes something. ran has the
// commands that have led here.
func (a *advising) follow(t *testing.T, command string, ran ...string) {
	t.Helper()
	if slices.Contains(ran, command) {
		t.Fatalf("%q lead back to %q", ran, command)
	}

	words := append(strings.Fields(command), "")
	q := Request{
		ID: words[2], GiveUp: slices.Contains(words, "--give-up"),
		NothingDeleted: slices.Contains(words, "--nothing-deleted"),
	}
	job := Job{Request: q, Config: &a.config, Relay: a, Source: a, Operator: a, CompleteCommand: strings.Clone}
	a.results = nil
	if _, err := job.Run(t.Context()); err != nil || len(a.results) != 1 {
		t.Fatalf("%s: %+v, %v", command, a.results, err)
	}

	result := a.results[0]
	if !result.Closed && len(result.Steps) == 0 {
		t.Errorf("%s prints no step: %s", command, result.Why)
	}
	for _, step := range result.Steps {
		if strings.HasPrefix(step.Command, "outbox-relay fix ") {
			a.follow(t, step.Command, append(ran, command)...)
		} else if step.Kind == problem.Fix {
			return
		}
	}
}

func TestNoStepLeadsBackToItself(t *testing.T) {
	for _, code := range problem.Codes {
		t.Run(string(code), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				for _, steps := range []problem.Steps{nil, {problem.Run(problem.GiveUp, "run", "outbox-relay skip")}} {
					a := stubborn(code, steps)
					st, _ := a.Status()
					a.follow(t, "outbox-relay fix")
					for _, flag := range []string{"", " --give-up", " --nothing-deleted"} {
						a.follow(t, "outbox-relay fix "+st.Problems[0].ID+flag)
					}
				}
			})
		})
	}
}

func TestACorrectedRowLeavesBothOfItsLists(t *testing.T) {
	w := &world{rows: []verify.Finding{row("7", verify.Missing)}}
	w.stored.Skipped, w.stored.Filled = listOf("7"), listOf("7", "8")
	w.stored.Filled[0].Since = w.stored.Skipped[0].Since.Add(1) // it is part of the id

	w.expect(t, byID, outcome{did: "publish 7, dismiss, dismiss", closed: true})
	if left := w.stored.Filled[0].FirstIDs(); !slices.Equal(left, []string{"8"}) {
		t.Errorf("the changed rows are %q", left)
	}
}

func TestWhenFixMayPrintItself(t *testing.T) {
	run := func(args string) problem.Step {
		return problem.Run(problem.Fix, "run", "outbox-relay fix "+args+" --config a.yaml")
	}
	again, answer, giveUp := run("a-1"), run("a-1 --nothing-deleted"), run("a-1 --give-up")
	change, look := problem.Do("change it"), problem.Run(problem.Find, "run", "outbox-relay status")
	named := Request{ID: "a-1"}

	type steps = problem.Steps
	for name, c := range map[string]struct {
		request     Request
		steps, want steps
	}{
		"alone":             {named, steps{again}, steps{problem.TraitsOf(problem.RowsSkipped).DefaultStep}},
		"after a change":    {named, steps{change, again}, steps{change, again}},
		"before a change":   {named, steps{again, change}, steps{change}},
		"after a look":      {named, steps{look, again}, steps{look}},
		"with other flags":  {named, steps{answer, again, giveUp}, steps{answer, giveUp}},
		"with a longer id":  {named, steps{run("a-12")}, steps{run("a-12")}},
		"run without an id": {bare, steps{again}, steps{again}},
		"answered":          {Request{ID: "a-1", NothingDeleted: true}, steps{again, answer, giveUp}, steps{giveUp}},
		"given up":          {Request{ID: "a-1", GiveUp: true}, steps{again, giveUp}, steps{again}},
	} {
		in := problemRun{Job: &Job{Request: c.request}, problem: problem.Problem{Code: problem.RowsSkipped}}
		if got := in.nextSteps(&openError{steps: c.steps}); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got.Line(), c.want.Line())
		}
	}
}

func TestTheFixableCodesHaveFixers(t *testing.T) {
	for _, code := range problem.Codes {
		if has := resolvers[code] != nil; has != problem.TraitsOf(code).Fixable {
			t.Errorf("%s has a fixer: %t, but the table disagrees", code, has)
		}
	}
}

func TestAnUncorrectedRowKeepsTheStepThatCorrectsIt(t *testing.T) {
	for name, c := range map[string]struct {
		reason string
		want   []string // the first steps
	}{
		"a wrong value": {"null_key", []string{
			"correct the row in its table", "then run", "or, if your application writes such rows on purpose, change the rule",
		}},
		"another reason": {"bad_value", []string{
			"change the rule", "or correct the row in its table unless it was deleted, and run",
		}},
	} {
		p := problem.Problem{
			ID: "a-1", Code: problem.PoisonRow, Reason: c.reason, Rows: problem.Rows{FirstIDs: []string{"7"}},
			Steps: problem.Steps{problem.Do("change the rule"), problem.Run(problem.GiveUp, "run", "outbox-relay skip")},
		}.WithFix(strings.Clone)
		in := problemRun{Job: &Job{ID: p.ID}, problem: p}

		got := in.nextSteps(&openError{steps: p.Steps})
		hasText := func(s problem.Step, text string) bool { return s.Text == text }
		if !slices.EqualFunc(got[:min(len(got), len(c.want))], c.want, hasText) {
			t.Errorf("%s: got %q, want %q first", name, got.Line(), c.want)
		}
	}
}

func TestADeletedRowHasNoStepThatCorrectsIt(t *testing.T) {
	for name, c := range map[string]struct {
		row, reason    string // row is a letter of deployed
		corrects, anew bool
	}{
		"deleted":               {"g", "null_key", false, true},
		"for another reason":    {"g", "bad_value", false, true},
		"still in its table":    {"b", "null_key", true, false},
		"too large and deleted": {"g", "too_large", false, false}, // a higher limit publishes it
	} {
		w := deployed(c.row)
		halt := w.halts[0]
		halt.PoisonReason = c.reason
		p := problem.Problem{
			ID: "a-1", Code: problem.PoisonRow, Reason: c.reason, Rows: problem.Rows{FirstIDs: []string{"1"}},
			Steps: problem.Steps{problem.Do("change the rule"), problem.Run(problem.GiveUp, "run", "outbox-relay skip")},
		}.WithFix(strings.Clone)
		run := newPoisonRun(&problemRun{Job: &Job{ID: p.ID, Source: w}, problem: p})
		run.status = &status.Status{Halt: &halt.Halt, Problems: []problem.Problem{p}}
		run.count = &permit.Count{Rows: w.counted}

		got := run.nextSteps(&openError{steps: run.haltSteps()}).Line()
		if strings.Contains(got, "correct the row in") != c.corrects || strings.Contains(got, "event again") != c.anew {
			t.Errorf("%s: the steps are %s", name, got)
		}
	}
}
