package httpd

import (
	"slices"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/display"
	"outbox-relay/internal/status"
)

// mostProblems is how many problems of a source the page shows. /status has the rest.
const mostProblems = 5

// shownProblem is a problem as the templates see it.
type shownProblem struct {
	problem.Problem

	Steps []shownStep
}

type shownStep struct {
	problem.Step

	// Last is set for a step that should not be the first one that a reader copies.
	Last bool
}

func (p shownProblem) Title() string { return problem.TraitsOf(p.Code).Title }

func (p shownProblem) Tone() tone {
	switch {
	case p.Code == problem.Paused:
		return warn
	case p.Blocks, problem.TraitsOf(p.Code).RowsAtRisk:
		return bad
	}
	return warn
}

func (p shownProblem) HasCommand() bool {
	return slices.ContainsFunc(p.Steps, func(step shownStep) bool { return step.Command != "" })
}

// Problems returns the first of the list. MoreProblems counts the rest.
func (s source) Problems() (shown []shownProblem) {
	list := problem.Summaries(s.list())
	for _, p := range list[:min(len(list), mostProblems)] {
		one := shownProblem{Problem: p}
		one.What, one.Effects = display.Sentence(p.What), display.Effects(p, list)
		for _, step := range p.Steps.Shown() {
			step.Text = display.Instruction(step)
			one.Steps = append(one.Steps, shownStep{step, step.Kind == problem.GiveUp || step.Kind == problem.Finish})
		}
		shown = append(shown, one)
	}
	return shown
}

func (s source) MoreProblems() int { return max(len(problem.Groups(s.list()))-mostProblems, 0) }

func (s source) Headline() string { return display.Sentence(status.Headline(&s.Status, s.list())) }

func (s source) list() []problem.Problem { return s.Status.Problems }
