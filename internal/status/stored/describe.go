package stored

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rulehistory"
)

// A checkpoint stores only the facts about most problems, such as the period of a possible loss or the ids of skipped
// rows. This file converts those facts to problem.Problem values, with a description and steps. A running relay and the
// commands that read a checkpoint directly both use these functions, so they print the same text.
//
// The steps here are the manual ones. A running relay later adds the `fix` command with Problem.WithFix. The same
// dismiss command is a Finish step where it follows the repair, and a GiveUp step where it takes the repair's place.

// Commands has the commands of a stored problem individually, because /status also reports them as separate fields.
// Rewind sets the checkpoint back, Find looks for the affected rows, Publish publishes them, and Dismiss clears the
// problem. A command that does not apply is empty.
type Commands struct{ Rewind, Find, Publish, Dismiss string }

// Completed returns the commands after passing each through complete, which adds flags such as --config.
func (c Commands) Completed(complete func(command string) string) Commands {
	for _, command := range []*string{&c.Rewind, &c.Find, &c.Publish, &c.Dismiss} {
		if *command != "" {
			*command = complete(*command)
		}
	}
	return c
}

func dismissCommand(id string) string { return "outbox-relay dismiss " + quote.Shell(id) }

// LossCommands returns the commands for a possible loss. Publish is set only if the audit has already found that the
// rows are missing. For other losses, the operator must look for the missing rows first. Rewind is set only if the loss
// has a time to rewind to.
func LossCommands(l loss.Loss) Commands {
	c := Commands{Rewind: l.RewindCommand(), Find: l.VerifyCommand(), Dismiss: dismissCommand(l.ID)}
	if l.Reason == loss.Audit {
		c.Publish = c.Find + " --repair"
	}
	return c
}

// lossSteps returns the steps for a possible loss. If c has no Publish command, the steps tell the operator to look for
// the missing rows, and to publish the rows which that search finds.
func (c Commands) lossSteps() (steps problem.Steps) {
	if c.Rewind != "" {
		steps = append(steps, problem.Run(problem.Publish,
			"if this is a mirror that lags by less than an hour, stop the relay and publish the rows again in order with",
			c.Rewind).Restarting())
	}

	if c.Publish != "" {
		steps = append(steps, problem.Run(problem.Publish, "to publish the missing rows, run", c.Publish))
	} else {
		steps = append(steps, problem.Run(problem.Find, "to find the missing rows, run", c.Find),
			problem.Run(problem.Publish, "to publish them, out of order, run", c.Find+" --repair"))
	}

	return append(steps, problem.Run(problem.Finish, "when you are done, clear this problem with", c.Dismiss))
}

// OfLoss converts a possible loss to a problem whose steps use the commands in c, and always include the repair. c
// normally comes from LossCommands(l), and the caller may have added flags to it.
func OfLoss(l loss.Loss, c Commands) problem.Problem {
	p := problem.Problem{
		ID: l.ID, Code: problem.PossibleLoss, Reason: string(l.Reason), What: quote.Terminal(l.String()),
		Rows: problem.Rows{From: l.From, To: l.To}, Steps: c.lossSteps(),
	}

	// Count only the rows that are known to be missing: those for which the audit has recorded exact ids. A Wide set of
	// ids also covers other rows.
	for _, rows := range l.Rows {
		if l.Reason == loss.Audit && !rows.Wide {
			p.Rows.Count += rows.IDs.Count()
		}
	}

	if len(l.Tables) == 1 {
		p.Rows.Table = l.Tables[0]
	}
	if l.Open { // the cause may still exist, so the period has no end
		p.Rows.To = time.Time{}
	}
	if l.Reason == loss.UnwatchedTable {
		discard := problem.Run(problem.GiveUp, "if consumers do not need these rows, run", c.Dismiss)
		p.Steps = slices.Concat(problem.Steps{restoreRule}, p.Steps, problem.Steps{discard})
	}
	return p
}

// restoreRule comes before the repair of a table without a rule. A snapshot would repeat all the published rows too.
var restoreRule = problem.Do(
	"if the table still has no rule, add its rule with from: latest (in poll mode, without from), and reload").Restarting()

