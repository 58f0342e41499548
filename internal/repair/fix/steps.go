package fix

import (
	"errors"
	"slices"
	"strings"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// This file has the steps of a problem that stays open.

const correctRow = "correct the row, its rule or its topic; if the row has been deleted, " +
	"you can insert the event again with a new id and discard the old row"

// nextSteps returns the steps to print, at least one. The command that has just run would only end in the same way, so
// it is among them only after a step that changes something.
func (in *incident) nextSteps(open *openError) (steps problem.Steps) {
	if errors.Is(open, errDryRun) || errors.Is(open, errDeclined) {
		return nil
	}

	changed := false
	for _, step := range open.steps {
		flags, runsFix := in.flagsOf(step)
		if runsFix && !changed && in.hasTried(flags) {
			continue
		}
		steps = append(steps, step)
		changed = changed || !runsFix && step.Kind == problem.Fix
	}

	if len(steps) == 0 {
		return problem.Steps{in.advice()}
	}
	return steps
}

// advice returns the step for a problem that has no other.
func (in *incident) advice() problem.Step {
	step := problem.TraitsOf(in.problem.Code).DefaultStep
	if step.Restarts && in.holdsOnlyCopy() {
		return problem.TraitsOf(problem.OnlyCopy).DefaultStep
	}
	return step
}

// flagsOf returns the flags of a step that runs fix with the request's id.
func (q Request) flagsOf(step problem.Step) (flags []string, runsFix bool) {
	rest, runsFix := strings.CutPrefix(step.Command+" ", fixCommand(q.ID)+" ")
	return strings.Fields(rest), runsFix
}

// hasTried reports whether a run with those flags would do nothing that the request has not.
func (q Request) hasTried(flags []string) bool {
	answers := slices.Contains(flags, "--nothing-deleted") && !q.NothingDeleted
	return slices.Contains(flags, "--give-up") == q.GiveUp && slices.Contains(flags, "--all") == q.All && !answers
}

func fixCommand(id string) string { return "outbox-relay fix " + quote.Shell(id) }

// step returns a step that runs fix for this problem, with more flags.
func (in *incident) step(kind problem.Kind, text, flags string) problem.Step {
	return problem.Run(kind, text, in.Complete(fixCommand(in.problem.ID)+flags))
}

func (in *incident) giveUpStep(text string) problem.Step {
	return in.step(problem.GiveUp, text, " --give-up")
}

func (in *incident) statusStep(text string) problem.Step {
	return problem.Run(problem.Find, text, in.Complete("outbox-relay status"))
}

// againAfter returns the steps for another run, after a change that the operator must make.
func (in *incident) againAfter(change string) problem.Steps {
	return problem.Steps{problem.Do(change), in.step(problem.Publish, "then run", "")}
}

func (in *incident) correctOrGiveUp(correction string) problem.Steps {
	return append(in.againAfter(correction), in.giveUpStep("to discard the rows instead, run"))
}

// needsOperator leaves the problem to its listed steps. If fix was given its id, no flag would help.
func (in *incident) needsOperator() error {
	steps := slices.DeleteFunc(slices.Clone(in.problem.Steps), func(step problem.Step) bool {
		_, runsFix := in.flagsOf(step)
		return runsFix
	})
	return staysOpen("fix cannot resolve this problem for you", steps...)
}

// needsID leaves rows alone that a fix of all problems must not publish.
func (in *incident) needsID(why string) error {
	giveUp := "to discard them, run"
	if in.problem.Code == problem.RowsSkipped {
		giveUp = "to publish the corrected rows and discard the rest, run"
	}
	return staysOpen(why, in.step(problem.Publish, "to publish them, run", ""), in.giveUpStep(giveUp))
}
