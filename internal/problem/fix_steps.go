package problem

import (
	"slices"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/support/quote"
)

// The package that reports a problem gives it manual steps, such as running `verify` and then `dismiss`. For many
// problems, the single command "outbox-relay fix ID" does all of that. The id is known only after [List] has run, so
// the relay adds the `fix` steps afterwards. For its status, the relay calls WithFix and then WithAnswer on each
// problem. For the error of a halt, the relay calls FixRow and GiveUpRowStep directly. In each of these functions, the
// parameter complete adds the running relay's flags, such as --config, to a command.
//
// A manual step that `fix` replaces is usually hidden (ByHand) instead of being removed, so it stays in the JSON.

// Restart is the step that follows a change which the running relay does not detect.
var Restart = Do("then restart").Restarting()

// Reload is the step that follows a change after which the relay only has to retry the row at which it has halted.
var Reload = Do("then reload").Restarting()

// TopicCanHelp reports whether a poison row with the given reason may become publishable through a change to its topic,
// such as a higher size limit.
func TopicCanHelp(reason string) bool {
	return slices.Contains([]string{"too_large", "invalid_timestamp", "invalid_partition", "refused"}, reason)
}

// WithFix returns p with the `fix` commands that can resolve it among its steps. If `fix` cannot help, the steps are
// unchanged. p must already have its id.
//
// The traits of p's code (table.go) supply fixText, the general text of a `fix` step, and kindsDoneByFix, the kinds of
// manual steps whose work `fix` does. The first case that applies decides. Cases 1 to 3 and 5 also require that p
// already has a step that discards rows (canDiscard).
//  1. A halt at a poison row: `fix` publishes the row if it can, and "fix --give-up" discards the row.
//  2. A stalled topic: the same for all waiting rows, but only if `fix` can count them in advance (Countable).
//  3. A halt at a copied server, or at a restored server: `fix` continues there and publishes the missing rows.
//  4. Dead letters whose first step removes a cause: `fix` becomes the second step.
//  5. Leftover rows (RowsPending): `fix` goes before the step that discards them.
//  6. A problem that `fix` cannot resolve: nothing changes. This case must follow the halts and the stall, which have
//     their own texts and so need no fixText.
//  7. Any other problem: `fix` becomes the first step. It replaces the code's default step, or hides the manual steps
//     of the kindsDoneByFix.
//
// For example, a halt at a row that is too large has the steps "change the topic", "reload" and "skip the row". Case 1
// turns them into "change the topic", "fix ID" and "fix ID --give-up", and hides the skip.
func (p Problem) WithFix(complete func(command string) string) Problem {
	command := "outbox-relay fix " + quote.Shell(p.ID)
	traits := TraitsOf(p.Code)
	// List gives the code's default step to a problem that was reported without steps. Any other steps are its own.
	hasOwnSteps := len(p.Steps) > 0 && p.Steps[0] != traits.DefaultStep

	// A skip is an example of a step that discards rows. canDiscard also ensures that p.Steps is not empty, and that
	// insertBeforeGiveUp does not panic. withByHand only hides steps, so the GiveUp step is still there afterwards.
	switch canDiscard := p.Steps.Has(GiveUp); {
	case p.Code == PoisonRow && canDiscard:
		// "fix --give-up" replaces the manual steps that discard the row.
		p.Steps = append(p.Steps.withByHand(GiveUp), GiveUpRowStep(p.ID, complete))
		if p.Countable {
			p.Steps = append(p.Steps, GiveUpAllStep(p.ID, complete))
		}

		if TopicCanHelp(p.Reason) {
			// `fix` retries the row itself, and would find no problem after a reload.
			p.Steps = slices.DeleteFunc(p.Steps, func(s Step) bool { return s == Reload })
		} else if i := slices.IndexFunc(p.Steps, isPublishStep); i >= 0 && p.fixCanPublishRow() {
			p.Steps[i].ByHand = true // the step from FixRow replaces this step
		}

		// Correcting the row comes first if the row is probably wrong. After then prefixes the text of the former first step,
		// to make that step an alternative. Otherwise correcting the row is the last step that loses nothing.
		if step, ok := p.FixRow(complete); ok && p.hasWrongValue() {
			step.Text = "correct the row in its table unless it was deleted, and run"
			p.Steps = slices.Concat(Steps{step}, p.Steps.After("or, if your application writes such rows on purpose, "))
		} else if ok {
			p.Steps = p.Steps.insertBeforeGiveUp(step)
		}
	case p.Code == TopicStalled && canDiscard && p.Countable:
		if !p.Steps.Has(Publish) { // in poll mode, the problem already has a step that publishes the rows
			correct := "if the rows name a wrong topic, correct them in their table unless they were deleted, and run"
			if slices.Contains(p.Includes, TopicStalled) {
				correct = "for topic " + p.Topic + " alone: " + correct
			}
			p.Steps = p.Steps.insertBeforeGiveUp(Run(Publish, correct, complete(command)).Restarting())
		}
		discard := "to permanently discard the rows that wait for topic " + p.Topic + " and are not corrected, run"
		p.Steps = append(p.Steps.withByHand(GiveUp), Run(GiveUp, discard, complete(command+" --give-up")).Restarting())
	case p.Code == ServerCopied && canDiscard:
		p.Steps = p.Steps.insertBeforeGiveUp(Run(Publish,
			"if this server replaces the original, continue and publish the rows from their tables with",
			complete(command)).Restarting())
	case p.Restored && canDiscard:
		// The relay has halted because the server was restored or its binlog was reset. Keep only the first and the last
		// step. The steps between them are for a relay that has exited.
		p.Steps = Steps{p.Steps[0], Run(Publish, "otherwise continue on this server, publish the missing rows "+
			"and print the next safe id with", complete(command)).Restarting(), p.Steps[len(p.Steps)-1]}
	case p.Code == DeadLetters && hasOwnSteps && p.Steps[0].Kind == Fix:
		// The first step removes one cause of the dead letters, such as a topic's size limit, so it must stay before `fix`.
		step := Run(Fix, "remove any other causes, and then run", complete(command))
		p.Steps = slices.Insert(p.Steps.withByHand(traits.kindsDoneByFix...), 1, step)
	case (p.Code == RowsPending || p.Code == PossibleLoss) && canDiscard:
		// The steps that `fix` depends on, such as restoring a topic or a rule, must stay before `fix`.
		p.Steps = p.Steps.withByHand(traits.kindsDoneByFix...).insertBeforeGiveUp(Run(Fix, traits.fixText, complete(command)))
		// The step that discards the rows has no command if they are too many to list in a DELETE statement.
		if last := &p.Steps[len(p.Steps)-1]; last.Kind == GiveUp && last.Command == "" {
			last.Command = complete(command + " --give-up")
		}
	case traits.fixText == "", p.Code == BinlogPurged && !canDiscard, p.Code == AuditUnknown && p.Reason != "":
		// `fix` cannot resolve these problems, so their steps stay as they are. A code without a fixText has no general `fix`
		// step. `fix` gets past purged binlogs by skipping them, so it is not offered unless a skip is. An AuditUnknown
		// problem with a reason is about a table that the audit does not cover.
	case !hasOwnSteps:
		// `fix` replaces the code's default step.
		p.Steps = Steps{Run(Fix, traits.fixText, complete(command))}
	default:
		step := Run(Fix, traits.fixText, complete(command))
		// For purged binlogs, `fix` sends a skip, which ends the session.
		step.Restarts = p.Code == BinlogPurged
		p.Steps = slices.Concat(Steps{step}, p.Steps.withByHand(traits.kindsDoneByFix...))
	}

	// "fix --give-up" replaces "dead-letter discard", which would leave the dead letters that Kafka has refused and the
	// dead letters of parked keys.
	if p.Code == DeadLetters && hasOwnSteps {
		step := Run(GiveUp, "to discard the dead letters that cannot be published, run", complete(command+" --give-up"))
		p.Steps = append(p.Steps.withByHand(GiveUp), step)
	}
	return p
}

