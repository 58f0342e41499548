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

// This file turns the last count of pending dead letters into the problems that "outbox-relay status" shows. The
// Backlog (backlog.go) counts in the background and keeps a pendingSummary for each dead-letter topic, so this code
// does no I/O. There is one problem for each topic with pending dead letters, and a warning if a missing ACL prevents
// the count.

// maxExamples is how many dead letters a problem lists in its description.
const maxExamples = 5

// Problems returns the current problems.
func (b *Backlog) Problems() []problem.Problem {
	if !b.accessDenied.Load() {
		return b.pendingProblems()
	}

	findMissing := admin.FindMissing
	if !b.needsGroupACL() { // check prints only the ACLs that the configuration requires
		findMissing = problem.Run(findMissing.Kind, findMissing.Text, "outbox-relay dead-letter list")
	}
	return append(b.pendingProblems(), problem.Problem{
		Code: problem.KafkaWarning, Reason: "dead_letters_denied",
		What: "dead letters cannot be counted or redriven, because the relay's user is not allowed to read their topic " +
			"or to use their consumer group",
		Steps: problem.Steps{findMissing, problem.Do("run the printed commands as a Kafka administrator")},
	})
}

// needsGroupACL reports whether the configuration requires the ACL for the consumer group of redrive. An optional ACL
// on a group does not count, because it only lets commands describe the group.
func (b *Backlog) needsGroupACL() bool {
	return slices.ContainsFunc(b.Commands.Needed(), func(a admin.ACL) bool {
		return a.Resource == admin.Group && !a.Optional()
	})
}

// pendingProblems returns one problem for each topic with pending dead letters.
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

	// If the relay has written a dead letter that no count has found yet, report it without waiting for the count.
	// lastAddedAt is nonzero from that write until a count is assumed to include it.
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

// raiseSizeLimitSteps returns the step that raises the size limit of a dead letter's original topic far enough for the
// dead letter to be redriven. e is the largest dead letter that was too large for its topic. If there is none, e is nil
// and no step is returned.
func (b *Backlog) raiseSizeLimitSteps(e *deadletter.Entry) problem.Steps {
	const keyAndHeaders = 64 << 10 // an allowance in bytes, because e.Size covers only the value
	if e == nil {
		return nil
	}

	// The count keeps no values, so it cannot tell whether gzip is enough. Each dead letter's error reports that.
	text := "raise max.message.bytes of topic " + e.Topic + " with"
	if b.Kafka.Compression == "none" {
		text = "if the rows compress well, as JSON does, " + admin.UseGzip.Text + "; otherwise " + text
	}
	return problem.Steps{problem.Run(problem.Fix, text, b.Commands.AllowSize(e.Topic, int(e.Size)+keyAndHeaders))}
}

// asProblem returns the problem for the pending dead letters of one dead-letter topic.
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
	// Suggest redrive only if every dead letter contains a complete record. The rows of the other dead letters can be
	// published only by fix, which reads them from their tables.
	if s.unpublishable == 0 {
		p.Steps = append(p.Steps, problem.Run(problem.Publish, "resolve each cause, and then redrive the dead letters with",
			command("redrive")))
		return p
	}

	p.Steps = append(p.Steps, problem.Run(problem.GiveUp,
		fmt.Sprintf("to discard the %s without a complete record, run", quote.Count(s.unpublishable, "dead letter")),
		command("discard --unpublishable")))
	return p
}