// UpdatedCommands returns the commands for one table's list in Checkpoint.Updated. Publish covers the rows whose ids
// are stored, and Find covers the rows that were only counted. Each is empty if the list has no such rows.
func UpdatedCommands(n *rowlist.TableRows) Commands {
	c := Commands{Find: n.VerifyCommand(), Dismiss: dismissCommand(n.ID())}
	if len(n.IDs) > 0 {
		c.Publish = rowlist.PublishCommand(n.Table)
	}
	return c
}

// updatedSteps returns the steps for updated rows.
func (c Commands) updatedSteps() (steps problem.Steps) {
	if c.Publish != "" {
		steps = append(steps, problem.Run(problem.Publish, "to publish the current values, run", c.Publish))
	}
	if c.Find != "" {
		steps = append(steps, problem.Run(problem.Find, "to find the rows whose ids are not stored, run", c.Find))
	}
	return append(steps, problem.Run(problem.GiveUp,
		"to leave the updates unpublished, set the rule's on_update to ignore, or run", c.Dismiss))
}

// ofTableRows returns the problem for one table's row list, with the list's id, time and rows.
func ofTableRows(n *rowlist.TableRows, code problem.Code, what string, steps problem.Steps) problem.Problem {
	return problem.Problem{
		ID: n.ID(), Code: code, Since: n.Since, What: what, Steps: steps,
		Rows: problem.Rows{Count: n.Count(), Table: n.Table, FirstIDs: n.FirstIDs()},
	}
}

// ofUpdated converts one table's list in Checkpoint.Updated to a problem.
func ofUpdated(n *rowlist.TableRows) problem.Problem {
	return ofTableRows(n, problem.RowsUpdated, n.Message(), UpdatedCommands(n).updatedSteps())
}

// OfSkipped converts one table's list in Checkpoint.Skipped to a problem. For the list without a table name, the
// command that finds the rows uses the pattern %.%, which matches every table.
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

// ofFilled converts one table's list in Checkpoint.Filled to a problem.
func ofFilled(n *rowlist.TableRows) problem.Problem {
	what := quote.Terminal(fmt.Sprintf("a later transaction changed %s within a day of the INSERT; "+
		"only the inserted values are published, and they may be placeholders", n.Named()))

	var steps problem.Steps
	// The list without a name counts the rows of several tables, so there is no table to name in the command.
	if n.Table != "" {
		steps = append(steps, problem.Run(problem.Find, "to see the rows that differ, run",
			"outbox-relay verify --from table --table "+quote.Shell(n.Table)))
	}
	steps = append(steps, problem.Run(problem.GiveUp, "to leave the changes unpublished (action: delete then keeps "+
		"the rows in their table), set the rule's on_update to ignore, or run", dismissCommand(n.ID())))
	return ofTableRows(n, problem.RowsFilled, what, steps)
}

// withFinishStep returns a problem from Checkpoint.Incidents with a final step that clears the problem. The steps are
// clipped, so that append does not write to the slice that the checkpoint still has.
func withFinishStep(p problem.Problem) problem.Problem {
	p.Steps = append(slices.Clip(p.Steps),
		problem.Run(problem.Finish, "when you are done, clear this problem with", "outbox-relay fix "+quote.Shell(p.ID)))
	return p
}

// OfUnwatchedRenames returns a single problem for all the tables that a rename has left without a rule. renames must
// not be empty. The problem describes the first table and counts the others. watched has the table names and patterns
// of the current rules.
func OfUnwatchedRenames(renames rulehistory.UnwatchedRenames, watched []string) problem.Problem {
	first := renames[0]
	since := time.UnixMicro(first.Micros).UTC()
	p := problem.Problem{
		ID: renames.ID(), Code: problem.TableRenamed, Blocks: true, Since: since,
		What:    quote.Terminal(describeRename(first)),
		Subject: catalog.TableName(first.From).String(), Rows: problem.Rows{From: since},
	}
	if others := len(renames) - 1; others > 0 {
		p.Effects = []string{"the rows of " + quote.Count(others, "other renamed table") + " are waiting too"}
	}

	// Choose the change to the rules that covers the table again. Polled means poll mode, in which "from: latest" does not
	// apply. LeftBehind means that the table has not been renamed yet, so From equals To, but its pattern has already been
	// replaced by a new one. If watched contains the old name itself, the table has its own rule instead of a pattern.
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

// describeRename says why a table has no rule, and where its new rows are waiting.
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
