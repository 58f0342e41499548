package stored

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rulehistory"
)

// Commands are those of a problem that /status also has as single fields. One that does not apply is empty.
type Commands struct{ Rewind, Find, Publish, Dismiss string }

// Completed returns the commands with the flags that complete adds.
func (c Commands) Completed(complete func(command string) string) Commands {
	for _, command := range []*string{&c.Rewind, &c.Find, &c.Publish, &c.Dismiss} {
		if *command != "" {
			*command = complete(*command)
		}
	}
	return c
}

func dismissCommand(id string) string { return "outbox-relay dismiss " + quote.Shell(id) }

// LossCommands returns the commands of a possible loss. Publish is set only if the audit has found its rows missing.
func LossCommands(l loss.Loss) Commands {
	c := Commands{Rewind: l.RewindCommand(), Find: l.VerifyCommand(), Dismiss: dismissCommand(l.ID)}
	if l.Reason == loss.Audit {
		c.Publish = c.Find + " --repair"
	}
	return c
}

// LossSteps returns the steps of a possible loss. The repair that follows a search is left out unless all is set.
func (c Commands) LossSteps(includeRepair bool) (steps problem.Steps) {
	if c.Rewind != "" {
		steps = append(steps, problem.Run(problem.Publish,
			"if this is a mirror that lags by less than an hour, stop the relay and publish the rows again in order with",
			c.Rewind).Restarting())
	}
	if c.Publish != "" {
		steps = append(steps, problem.Run(problem.Publish, "to publish the missing rows, run", c.Publish))
	} else {
		steps = append(steps, problem.Run(problem.Find, "to find the missing rows, run", c.Find))
	}
	if c.Publish == "" && includeRepair {
		steps = append(steps, problem.Run(problem.Publish, "to publish them, out of order, run", c.Find+" --repair"))
	}
	return append(steps, problem.Run(problem.Finish, "when you are done, clear this problem with", c.Dismiss))
}

// OfLoss returns a possible loss as a problem.
func OfLoss(l loss.Loss, c Commands) problem.Problem {
	p := problem.Problem{
		ID: l.ID, Code: problem.PossibleLoss, Reason: string(l.Reason), What: quote.Terminal(l.String()),
		Rows: problem.Rows{From: l.From, To: l.To}, Steps: c.LossSteps(true),
	}
	for _, rows := range l.Rows {
		if l.Reason == loss.Audit && !rows.Wide { // the audit has looked for these
			p.Rows.Count += rows.IDs.Count()
		}
	}
	if len(l.Tables) == 1 {
		p.Rows.Table = l.Tables[0]
	}
	if l.Open {
		p.Rows.To = time.Time{}
	}
	return p
}

// UpdatedCommands returns the commands of an entry of Checkpoint.Updated.
func UpdatedCommands(n *rowlist.TableRows) Commands {
	c := Commands{Find: n.VerifyCommand(), Dismiss: dismissCommand(n.ID())}
	if len(n.IDs) > 0 {
		c.Publish = rowlist.PublishCommand(n.Table)
	}
	return c
}

// UpdatedSteps returns the steps for updated rows.
func (c Commands) UpdatedSteps() (steps problem.Steps) {
	if c.Publish != "" {
		steps = append(steps, problem.Run(problem.Publish, "to publish the current values, run", c.Publish))
	}
	if c.Find != "" {
		steps = append(steps, problem.Run(problem.Find, "to find the rows whose ids are not stored, run", c.Find))
	}
	return append(steps, problem.Run(problem.GiveUp,
		"to leave the updates unpublished, set the rule's on_update to ignore, or run", c.Dismiss))
}

func ofTableRows(n *rowlist.TableRows, code problem.Code, what string, steps problem.Steps) problem.Problem {
	return problem.Problem{
		ID: n.ID(), Code: code, Since: n.Since, What: what, Steps: steps,
		Rows: problem.Rows{Count: n.Count(), Table: n.Table, FirstIDs: n.FirstIDs()},
	}
}

func ofUpdated(n *rowlist.TableRows) problem.Problem {
	return ofTableRows(n, problem.RowsUpdated, n.Message(), UpdatedCommands(n).UpdatedSteps())
}