func isPublishStep(s Step) bool { return s.Kind == Publish }

// hasWrongValue reports whether a poison row has a value that the application has most likely written by mistake.
// Correcting such a row is a better first step than changing the rules so that they accept it. The result is true only
// if the first step of p is such a change, which has the kind Fix. It is false if p has a step of the kind Publish,
// which means that only the row's copy in the binlog is unusable, so there is nothing to correct. p must have a step.
func (p Problem) hasWrongValue() bool {
	reasons := []string{"null_key", "null_value", "null_topic", "null_in_template", "invalid_topic", "invalid_headers"}
	return slices.Contains(reasons, p.Reason) && p.Steps[0].Kind == Fix && !p.Steps.Has(Publish)
}

// fixCanPublishRow reports whether `fix` can resolve a halt by publishing the row from its table. `fix` needs the row's
// id (Rows.FirstIDs) to find the row. If the relay has halted because too many keys are parked, the row is valid and
// `fix` cannot help.
func (p Problem) fixCanPublishRow() bool { return len(p.Rows.FirstIDs) > 0 && p.Reason != "parked" }

// FixRow returns the step that resolves a halt by letting `fix` publish the poison row. If a change to the topic can
// help, there is always a step, because `fix` retries the row itself. Otherwise `fix` must take the row from its table,
// and ok is false if it cannot (fixCanPublishRow). p must already have its id.
func (p Problem) FixRow(complete func(command string) string) (_ Step, ok bool) {
	var text string
	switch {
	case TopicCanHelp(p.Reason):
		text = "after you have changed the topic or corrected the row, try again with"
	case !p.fixCanPublishRow():
		return Step{}, false
	case p.Steps.Has(Publish): // only the row's copy in the binlog is unusable, so there is nothing to correct
		text = "to publish such rows from their table, run"
	default:
		text = "or correct the row in its table unless it was deleted, and run"
	}

	return Run(Fix, text, complete("outbox-relay fix "+quote.Shell(p.ID))).Restarting(), true
}

