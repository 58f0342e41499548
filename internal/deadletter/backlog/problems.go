package backlog

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// maxExamples is how many dead letters a problem names.
const maxExamples = 5

// Problems implements relay.DeadLetterBacklog.
func (b *Backlog) Problems() []problem.Problem {
	// A relay that makes no dead letters may see a topic of that name, but needs no ACL for it.
	isRedriveACL := func(a admin.ACL) bool { return a.Resource == admin.Group && !a.Optional() }
	if !b.accessDenied.Load() || !slices.ContainsFunc(b.Commands.Needed(), isRedriveACL) {
		return b.pendingProblems()
	}

	return append(b.pendingProblems(), problem.Problem{
		Code: problem.KafkaWarning, Reason: "dead_letters_denied",
		What: "dead letters cannot be counted or redriven, because the relay's user is not allowed to read their topic " +
			"or to use their consumer group",
		Steps: problem.Steps{admin.FindMissing, problem.Do("run the printed commands as a Kafka administrator")},
	})
}

// pendingProblems returns one problem for each topic with waiting dead letters.
func (b *Backlog) pendingProblems() (problems []problem.Problem) {
	if known := b.lastKnown.Load(); known != nil {
		for _, topic := range slices.Sorted(maps.Keys(*known)) {
			if s := (*known)[topic]; s.count > 0 {
				p := s.asProblem(topic)
				p.Steps = append(b.raiseSizeLimitSteps(s.largest), p.Steps...)
				problems = append(problems, p)
			}
		}
	}
	if topic := b.lastAddedTopic.Load(); len(problems) == 0 && topic != nil && b.lastAddedAt.Load() != 0 {
		return []problem.Problem{{
			Code:  problem.DeadLetters,
			What:  "at least 1 row has become a dead letter; the relay has not counted the dead letters yet",
			Topic: *topic, Rows: problem.Rows{Count: 1},
			Steps: problem.Steps{problem.Run(problem.Find, "to list the dead letters, run", "outbox-relay dead-letter list")},
		}}
	}
	return problems
}

// raiseSizeLimitSteps returns the step that lets a dead letter's own topic take it. e may be nil.
func (b *Backlog) raiseSizeLimitSteps(e *deadletter.Entry) problem.Steps {
	const keyAndHeaders = 64 << 10
	if e == nil {
		return nil
	}
	return problem.Steps{problem.Run(problem.Fix, "raise max.message.bytes of topic "+e.Topic+" with",
		b.Commands.AllowSize(e.Topic, int(e.Size)+keyAndHeaders))}
}

func (s *pendingSummary) asProblem(topic string) problem.Problem {
	p := problem.Problem{
		Code: problem.DeadLetters, Topic: topic, Since: s.oldest.UTC(), Rows: problem.Rows{Count: int64(s.count)},
	}
	var named []string
	for _, e := range s.examples {
		if e.ID != "" {
			p.Rows.FirstIDs = append(p.Rows.FirstIDs, e.ID)
		}
		named = append(named, e.DescribeRow())
	}
	if s.count > len(named) {
		named = append(named, "...")
	}
	p.What = fmt.Sprintf("%s %s in topic %s: %s", quote.Count(s.count, "row"),
		quote.Plural(s.count, "is a dead letter", "are dead letters"), topic, strings.Join(named, ", "))
	if s.parksKeys {
		p.Effects = []string{"later rows with the same keys become dead letters too, so that they stay in order"}
	}
	command := func(verb string) string { return "outbox-relay dead-letter " + verb + " --topic " + quote.Shell(topic) }
	p.Steps = problem.Steps{problem.Run(problem.Find, "to see the causes, run", command("list"))}
	if s.unpublishable == 0 { // only fix can publish the others
		p.Steps = append(p.Steps, problem.Run(problem.Publish, "resolve each cause, and then redrive the dead letters with",
			command("redrive")))
		return p
	}
	p.Steps = append(p.Steps, problem.Run(problem.GiveUp,
		fmt.Sprintf("to discard the %s without a complete record, run", quote.Count(s.unpublishable, "dead letter")),
		command("discard --unpublishable")))
	return p
}
