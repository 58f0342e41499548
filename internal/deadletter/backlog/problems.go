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

// shownLetters is how many dead letters a problem names.
const shownLetters = 5

// Problems implements relay.DeadLetterBacklog.
func (b *Backlog) Problems() []problem.Problem {
	// A relay that makes no dead letters may see a topic of that name, but needs no ACL for it.
	ofRedrive := func(a admin.ACL) bool { return a.Resource == admin.Group && !a.Optional() }
	if !b.denied.Load() || !slices.ContainsFunc(b.Commands.Needed(), ofRedrive) {
		return b.waitingProblems()
	}

	return append(b.waitingProblems(), problem.Problem{
		Code: problem.KafkaWarning, Reason: "dead_letters_denied",
		What: "dead letters cannot be counted or redriven, because the relay's user is not allowed to read their topic " +
			"or to use their consumer group",
		Steps: problem.Steps{admin.FindMissing, problem.Do("run the printed commands as a Kafka administrator")},
	})
}

// waitingProblems returns one problem for each topic with waiting dead letters.
func (b *Backlog) waitingProblems() (problems []problem.Problem) {
	if known := b.known.Load(); known != nil {
		for _, topic := range slices.Sorted(maps.Keys(*known)) {
			if w := (*known)[topic]; w.count > 0 {
				p := w.problem(topic)
				p.Steps = append(b.roomFor(w.largest), p.Steps...)
				problems = append(problems, p)
			}
		}
	}
	if topic := b.addedTo.Load(); len(problems) == 0 && topic != nil && b.added.Load() != 0 {
		return []problem.Problem{{
			Code:  problem.DeadLetters,
			What:  "at least 1 row has become a dead letter; the relay has not counted the dead letters yet",
			Topic: *topic, Rows: problem.Rows{Count: 1},
			Steps: problem.Steps{problem.Run(problem.Find, "to list the dead letters, run", "outbox-relay dead-letter list")},
		}}
	}
	return problems
}

// roomFor returns the step that lets a dead letter's own topic take it. e may be nil.
func (b *Backlog) roomFor(e *deadletter.Entry) problem.Steps {
	const keyAndHeaders = 64 << 10
	if e == nil {
		return nil
	}
	return problem.Steps{problem.Run(problem.Fix, "raise max.message.bytes of topic "+e.Topic+" with",
		b.Commands.AllowSize(e.Topic, int(e.Size)+keyAndHeaders))}
}

func (w *waiting) problem(topic string) problem.Problem {
	p := problem.Problem{
		Code: problem.DeadLetters, Topic: topic, Since: w.oldest.UTC(), Rows: problem.Rows{Count: int64(w.count)},
	}
	var named []string
	for _, e := range w.first {
		if e.ID != "" {
			p.Rows.FirstIDs = append(p.Rows.FirstIDs, e.ID)
		}
		named = append(named, e.Row())
	}
	if w.count > len(named) {
		named = append(named, "...")
	}
	p.What = fmt.Sprintf("%s %s in topic %s: %s", quote.Count(w.count, "row"),
		quote.Plural(w.count, "is a dead letter", "are dead letters"), topic, strings.Join(named, ", "))
	if w.parks {
		p.Effects = []string{"later rows with the same keys become dead letters too, so that they stay in order"}
	}
	command := func(verb string) string { return "outbox-relay dead-letter " + verb + " --topic " + quote.Shell(topic) }
	p.Steps = problem.Steps{problem.Run(problem.Find, "to see the causes, run", command("list"))}
	if w.unpublishable == 0 { // only fix can publish the others
		p.Steps = append(p.Steps, problem.Run(problem.Publish, "resolve each cause, and then redrive the dead letters with",
			command("redrive")))
		return p
	}
	p.Steps = append(p.Steps, problem.Run(problem.GiveUp,
		fmt.Sprintf("to discard the %s without a complete record, run", quote.Count(w.unpublishable, "dead letter")),
		command("discard --unpublishable")))
	return p
}
