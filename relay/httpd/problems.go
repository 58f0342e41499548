package httpd

import (
	"cmp"
	"strings"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/report"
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

var titles = map[problem.Code]string{
	problem.OnlyCopy:          "do not restart",
	problem.PoisonRow:         "halted at a poison row",
	problem.BinlogPurged:      "halted at purged binlogs",
	problem.MySQLUnavailable:  "MySQL is unavailable",
	problem.SourceStale:       "the source is stale",
	problem.KafkaUnavailable:  "Kafka is unavailable",
	problem.TopicStalled:      "a topic is stalled",
	problem.PublishingStuck:   "publishing is stuck",
	problem.CheckpointFailing: "the checkpoint cannot be used",
	problem.StandbyUnfit:      "this standby is not fit to take over",
	problem.TableFailing:      "a table fails",
	problem.PurgeNear:         "a purge is near",
	problem.PossibleLoss:      "rows may be missing",
	problem.AuditUnknown:      "the audit cannot check some rows",
	problem.AuditFailing:      "the audit is not keeping up",
	problem.MarkingFailing:    "marking fails",
	problem.RetentionFailing:  "retention keeps rows",
	problem.KafkaWarning:      "Kafka warning",
	problem.Other:             "warning",
}

func (p shownProblem) Title() string {
	return cmp.Or(titles[p.Code], strings.ReplaceAll(string(p.Code), "_", " "))
}

func (p shownProblem) Tone() tone {
	switch {
	case p.Code == problem.Paused:
		return warn
	case p.Blocks, p.Code == problem.PossibleLoss, p.Code == problem.OnlyCopy:
		return bad
	}
	return warn
}

func (p shownProblem) HasCommand() bool {
	for _, step := range p.Steps {
		if step.Command != "" {
			return true
		}
	}
	return false
}

// Problems returns the first of the list. MoreProblems counts the rest.
func (s source) Problems() (shown []shownProblem) {
	list := s.list()
	for _, p := range list[:min(len(list), mostProblems)] {
		one := shownProblem{Problem: p}
		for _, step := range p.Steps.Shown() {
			one.Steps = append(one.Steps, shownStep{step, step.Kind == problem.GiveUp || step.Kind == problem.Finish})
		}
		shown = append(shown, one)
	}
	return shown
}

func (s source) MoreProblems() int { return max(len(s.list())-mostProblems, 0) }

func (s source) Headline() string { return report.Headline(&s.Status, s.list()) }

func (s source) list() []problem.Problem { return report.List(&s.Status) }
