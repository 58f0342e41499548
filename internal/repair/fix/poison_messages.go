package fix

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/internal/permit"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/quote"
)

// One faulty deploy can write thousands of poison rows. This file builds what fix prints about them: a summary of the
// rows, the plan, and the steps that resolve many halts at once. It changes nothing in the relay, MySQL or Kafka.

// printCount summarizes the rows of a count, starting at the index first, which is that of the first row that is still
// waiting. description completes a heading such as "500 rows ...". Nothing is printed for a single row that still
// exists, because the problem already describes that row.
func (pr *problemRun) printCount(count *permit.Count, first int, description string) {
	rows := count.Rows[first:]
	if len(rows) == 1 && rows[0].State != permit.Gone {
		return
	}

	total := quote.Count(len(rows), "row")
	if count.HasMore {
		total = "More than " + total
	}
	pr.printf("%s %s:", total, description)
	pr.printRowGroups("corrected", rows.In(permit.Corrected, permit.AlreadyPublished))
	pr.printRowGroups("not corrected", rows.In(permit.StillPoison))
	pr.printRowGroups("deleted", rows.In(permit.Gone))
}

// printRowGroups prints one line for each combination of table and poison reason, with a few of the ids. state is the
// word that describes the rows, such as "corrected". After maxShownRows groups, the remaining rows share one line.
func (pr *problemRun) printRowGroups(state string, rows permit.Rows) {
	var groups []string
	ids := map[string][]string{}
	for _, r := range rows {
		group := fmt.Sprintf("in %s (%s)", r.Table, r.Reason)
		if ids[group] == nil && len(groups) >= maxShownRows {
			group = "in other tables or for other reasons"
		}
		if ids[group] == nil {
			groups = append(groups, group)
		}
		ids[group] = append(ids[group], rowLabel(&r))
	}

	for _, group := range groups {
		list, n := ids[group], len(ids[group])
		if n > maxShownRows {
			list = []string{list[0], list[1], "...", list[n-1]}
		}
		pr.printf("%d %s, %s: %s", n, state, group, strings.Join(list, ", "))
	}
}

// printPublishedAndDiscarded prints the result of a permit, or of the skip of a stalled topic.
func (pr *problemRun) printPublishedAndDiscarded(published, discarded permit.Rows) {
	switch len(published) {
	case 0:
	case 1:
		pr.printf("Published the corrected row %s of %s.", published[0].ID, published[0].Table)
	default:
		pr.printf("Published %s.", quote.Count(len(published), "corrected row"))
	}
	if len(discarded) > 0 {
		pr.printf("Discarded %s. The relay's log lists the ids.", quote.Count(len(discarded), "row"))
	}
	if len(discarded.In(permit.StillPoison)) > 0 {
		pr.printf("The discarded rows that you did not correct stay in their tables until you delete them.")
	}
}

// whyTooLarge explains why a halt at an oversized row stays open: r has been deleted, or still cannot be published.
func whyTooLarge(r *permit.Row) string {
	if r.State == permit.Gone {
		return fmt.Sprintf("row %s of %s was too large for its topic, and has since been deleted", rowLabel(r), r.Table)
	}
	return fmt.Sprintf("row %s of %s still cannot be published", rowLabel(r), r.Table)
}

// rowLabel returns the row's id, or its binlog position if it has no id.
func rowLabel(r *permit.Row) string {
	if r.ID == "" {
		return r.Position()
	}
	return r.ID
}

// describePermitPlan returns the plan for a permit that covers rows. others are the poison rows that follow and that
// the permit does not cover, so the relay will halt at the first of them.
func describePermitPlan(rows, others permit.Rows) string {
	var parts []string
	if n := len(rows.In(permit.Corrected)); n > 0 {
		parts = append(parts, "have the relay publish "+quote.Count(n, "corrected row")+" in place of the inserted values")
	}
	if n := len(rows.In(permit.AlreadyPublished)); n > 0 {
		parts = append(parts, "skip "+quote.Count(n, "corrected row")+" already in Kafka")
	}
	if n := len(rows.Lost()); n > 0 {
		parts = append(parts, "permanently discard "+quote.Count(n, "row"))
	}
	if len(others) > 0 {
		parts = append(parts, fmt.Sprintf("the relay will then halt at row %s of %s", rowLabel(&others[0]), others[0].Table))
	}
	return strings.Join(parts, "; ")
}

