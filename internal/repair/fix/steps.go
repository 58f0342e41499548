package fix

import (
	"errors"
	"slices"
	"strings"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// This file has the steps of a problem that stays open.

const correctRowAdvice = "correct the row, its rule or its topic; if the row has been deleted, " +
	"you can insert the event again with a new id and discard the old row"

// nextSteps returns the steps to print, at least one. The command that has just run would only end in the same way, so
// it is among them only after a step that changes something.
func (pr *problemRun) nextSteps(open *openError) (steps problem.Steps) {
	if errors.Is(open, errDryRun) || errors.Is(open, errDeclined) {
		return nil
	}

	changed := false
	for _, step := range open.steps {
		flags, runsFix := pr.fixFlagsOf(step)
		if runsFix && !changed && pr.hasTried(flags) {
			continue
		}
		steps = append(steps, step)
		changed = changed || !runsFix && step.Kind == problem.Fix
	}

	if len(steps) == 0 {
		return problem.Steps{pr.fallbackStep()}
	}
	return steps
}

// fallbackStep returns the step for a problem that has no other.
func (pr *problemRun) fallbackStep() problem.Step {
	step := problem.TraitsOf(pr.problem.Code).DefaultStep
	if step.Restarts && pr.holdsOnlyCopy() {
		return problem.TraitsOf(problem.OnlyCopy).DefaultStep
	}
	return step
}

// fixFlagsOf returns the flags of a step that runs fix with the request's id.
func (q Request) fixFlagsOf(step problem.Step) (flags []string, runsFix bool) {
	rest, runsFix := strings.CutPrefix(step.Command+" ", fixCommand(q.ID)+" ")
	return strings.Fields(rest), runsFix
}

// hasTried reports whether a run with those flags would do nothing that the request has not.
func (q Request) hasTried(flags []string) bool {
	answers := slices.Contains(flags, "--nothing-deleted") && !q.NothingDeleted
	return slices.Contains(flags, "--give-up") == q.GiveUp && slices.Contains(flags, "--all") == q.All && !answers
}

func fixCommand(id string) string { return "outbox-relay fix " + quote.Shell(id) }

// fixStep returns a step that runs fix for this problem, with more flags.
func (pr *problemRun) fixStep(kind problem.Kind, text, flags string) problem.Step {
	return problem.Run(kind, text, pr.CompleteCommand(fixCommand(pr.problem.ID)+flags))
}

func (pr *problemRun) giveUpStep(text string) problem.Step {
	return pr.fixStep(problem.GiveUp, text, " --give-up")
}

func (pr *problemRun) statusStep(text string) problem.Step {
	return problem.Run(problem.Find, text, pr.CompleteCommand("outbox-relay status"))
}

// rerunSteps returns the steps for another run, after a change that the operator must make.
func (pr *problemRun) rerunSteps(change string) problem.Steps {
	return problem.Steps{problem.Do(change), pr.fixStep(problem.Publish, "then run", "")}
}

func (pr *problemRun) correctOrDiscardSteps(correction string) problem.Steps {
	return append(pr.rerunSteps(correction), pr.giveUpStep("to discard the rows instead, run"))
}

// leaveToOperator leaves the problem to its listed steps. If fix was given its id, no flag would help.
func (pr *problemRun) leaveToOperator() error {
	steps := slices.DeleteFunc(slices.Clone(pr.problem.Steps), func(step problem.Step) bool {
		_, runsFix := pr.fixFlagsOf(step)
		return runsFix
	})
	return staysOpen("fix cannot resolve this problem for you", steps...)
}

// whyNeedsID leaves rows alone that a fix of all problems must not publish.
func (pr *problemRun) requireProblemID(why string) error {
	giveUp := "to discard them, run"
	if pr.problem.Code == problem.RowsSkipped {
		giveUp = "to publish the corrected rows and discard the rest, run"
	}
	return staysOpen(why, pr.fixStep(problem.Publish, "to publish them, run", ""), pr.giveUpStep(giveUp))
}