// GiveUpRowStep returns the step that resolves the halt with the given id by discarding its poison row. Unlike a skip,
// the step leaves no problem about the skipped row behind.
func GiveUpRowStep(id string, complete func(command string) string) Step {
	command := complete("outbox-relay fix " + quote.Shell(id) + " --give-up")
	return Run(GiveUp, "to permanently discard only this row, run", command).Restarting()
}

// GiveUpAllStep returns the step that resolves the halt with the given id, and also the halts that later poison rows
// would cause. The step discards every poison row that has not been corrected.
func GiveUpAllStep(id string, complete func(command string) string) Step {
	command := complete("outbox-relay fix " + quote.Shell(id) + " --give-up --all")
	const text = "to permanently discard all bad rows that are not corrected, and publish the others, run"
	return Run(GiveUp, text, command).Restarting()
}

// unreadReasons are the reasons for a possible loss in which the relay could not read the rows from the binlog.
var unreadReasons = []loss.Reason{loss.Purged, loss.BinlogReset, loss.OtherServer, loss.Unlogged}

// WithAnswer adds the step "fix --nothing-deleted" after the first step of p. p must be a result of WithFix, so that
// its first step is the plain `fix`. The caller must not use WithAnswer if rows are known to have been deleted.
//
// If the relay could not read some binlogs, `fix` recovers the rows from their tables. A missing id may then be a
// rolled-back INSERT or a deleted row, so `fix` may ask whether anything deletes rows before they are published. The
// flag answers that question in advance. For all other problems, WithAnswer returns p unchanged.
func (p Problem) WithAnswer(complete func(command string) string) Problem {
	// The relay has either halted at purged binlogs and offers to skip them, or has already moved past unread binlogs.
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

// withByHand returns the steps with ByHand set on the steps of the given kinds, because `fix` does their work. A step
// that restarts the relay stays visible, because `fix` cannot restart a relay. The exception is a step that discards
// rows: it restarts the session through a skip, and `fix` can send a skip.
func (s Steps) withByHand(kinds ...Kind) Steps {
	s = slices.Clone(s)
	for i := range s {
		fixCan := !s[i].Restarts || s[i].Kind == GiveUp
		if slices.Contains(kinds, s[i].Kind) && fixCan {
			s[i].ByHand = true
		}
	}
	return s
}

// insertBeforeGiveUp returns the steps with step inserted before the first step of the kind GiveUp. It panics if there
// is no step of that kind.
func (s Steps) insertBeforeGiveUp(step Step) Steps {
	return slices.Insert(slices.Clone(s), slices.IndexFunc(s, func(s Step) bool { return s.Kind == GiveUp }), step)
}
