package fix

import (
	"errors"
	"slices"
	"strings"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// When fix cannot resolve a problem, it prints steps that tell the operator what to do next. A step is a sentence,
// usually with a command. The problem's own steps often say "run fix", which would send the operator in a circle after
// fix has just run. This file builds the steps, and removes any step that would only repeat the run.

const correctRowAdvice = "correct the row, its rule or its topic; if the row has been deleted, " +
	"you can insert the event again with a new id and discard the old row"

// nextSteps returns the steps to print for a problem that stays open. It returns none after a dry run or a declined
// plan, and otherwise at least one.
//
// The command that has just run would fail in the same way again, so it is kept only after a step that changes
// something. For example, after "fix ID" the steps "correct the row" and "run fix ID" are both kept, but "run fix ID"
// on its own is dropped.
func (pr *problemRun) nextSteps(open *openError) (steps problem.Steps) {
	if errors.Is(open, errDryRun) || errors.Is(open, errDeclined) {
		return nil
	}

	changed := false
	for i, step := range open.steps {
		flags, runsFix := pr.fixFlagsOf(step)
		if runsFix && !changed && pr.hasTried(flags) {
			if i > 0 || pr.problem.Code != problem.PoisonRow || step.Kind != problem.Fix {
				continue
			}
			// A poison row's steps start with fix only if that same step asks the operator to correct the row.
			steps, step.Text = problem.Steps{problem.Do("correct the row in its table")}, "then run"
		}
		steps = append(steps, step)
		// A step of the kind Fix removes a cause of the problem, unless it only runs the fix command.
		changed = changed || !runsFix && step.Kind == problem.Fix
	}

	if len(steps) == 0 {
		return problem.Steps{pr.fallbackStep()}
	}
	return steps
}

// fallbackStep returns the default step of the problem's code. If that step restarts the relay while the spool has the
// only copy of some rows, the restart would lose those rows. The default step of only_copy is then returned instead.
func (pr *problemRun) fallbackStep() problem.Step {
	step := problem.TraitsOf(pr.problem.Code).DefaultStep
	if step.Restarts && pr.holdsOnlyCopy() {
		return problem.TraitsOf(problem.OnlyCopy).DefaultStep
	}
	return step
}

// fixFlagsOf reports whether a step's command is "outbox-relay fix" with the request's id, and returns the flags that
// follow the id.
func (q Request) fixFlagsOf(step problem.Step) (flags []string, runsFix bool) {
	rest, runsFix := strings.CutPrefix(step.Command+" ", fixCommand(q.ID)+" ")
	return strings.Fields(rest), runsFix
}

// hasTried reports whether running fix with the given flags would only repeat this request.
func (q Request) hasTried(flags []string) bool {
	// --give-up and --all make a different request whether they are added or removed. --nothing-deleted does so only if it
	// is added, because it answers a question that this run has left open.
	answers := slices.Contains(flags, "--nothing-deleted") && !q.NothingDeleted
	return slices.Contains(flags, "--give-up") == q.GiveUp && slices.Contains(flags, "--all") == q.All && !answers
}

func fixCommand(id string) string { return "outbox-relay fix " + quote.Shell(id) }

// fixStep returns a step that runs fix for this problem. flags is empty or starts with a space.
func (pr *problemRun) fixStep(kind problem.Kind, text, flags string) problem.Step {
	return problem.Run(kind, text, pr.CompleteCommand(fixCommand(pr.problem.ID)+flags))
}

func (pr *problemRun) giveUpStep(text string) problem.Step {
	return pr.fixStep(problem.GiveUp, text, " --give-up")
}

func (pr *problemRun) statusStep(text string) problem.Step {
	return problem.Run(problem.Find, text, pr.CompleteCommand("outbox-relay status"))
}

// rerunSteps returns two steps: make the described change, and then run fix again.
func (pr *problemRun) rerunSteps(change string) problem.Steps {
	return problem.Steps{problem.Do(change), pr.fixStep(problem.Publish, "then run", "")}
}

// correctOrDiscardSteps returns rerunSteps for a correction, followed by --give-up as the alternative.
func (pr *problemRun) correctOrDiscardSteps(correction string) problem.Steps {
	return append(pr.rerunSteps(correction), pr.giveUpStep("to discard the rows instead, run"))
}

// leaveToOperator returns an openError with the steps that the relay lists for the problem. If fix was given the
// problem's id, the steps that run fix with that id are removed, because no flag would help.
func (pr *problemRun) leaveToOperator() error {
	steps := slices.DeleteFunc(slices.Clone(pr.problem.Steps), func(step problem.Step) bool {
		_, runsFix := pr.fixFlagsOf(step)
		return runsFix
	})
	return staysOpen("fix cannot resolve this problem for you", steps...)
}

// requireProblemID returns the openError for rows that fix publishes only if the operator selects their problem by its
// id. why explains why publishing the rows may be unwanted.
func (pr *problemRun) requireProblemID(why string) error {
	giveUp := "to discard them, run"
	if pr.problem.Code == problem.RowsSkipped {
		giveUp = "to publish the corrected rows and discard the rest, run"
	}
	return staysOpen(why, pr.fixStep(problem.Publish, "to publish them, run", ""), pr.giveUpStep(giveUp))
}
