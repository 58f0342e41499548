// Package display lays out problems and other long messages for a terminal. It does not import package relay, so the
// tests of any package can render the problems that the package creates.
package display

import (
	"strings"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// maxProblems is how many problems a command prints. /status has all.
const maxProblems = 20

// Problems prints each problem with its id, its effects and its steps, and an empty line after it.
func Problems(b *strings.Builder, list []problem.Problem) {
	line := Labelled(b, 0, 12)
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

// Step prints the command on a line of its own, so that it can be copied.
func Step(line LineFunc, step problem.Step) {
	label := "  " + string(step.Kind)
	if step.Command == "" {
		Message(line, label, Instruction(step))
		return
	}
	Message(line, label, Instruction(step), step.Command)
}
