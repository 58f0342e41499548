package problem

import (
	"slices"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/support/quote"
)

// Restart is the step after a change that the relay does not notice.
var Restart = Do("then restart").Restarting()

// Reload is the step after a change for which a halted row only has to be tried again.
var Reload = Do("then reload").Restarting()

// TopicCanHelp reports whether a change of its topic can make a row with that poison reason publishable.
func TopicCanHelp(reason string) bool {
	return slices.Contains([]string{"too_large", "invalid_timestamp", "invalid_partition", "refused"}, reason)
}

// WithFix returns p, which must have its id, with the fix command among its steps if that can end it. complete adds
// the flags of the run.
func (p Problem) WithFix(complete func(command string) string) Problem {
	command := "outbox-relay fix " + quote.Shell(p.ID)
	traits := TraitsOf(p.Code)
	hasOwnSteps := len(p.Steps) > 0 && p.Steps[0] != traits.DefaultStep

	switch canDiscard := p.Steps.Has(GiveUp); {
	case p.Code == PoisonRow && canDiscard:
		p.Steps = append(p.Steps.withByHand(GiveUp), GiveUpRowStep(p.ID, complete))
		if p.Countable {
			p.Steps = append(p.Steps, GiveUpAllStep(p.ID, complete))
		}
		if TopicCanHelp(p.Reason) {
			p.Steps = slices.DeleteFunc(p.Steps, func(s Step) bool { return s == Reload })
		} else if i := slices.IndexFunc(p.Steps, isPublishStep); i >= 0 && p.fixCanPublishRow() {
			p.Steps[i].ByHand = true // fix takes its place
		}
		if step, ok := p.FixRow(complete); ok && p.hasWrongValue() {
			step.Text = "correct the row in its table, and run"
			p.Steps = slices.Concat(Steps{step}, p.Steps.After("or, if your application writes such rows on purpose, "))
		} else if ok {
			p.Steps = p.Steps.insertBeforeGiveUp(step)
		}
	case p.Code == TopicStalled && canDiscard && p.Countable:
		if !p.Steps.Has(Publish) { // a polling relay has its own way
			const correct = "if the rows name a wrong topic, correct them in their table, and run"
			p.Steps = p.Steps.insertBeforeGiveUp(Run(Publish, correct, complete(command)).Restarting())
		}
		discard := "to permanently discard the rows that wait for topic " + p.Topic + " and are not corrected, run"
		p.Steps = append(p.Steps.withByHand(GiveUp), Run(GiveUp, discard, complete(command+" --give-up")).Restarting())
	case p.Code == ServerCopied && canDiscard:
		p.Steps = p.Steps.insertBeforeGiveUp(Run(Publish,
			"if this server replaces the original, continue and publish the rows from their tables with",
			complete(command)).Restarting())
	case p.Restored && canDiscard: // the other steps are for a relay that has exited
		p.Steps = Steps{p.Steps[0], Run(Publish, "otherwise continue on this server, publish the missing rows "+
			"and print the next safe id with", complete(command)).Restarting(), p.Steps[len(p.Steps)-1]}
	case p.Code == DeadLetters && hasOwnSteps && p.Steps[0].Kind == Fix: // that removes a cause
		step := Run(Fix, "remove any other causes, and then run", complete(command))
		p.Steps = slices.Insert(p.Steps.withByHand(traits.kindsDoneByFix...), 1, step)
	case p.Code == RowsPending && canDiscard:
		p.Steps = p.Steps.withByHand(traits.kindsDoneByFix...).insertBeforeGiveUp(Run(Fix, traits.fixText, complete(command)))
		if last := &p.Steps[len(p.Steps)-1]; last.Kind == GiveUp && last.Command == "" {
			last.Command = complete(command + " --give-up")
		}
	case traits.fixText == "", p.Code == BinlogPurged && !canDiscard, p.Code == AuditUnknown && p.Reason != "":
	case !hasOwnSteps:
		p.Steps = Steps{Run(Fix, traits.fixText, complete(command))}
	default:
		step := Run(Fix, traits.fixText, complete(command))
		step.Restarts = p.Code == BinlogPurged
		p.Steps = slices.Concat(Steps{step}, p.Steps.withByHand(traits.kindsDoneByFix...))
	}

	if p.Code == DeadLetters && hasOwnSteps { // a discard would leave the refused and the parked ones
		step := Run(GiveUp, "to discard the dead letters that cannot be published, run", complete(command+" --give-up"))
		p.Steps = append(p.Steps.withByHand(GiveUp), step)
	}
	return p
}

