// Package display formats problems and other long messages for a terminal, as `status` prints them. Labels are on the
// left, text is broken into short lines, and each command has its own line so that it can be copied.
//
// The package does not import package relay, so the tests of any package can render the problems that they create.
package display

import (
	"strings"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// maxProblems is the largest number of problems that a command prints. The JSON of /status lists all problems.
const maxProblems = 20

// Problems writes each problem to b: its id and description, its effects, its steps and its section of the runbook,
// followed by an empty line. A group is written once, and problems beyond maxProblems are only counted.
func Problems(b *strings.Builder, list []problem.Problem) {
	line := Labelled(b, 0, 12)
	list = problem.Summaries(list)
	for _, p := range list[:min(len(list), maxProblems)] {
		Message(line, p.ID, Sentence(p.What))

		label := "  effect"
		for _, effect := range Effects(p, list) {
			Message(line, label, effect)
			label = ""
		}

		for _, step := range p.Steps.Shown() {
			Step(line, step)
		}
		line("  runbook", "%s", p.Code.Runbook())
		b.WriteString("\n")
	}

	if more := len(list) - maxProblems; more > 0 {
		line("", "and %s; --json lists all", quote.Count(more, "more problem"))
		b.WriteString("\n")
	}
}

// Step prints a step, with its kind as the label. The step's command gets its own line, so that it can be copied.
func Step(line LineFunc, step problem.Step) {
	label := "  " + string(step.Kind)
	if step.Command == "" {
		Message(line, label, Instruction(step))
		return
	}
	Message(line, label, Instruction(step), step.Command)
}
