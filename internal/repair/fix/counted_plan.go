package fix

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/internal/badrows"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay"
)

// This file has what fix says about many bad rows.

// sayCount describes the counted rows from the halt on, unless the halt says it all.
func (c *corrections) sayCount(at int) {
	rows := c.count.Rows[at:]
	if len(rows) == 1 && rows[0].State != badrows.Gone {
		return
	}

	total := quote.Count(len(rows), "row")
	if c.count.More {
		total = "Over " + total
	}
	c.say("%s cannot be published as inserted:", total)
	c.sayRows("corrected", rows.In(badrows.Corrected, badrows.Sent))
	c.sayRows("still bad", rows.In(badrows.StillBad))
	c.sayRows("deleted", rows.In(badrows.Gone))
}

// sayRows prints a line for each table and reason, with the first ids.
func (c *corrections) sayRows(state string, rows badrows.Rows) {
	var groups []string
	ids := map[string][]string{}
	for _, r := range rows {
		group := fmt.Sprintf("in %s (%s)", r.Table, r.Reason)
		if ids[group] == nil && len(groups) >= shownRows {
			group = "in other tables or for other reasons"
		}
		if ids[group] == nil {
			groups = append(groups, group)
		}
		ids[group] = append(ids[group], labelOf(&r))
	}

	for _, group := range groups {
		list, n := ids[group], len(ids[group])
		if n > shownRows {
			list = []string{list[0], list[1], "...", list[n-1]}
		}
		c.say("%d %s, %s: %s", n, state, group, strings.Join(list, ", "))
	}
}

func labelOf(r *badrows.Row) string {
	if r.ID == "" {
		return r.Position()
	}
	return r.ID
}

// planOf describes a permit for some rows, which the others follow.
func planOf(rows, others badrows.Rows) string {
	var parts []string
	if n := len(rows.In(badrows.Corrected)); n > 0 {
		parts = append(parts, "have the relay publish "+quote.Count(n, "corrected row")+" in place of the inserted values")
	}
	if n := len(rows.In(badrows.Sent)); n > 0 {
		parts = append(parts, "continue after "+quote.Count(n, "corrected row")+" that Kafka has")
	}
	if n := len(rows.In(badrows.StillBad, badrows.Gone)); n > 0 {
		parts = append(parts, "drop "+quote.Count(n, "row")+" for good")
	}
	if len(others) > 0 {
		parts = append(parts, fmt.Sprintf("the relay then halts at row %s of %s", labelOf(&others[0]), others[0].Table))
	}
	return strings.Join(parts, "; ")
}

// stepsOfHalt returns the steps of the present halt, and the one for all counted rows if that is another.
func (c *corrections) stepsOfHalt() problem.Steps {
	p, halt := c.halt(), c.status.Halt
	if c.count == nil || halt == nil {
		return p.Steps
	}

	if step, large := c.limitForAll(halt); large {
		if !slices.ContainsFunc(p.Steps, func(s problem.Step) bool { return s.Command == step.Command }) {
			return slices.Concat(problem.Steps{step}, p.Steps)
		}
	} else if at := c.count.Rows.Index(halt.Position); at >= 0 && at < len(c.count.Rows)-1 {
		return c.withGiveUpAll(p).Steps
	}
	return p.Steps
}

// withGiveUpAll adds the step to a halt that ends it together with the following ones.
func (in *incident) withGiveUpAll(p problem.Problem) problem.Problem {
	step := problem.Run(problem.GiveUp, "to drop all bad rows that are not corrected, and publish the others, run",
		in.Complete(fixCommand(p.ID)+" --give-up --all"))
	p.Steps = append(slices.Clip(p.Steps), step.Restarting())
	return p
}

// adviseOnMany shows the quicker ways, at the second halt of a run that no permit can end.
func (c *corrections) adviseOnMany(ctx context.Context, halt *relay.HaltStatus) {
	if c.countedAt(ctx, halt) >= 0 {
		return
	}
	c.uncounted++
	if c.uncounted != 2 {
		return
	}

	if c.countErr != nil {
		c.say("Warning: the bad rows cannot be counted: %v.", c.countErr)
	}
	c.say("Each of these rows halts the relay by itself. If there are many, interrupt fix:")
	c.Operator.ShowSteps(c.stepsForAll(halt))
}

// stepsForAll returns the changes that end a halt and all like it, where no permit can.
func (c *corrections) stepsForAll(halt *relay.HaltStatus) (steps problem.Steps) {
	if halt.GTID == "" {
		steps = append(steps, problem.Do("to end all such halts at once, correct or delete their rows, and run fix"))
	} else if step, large := c.limitForAll(halt); large {
		steps = append(steps, step)
	}
	return append(steps, problem.Do("to pass all such rows at once, set poison.policy to dead_letter and reload; "+
		"fix then publishes the corrected ones or gives up the others, and poison.park_keys keeps their order"))
}

// limitForAll returns the step with which the topic of a halt takes its largest waiting row, if size is the cause.
// A counted row is too large only as it was corrected.
func (c *corrections) limitForAll(halt *relay.HaltStatus) (_ problem.Step, large bool) {
	if halt.PoisonReason != "too_large" || c.count == nil || c.count.Rows.Index(halt.Position) >= 0 {
		return problem.Step{}, false
	}

	size := c.count.Largest[halt.Topic]
	text := fmt.Sprintf("to publish all large rows as they were inserted, allow the largest (%d bytes)", size)
	if limit := int(c.Config.Kafka.MaxRequestSize); limit > 0 && size > limit {
		text += " in kafka.max_request_size, restart, and allow it"
	}
	return problem.Run(problem.Fix, text+" with", c.Source.AllowSize(halt.Topic, size)), true
}