func isPublishStep(s Step) bool { return s.Kind == Publish }

// hasWrongValue reports whether a poison row has a value that the application has most likely written by mistake.
// Correcting such a row is a better first step than changing the rules so that they accept it.
func (p Problem) hasWrongValue() bool {
	reasons := []string{"null_key", "null_value", "null_topic", "null_in_template", "invalid_topic", "invalid_headers"}
	return slices.Contains(reasons, p.Reason) && p.Steps[0].Kind == Fix && !p.Steps.Has(Publish)
}

// fixCanPublishRow reports whether fix can resolve a halt by publishing the row from its table. fix needs the row's id
// to find the row. If the relay has halted because too many keys are parked, the row is valid and fix cannot help.
func (p Problem) fixCanPublishRow() bool { return len(p.Rows.FirstIDs) > 0 && p.Reason != "parked" }

// FixRow returns the step that ends a halt by publishing its poison row, if fix can do that. p must have its id.
func (p Problem) FixRow(complete func(command string) string) (_ Step, ok bool) {
	var text string
	switch {
	case TopicCanHelp(p.Reason):
		text = "after you have changed the topic or corrected the row, try again with"
	case !p.fixCanPublishRow():
		return Step{}, false
	case p.Steps.Has(Publish): // only the binlog's copy is bad, so there is nothing to correct
		text = "to publish such rows from their table, run"
	default:
		text = "or correct the row in its table, and run"
	}
	return Run(Fix, text, complete("outbox-relay fix "+quote.Shell(p.ID))).Restarting(), true
}

// GiveUpRowStep returns the step that ends the halt with that id without its poison row, and leaves no other problem.
func GiveUpRowStep(id string, complete func(command string) string) Step {
	command := complete("outbox-relay fix " + quote.Shell(id) + " --give-up")
	return Run(GiveUp, "to permanently discard only this row, run", command).Restarting()
}

// GiveUpAllStep returns the step that ends the halt with that id together with the following ones.
func GiveUpAllStep(id string, complete func(command string) string) Step {
	command := complete("outbox-relay fix " + quote.Shell(id) + " --give-up --all")
	const text = "to permanently discard all bad rows that are not corrected, and publish the others, run"
	return Run(GiveUp, text, command).Restarting()
}

// unreadReasons are those of the possible losses whose rows the relay could not read.
var unreadReasons = []loss.Reason{loss.Purged, loss.BinlogReset, loss.OtherServer, loss.Unlogged}

// WithAnswer returns the result of WithFix with the step that answers the question of fix, if fix may have to ask
// whether unpublished rows are deleted.
func (p Problem) WithAnswer(complete func(command string) string) Problem {
	halted := p.Code == BinlogPurged && p.Steps.Has(GiveUp)
	lostUnreadRows := p.Code == PossibleLoss && slices.Contains(unreadReasons, loss.Reason(p.Reason))
	if !halted && !lostUnreadRows {
		return p
	}
	step := Run(Fix, "if you are sure that nothing deletes rows before they are published, "+
		"then gaps in the ids come from rollbacks, and you can run this instead",
		complete("outbox-relay fix "+quote.Shell(p.ID)+" --nothing-deleted"))
	step.Restarts = halted
	p.Steps = slices.Insert(slices.Clone(p.Steps), 1, step)
	return p
}

// withByHand returns the steps with ByHand set for some kinds.
func (s Steps) withByHand(kinds ...Kind) Steps {
	s = slices.Clone(s)
	for i := range s {
		fixCan := !s[i].Restarts || s[i].Kind == GiveUp // it can skip, but restarts no relay
		if slices.Contains(kinds, s[i].Kind) && fixCan {
			s[i].ByHand = true
		}
	}
	return s
}

// insertBeforeGiveUp returns the steps with one more. They must have one that gives up.
func (s Steps) insertBeforeGiveUp(step Step) Steps {
	return slices.Insert(slices.Clone(s), slices.IndexFunc(s, func(s Step) bool { return s.Kind == GiveUp }), step)
}