// OfSkipped returns an entry of Checkpoint.Skipped as a problem.
func OfSkipped(n *rowlist.TableRows) problem.Problem {
	reasons := make([]string, len(n.Reasons))
	for i, reason := range n.Reasons {
		reasons[i] = string(reason)
	}
	what := fmt.Sprintf("%s %s skipped (%s)",
		n.Named(), quote.Plural(n.Count(), "was", "were"), strings.Join(reasons, ", "))
	var steps problem.Steps
	if len(n.IDs) > 0 {
		steps = append(steps, problem.Run(problem.Publish,
			"correct the row, its rule or its topic, and publish it from its table with", n.Rows().RepairCommand()))
	}
	if n.Unlisted > 0 {
		steps = append(steps, problem.Run(problem.Find, "to find the rows whose ids are not stored, run",
			"outbox-relay verify --all --table "+quote.Shell(cmp.Or(n.Table, "%.%"))))
	}
	steps = append(steps,
		problem.Run(problem.GiveUp, "to clear this problem without publishing the rows, run", dismissCommand(n.ID())))
	return ofTableRows(n, problem.RowsSkipped, what, steps)
}

func ofFilled(n *rowlist.TableRows) problem.Problem {
	what := quote.Terminal(fmt.Sprintf("a later transaction changed %s within a day of the INSERT; "+
		"only the inserted values are published, and they may be placeholders", n.Named()))
	var steps problem.Steps
	if n.Table != "" {
		steps = append(steps, problem.Run(problem.Find, "to see the rows that differ, run",
			"outbox-relay verify --from table --table "+quote.Shell(n.Table)))
	}
	steps = append(steps, problem.Run(problem.GiveUp, "to leave the changes unpublished (action: delete then keeps "+
		"the rows in their table), set the rule's on_update to ignore, or run", dismissCommand(n.ID())))
	return ofTableRows(n, problem.RowsFilled, what, steps)
}

func withFinishStep(p problem.Problem) problem.Problem {
	p.Steps = append(slices.Clip(p.Steps),
		problem.Run(problem.Finish, "when you are done, clear this problem with", "outbox-relay fix "+quote.Shell(p.ID)))
	return p
}

// OfUnwatchedRenames returns one problem for some renamed tables, at least one. watched are the rules' tables and patterns.
func OfUnwatchedRenames(renames rulehistory.UnwatchedRenames, watched []string) problem.Problem {
	first := renames[0]
	since := time.UnixMicro(first.Micros).UTC()
	p := problem.Problem{
		ID: renames.ID(), Code: problem.TableRenamed, Blocks: true, Since: since,
		What:    quote.Terminal(describeRename(first)),
		Subject: binlog.TableName(first.From).String(), Rows: problem.Rows{From: since},
	}
	if others := len(renames) - 1; others > 0 {
		p.Effects = []string{"the rows of " + quote.Count(others, "other renamed table") + " are waiting too"}
	}
	change := "add a rule for the new name, or a pattern with from: latest"
	switch {
	case first.LeftBehind() && first.Polled:
		change = "add the old pattern again until the last table is renamed"
	case first.LeftBehind():
		change = "add the old pattern again, with from: latest, until the last table is renamed"
	case slices.Contains(watched, first.From.String()):
		change = "give its rule the new name"
	case first.Polled:
		change = "add a rule or a pattern for the new name"
	}
	p.Steps = problem.Steps{
		problem.Run(problem.Fix, change+", and print the privileges that it needs with", "outbox-relay check"),
		problem.Do("then reload; the waiting rows are published in order").Restarting(),
		problem.Run(problem.GiveUp, "if those rows are not for this relay, run", dismissCommand(p.ID)),
	}
	return p
}

func describeRename(t rulehistory.TableRename) string {
	where := "binlog"
	if t.Polled {
		where = "table"
	}
	if t.LeftBehind() {
		return fmt.Sprintf("%s has no rule, because its pattern was replaced before it was renamed, "+
			"so its new rows wait in the %s", t.To, where)
	}
	return fmt.Sprintf("%s was renamed to %s, which has no rule, so its new rows wait in the %s", t.From, t.To, where)
}
