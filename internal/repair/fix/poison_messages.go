package fix

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/internal/poisonrows"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay"
)

// This file has what fix says about many bad rows.

// printCount describes the counted rows from the first on, unless the problem says it all.
func (pr *problemRun) printCount(count *poisonrows.Count, first int, description string) {
	rows := count.Rows[first:]
	if len(rows) == 1 && rows[0].State != poisonrows.Gone {
		return
	}

	total := quote.Count(len(rows), "row")
	if count.HasMore {
		total = "More than " + total
	}
	pr.printf("%s %s:", total, description)
	pr.printRowGroups("corrected", rows.In(poisonrows.Corrected, poisonrows.AlreadyPublished))
	pr.printRowGroups("not corrected", rows.In(poisonrows.StillPoison))
	pr.printRowGroups("deleted", rows.In(poisonrows.Gone))
}

// printRowGroups prints a line for each table and reason, with the first ids.
func (pr *problemRun) printRowGroups(state string, rows poisonrows.Rows) {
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

func (pr *problemRun) printPublishedAndDiscarded(published, discarded poisonrows.Rows) {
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
	if len(discarded.In(poisonrows.StillPoison)) > 0 {
		pr.printf("The discarded rows that you did not correct stay in their tables until you delete them.")
	}
}

func whyTooLarge(r *poisonrows.Row) string {
	if r.State == poisonrows.Gone {
		return fmt.Sprintf("row %s of %s was too large for its topic, and has since been deleted", rowLabel(r), r.Table)
	}
	return fmt.Sprintf("row %s of %s still cannot be published", rowLabel(r), r.Table)
}

func rowLabel(r *poisonrows.Row) string {
	if r.ID == "" {
		return r.Position()
	}
	return r.ID
}

// describePermitPlan describes a permit for some rows, which the others follow.
func describePermitPlan(rows, others poisonrows.Rows) string {
	var parts []string
	if n := len(rows.In(poisonrows.Corrected)); n > 0 {
		parts = append(parts, "have the relay publish "+quote.Count(n, "corrected row")+" in place of the inserted values")
	}
	if n := len(rows.In(poisonrows.AlreadyPublished)); n > 0 {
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

// haltSteps returns the steps of the present halt, as far as a count knows them better than the relay.
func (c *poisonRun) haltSteps() problem.Steps {
	p, halt := c.currentHalt(), c.status.Halt
	if c.count == nil || halt == nil {
		return p.Steps
	}

	steps := withoutGiveUpAll(p.Steps)
	limit, large := c.raiseLimitStep(halt)
	if large && !slices.ContainsFunc(steps, func(s problem.Step) bool { return s.Command == limit.Command }) {
		steps = slices.Insert(steps, 0, limit)
	}
	if c.count.Rows.Index(halt.Position) >= 0 && len(c.count.Rows) > 1 {
		steps = append(steps, problem.GiveUpAllStep(p.ID, c.CompleteCommand))
	}
	return steps
}

func withoutGiveUpAll(steps problem.Steps) problem.Steps {
	return slices.DeleteFunc(slices.Clone(steps), func(s problem.Step) bool {
		return s.Kind == problem.GiveUp && slices.Contains(strings.Fields(s.Command), "--all")
	})
}

// suggestBulkSteps shows the quicker ways, at the second halt of a run that no permit can end.
func (c *poisonRun) suggestBulkSteps(ctx context.Context, halt *relay.HaltStatus) {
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

// bulkSteps returns the changes that end a halt and all like it, where no permit can.
func (c *poisonRun) bulkSteps(halt *relay.HaltStatus) (steps problem.Steps) {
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

// raiseLimitStep returns the step with which the topic of a halt takes its largest waiting row, if size is the cause.
func (c *poisonRun) raiseLimitStep(halt *relay.HaltStatus) (_ problem.Step, large bool) {
	if halt.PoisonReason != string(poisonrows.TooLarge) || c.count == nil {
		return problem.Step{}, false
	}
	if at := c.count.Rows.Index(halt.Position); at >= 0 && c.count.Rows[at].Reason != poisonrows.TooLarge {
		return problem.Step{}, false // only its correction is too large
	}

	size := c.count.LargestRecord[halt.Topic]
	text := fmt.Sprintf("to publish all large rows as they were inserted, make room for the largest (%d bytes)", size)
	if limit := int(c.Config.Kafka.MaxRequestSize); limit > 0 && size > limit {
		text += ": raise kafka.max_request_size, restart the relay, and raise the topic's limit"
	}
	return problem.Run(problem.Fix, text+" with", c.Source.AllowSize(halt.Topic, size)), true
}
