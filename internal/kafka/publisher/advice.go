package publisher

import (
	"errors"
	"fmt"
	"slices"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// This file adds the steps that an operator should take to the publisher's rejections and stalls. The commands in those
// steps name the Kafka user, which may require reading the client's certificate. So Publisher.mu must not be held here.

// poisonOf returns the Poison that reports a rejected record. A record that came through Refuse gets its original
// Poison back, unless the limit on parked keys is what stopped the record.
func (s *settings) poisonOf(e *PoisonError) *poison.Poison {
	tooManyParked := errors.Is(e, ErrParkedKeys)
	if own, ok := errors.AsType[*poison.Poison](e.Err); ok && !tooManyParked {
		return own
	}

	p := &poison.Poison{Reason: e.Reason, Table: e.Table, ID: e.ID, Position: e.Position, Topic: e.Topic, Err: e}
	if tooManyParked {
		p.Steps = problem.Steps{problem.Run(problem.Publish, "increase limits.parked_keys, or run",
			"outbox-relay dead-letter redrive"),
			problem.Restart}
	} else if tooLarge, ok := errors.AsType[admin.TopicLimitError](e); ok {
		steps := problem.Steps{problem.Run(problem.Fix, "raise max.message.bytes of topic "+e.Topic+" with",
			s.conn.Commands(s.Brokers).AllowSize(e.Topic, e.Size)), problem.Reload}
		if tooLarge.FitsWithGzip {
			steps = append(problem.Steps{admin.UseGzip}, steps.After("or ")...)
		}
		p.Steps = steps
	}
	return p
}

// stallProblem returns the problem that says since when a topic is stalled, why, and what to do. brokers is the number
// of brokers in the cluster.
func (s *settings) stallProblem(stall Stall, commands admin.Commands, brokers int) problem.Problem {
	where := stall.Topic
	if n := len(stall.Partitions); n > 0 && stall.Reason != StallNotAuthorized { // an ACL covers the whole topic
		where += fmt.Sprintf(" (%d of its partitions)", n)
	}

	p := s.stallCause(stall, commands, brokers).After("topic " + where + " ")
	if !stall.Since.IsZero() {
		p = p.After("stalled since " + quote.UTC(stall.Since) + ": ")
	}
	p.Reason, p.Topic, p.Since = stall.Reason, stall.Topic, stall.Since.UTC()
	if stall.Reason == StallPoison {
		// Once the relay has halted at the poison row, this stall is only an effect of that halt.
		return p.Following(problem.Halts, problem.Implied)
	}
	return p
}

// stallCause returns the problem for the reason of a stall. Its text completes a sentence that begins with "topic X".
func (s *settings) stallCause(stall Stall, commands admin.Commands, brokers int) problem.Problem {
	create := problem.Run(problem.Fix, "create it with",
		commands.CreateRowTopic(stall.Topic, int(s.CreateTopics.Partitions), brokers))
	stalled := func(what string, steps ...problem.Step) problem.Problem {
		return problem.New(problem.TopicStalled, what, steps...)
	}
	because := func(what string, steps ...problem.Step) problem.Problem {
		if stall.Err == nil {
			return stalled(what, steps...)
		}
		p := problem.From(problem.TopicStalled, stall.Err).After(what + ": ")
		p.Steps = slices.Concat(p.Steps, steps)
		return p
	}

	switch stall.Reason {
	case StallMissing:
		create.Text = "if the topic's name is correct, create it with" // nobody would read a misspelled topic
		if s.CreateTopics.ByBroker && !s.CreateTopics.Enabled {
			return stalled("does not exist and the broker has not created it (auto.create.topics.enable)", create)
		}
		return stalled("does not exist", create)
	case StallCreation:
		if kafkaread.InvalidName(stall.Err) { // nobody could create it
			return because("cannot be created", problem.Do("give these rows another topic in their rule, for example "+
				"with the filter |replace, and reload; Kafka treats . and _ in a name as the same character").Restarting())
		}
		create.Text = "or " + create.Text
		if kafkaread.Denied(stall.Err) {
			return because("cannot be created", append(commands.AllowSteps(stall.Topic, admin.Create), create)...)
		}
		return because("cannot be created",
			problem.Do("correct kafka.create_topics (-1 uses the broker's default) and restart").Restarting(), create)
	case StallNotAuthorized:
		return stalled("is not writable by this user", commands.AllowSteps(stall.Topic, admin.Write)...)
	case StallNoLeader:
		return stalled("has no leader", problem.Do("start the brokers that hold its replicas"))
	case StallReplicas:
		return stalled("cannot be replicated, because a replica is slow or too few replicas are in sync",
			problem.Do("start any missing brokers, and check those that are slow or frozen"))
	case StallProducerID:
		return because("is waiting for a producer id")
	case StallPoison:
		return stalled("is blocked by a poison record, at which the relay halts",
			problem.Do("wait for the halt, and then look at the status again, which will show the row and the steps for it"))
	case StallFailing:
		return because("cannot be written", problem.Do("see the log of the broker that is its leader"))
	case StallUnreachable:
		p := because("cannot be written, because a leader is unreachable")
		p.Effects = append(p.Effects, "if that broker has failed, Kafka usually elects new leaders within 20 seconds")
		return p
	}
	return because("is rejecting records")
}