// haltSteps returns the steps for the current halt. The relay sees only the row at which it is halted, so its steps are
// improved with the count, if there is one:
//   - The step that raises the size limit is for the topic's largest record, and not only for the halt's row.
//   - The step that corrects the row is replaced if the row has been deleted.
//   - The relay's --give-up --all is removed, and is offered again only if the count includes the halt's row and at
//     least one other row.
func (c *poisonRun) haltSteps() problem.Steps {
	// Both describe the same halt. p is the problem, with the relay's steps, and halt has the row's position and topic.
	p, halt := c.currentHalt(), c.status.Halt
	if c.count == nil || halt == nil {
		return p.Steps
	}

	steps := withoutGiveUpAll(p.Steps)
	limit, large := c.raiseLimitStep(halt)
	// Put the step that raises the limit first, unless the relay's steps already have the same command.
	if large && !slices.ContainsFunc(steps, func(s problem.Step) bool { return s.Command == limit.Command }) {
		steps = slices.Insert(steps, 0, limit)
	}

	at := c.count.Rows.Index(halt.Position)
	i := slices.IndexFunc(steps, func(s problem.Step) bool {
		return s.Kind == problem.Fix && strings.HasPrefix(s.Command, fixCommand(p.ID))
	})
	if at >= 0 && c.count.Rows[at].State == permit.Gone && !rejectedByKafka(halt) && i >= 0 {
		steps[i] = problem.Do("the row has been deleted, so it cannot be corrected; insert the event again with a new " +
			"id, and then discard this row with --give-up")
	}
	if at >= 0 && len(c.count.Rows) > 1 {
		steps = append(steps, problem.GiveUpAllStep(p.ID, c.CompleteCommand))
	}
	return steps
}

// withoutGiveUpAll returns a copy of steps without those that run --give-up --all.
func withoutGiveUpAll(steps problem.Steps) problem.Steps {
	return slices.DeleteFunc(slices.Clone(steps), func(s problem.Step) bool {
		return s.Kind == problem.GiveUp && slices.Contains(strings.Fields(s.Command), "--all")
	})
}

// suggestBulkSteps prints faster alternatives when fix has to resolve halts one at a time. uncountedHalts is the number
// of such halts. The alternatives are printed only at the second one, which is the first sign that there may be many.
func (c *poisonRun) suggestBulkSteps(ctx context.Context, halt *status.Halt) {
	// indexOfHaltedRow counts the poison rows if necessary, and returns -1 if no permit can cover the halt's row.
	if c.indexOfHaltedRow(ctx, halt) >= 0 {
		return
	}
	c.uncountedHalts++
	if c.uncountedHalts != 2 {
		return
	}

	if c.countErr != nil {
		c.printf("Warning: the bad rows cannot be counted: %v.", c.countErr)
	}
	c.printf("Each of these rows causes a separate halt. If there are many, it is faster to interrupt fix and do this:")
	c.Operator.ShowSteps(c.bulkSteps(halt))
}

// bulkSteps returns the changes that resolve a halt and all similar halts without a permit.
func (c *poisonRun) bulkSteps(halt *status.Halt) (steps problem.Steps) {
	// A halt has no GTID if the relay has read the row from its table. A retry then sees any correction or deletion.
	if halt.GTID == "" {
		steps = append(steps, problem.Do("to resolve all of these halts at once, correct or delete the bad rows, "+
			"and then run fix"))
	} else if step, large := c.raiseLimitStep(halt); large {
		steps = append(steps, step)
	}
	return append(steps, problem.Do("to get past all of these rows at once, set poison.policy to dead_letter and "+
		"reload the configuration; you can then use fix to publish the corrected rows or discard the others; "+
		"set poison.park_keys to keep each key's rows in order"))
}

// raiseLimitStep returns the step that raises the size limit of a halt's topic enough for the largest record that the
// count has seen for that topic. large reports whether there is such a step. It is false if there is no count, or if
// the halt was not caused by the size of the inserted row.
func (c *poisonRun) raiseLimitStep(halt *status.Halt) (_ problem.Step, large bool) {
	if halt.PoisonReason != string(poison.TooLarge) || c.count == nil {
		return problem.Step{}, false
	}
	if at := c.count.Rows.Index(halt.Position); at >= 0 && c.count.Rows[at].Reason != poison.TooLarge {
		return problem.Step{}, false // the inserted row fits, and only the corrected version is too large
	}

	size := c.count.LargestRecord[halt.Topic]
	text := fmt.Sprintf("to publish all large rows as they were inserted, make room for the largest (%d bytes)", size)
	// If the record also exceeds the relay's own request size, raising the topic's limit is not enough.
	if limit := int(c.Config.Kafka.MaxRequestSize); limit > 0 && size > limit {
		text += ": raise kafka.max_request_size, restart the relay, and raise the topic's limit"
	}
	// AllowSize only returns the command that raises the topic's limit. The operator runs that command.
	return problem.Run(problem.Fix, text+" with", c.Source.AllowSize(halt.Topic, size)), true
}
