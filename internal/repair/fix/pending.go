package fix

import (
	"context"
	"fmt"
	"slices"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// This file resolves rows_pending, which reports leftover rows: rows that the cleanup should have marked or deleted,
// but that are still pending. Such a row may be in Kafka, may have been left out on purpose, or may be lost. So fix
// compares the rows with Kafka, marks or deletes the delivered rows, and publishes the others only if it is given the
// problem's id. The relay does not notice all leftover rows, so Job.Run also calls findLeftoverProblems.
//
// The command has three forms, which differ in what happens to the rows that are missing from Kafka:
//   - Plain "fix" leaves the rows pending, because they may have been left out on purpose.
//   - "fix ID" publishes the rows. This is the only form in which pr.isCleanupOnly() is false.
//   - "fix ID --give-up" deletes the rows if their rule has action: delete.

// shouldFindLeftovers reports whether this run should search the tables for leftover rows. selected has the problems
// that the relay lists, or only the problem with the operator's id (j.ID) if an id was given.
//
// The relay must be active and ready, and must not be taking a snapshot. With an id, fix searches only if the relay
// lists no such problem. Without an id, fix searches only if no listed problem could explain why rows are pending: a
// problem that fix can work on, failing marking, or a failing table.
func (j *Job) shouldFindLeftovers(st *status.Status, selected []problem.Problem) bool {
	explains := func(p problem.Problem) bool {
		return j.ID != "" || isFixable(p) || p.Code == problem.MarkingFailing || p.Code == problem.TableFailing
	}
	return st.Role == status.RoleActive && st.Ready && st.Snapshot == nil && !slices.ContainsFunc(selected, explains)
}

// findLeftoverProblems returns a rows_pending problem for each table that has leftover rows. These are the tables that
// the check command warns about. The relay may not list them, because a table has no index for finding pending rows, or
// because the rows are still recent. Each problem has the id under which the relay would list it.
func (j *Job) findLeftoverProblems(ctx context.Context) ([]problem.Problem, error) {
	defer j.Operator.ShowProgress("looking for leftover rows")()
	tables, err := j.Source.TablesWithLeftovers(ctx, j.checkpointDelay())
	if err != nil {
		return nil, fmt.Errorf("cannot look for leftover rows: %w", err)
	}

	var found []problem.Problem
	for _, table := range tables {
		found = append(found, problem.Problem{
			Code: problem.RowsPending, Subject: table, Rows: problem.Rows{Table: table},
			What: "table " + table + " has leftover rows, which are still pending although the relay has moved past them",
		})
	}
	return problem.List(j.Config.Name, found), nil
}

// resolvePendingRows resolves rows_pending by marking or deleting the pending rows that are in Kafka.
func (pr *problemRun) resolvePendingRows(ctx context.Context) error {
	table, err := router.ParseTableName(pr.problem.Rows.Table)
	if err != nil {
		return err
	}

	// publishAndVerify compares the unmarked rows with Kafka, and marks the delivered rows. For "fix ID" it first
	// publishes the missing rows, once the operator has confirmed the plan. Strict then makes a row count as missing even
	// if the relay has left it out on purpose.
	q := verify.Request{Table: table, From: verify.FromTable}
	q.OnlyUnmarked, q.Strict = true, !pr.isCleanupOnly()

	found, err := pr.publishAndVerify(ctx, q)
	if err != nil {
		return err
	}

	// Delete the delivered rows, or all leftover rows with --give-up. left describes the rows that are due for deletion
	// but remain. It is empty in poll mode and without a rule with action: delete, even if rows are still pending.
	left, err := pr.deleteLeftovers(ctx, table, pr.GiveUp)
	switch {
	case err != nil:
		return err
	// found.isZero is false if some pending rows may still be missing from Kafka, and found.why gives the reason. Those
	// rows keep the problem open, unless deleteLeftovers has just discarded them.
	case !found.isZero() && !pr.result.GaveUp:
		return staysOpen(found.why, pr.pendingSteps(&found.totals, left, "to publish them, run")...)
	case pr.DryRun:
		return errDryRun
	}

	// Every row is accounted for, but that does not close the problem, and neither would a dismissal. The problem
	// disappears only when the table has no leftover rows, so check that.
	if stays, err := pr.verifyStillPending(ctx); err != nil || !stays {
		return err
	}

	why := "rows that the rules left out are still pending"
	if left.Count > 0 {
		why = "the table still contains " + quote.Count(left.Count, "row") + ", for example " + left.Example
	}
	const publish = "to publish the rows that match the current rules and are missing from Kafka, run"
	return staysOpen(why, pr.pendingSteps(&found.totals, left, publish)...)
}

// pendingSteps returns the steps for rows that are still pending. The steps never include the command that has just
// run. found is the comparison of the pending rows, left describes the rows that fix could not delete, and publish is
// the text for the step that publishes the rows.
func (pr *problemRun) pendingSteps(
	found *verify.Report, left verify.RemainingRows, publish string,
) (steps problem.Steps) {
	// absent counts the rows that are neither in Kafka nor on their way there. fix never publishes rows that may be older
	// than the relay's first start (MayPredateRelay). If all absent rows are that old, "fix ID" would not help.
	absent := found.Rows - found.Counts[verify.Delivered] - found.Counts[verify.InFlight]
	onlyInherited := found.MayPredateRelay > 0 && found.MayPredateRelay == absent
	// Offer "fix ID" only if this run had another form, and the operator has not discarded the rows.
	if pr.isCleanupOnly() && !pr.result.GaveUp && !onlyInherited {
		steps = append(steps, pr.fixStep(problem.Publish, publish, ""))
	}

	if found.MayPredateRelay > 0 {
		repair := "outbox-relay verify --table " + quote.Shell(pr.problem.Rows.Table) + " --ids IDS --strict --repair"
		steps = append(steps, problem.Run(problem.Fix, "fix does not publish rows that may be older than the relay's "+
			"first start; use the watch command to find any that your previous publisher lost, "+
			"then replace IDS with their ids and run",
			pr.CompleteCommand(repair)))
	}

	const unneeded = "if consumers do not need those rows, "
	// --give-up can delete only the rows that left counts, which requires action: delete. If there are none, or if this
	// run already had the flag, the operator has to act by hand.
	if left.Count > 0 && !pr.GiveUp {
		return append(steps, pr.giveUpStep(unneeded+"delete them with"))
	}
	return append(steps, problem.Do(unneeded+"mark or delete them; see docs/run/cleanup.md"))
}

// verifyStillPending reports whether the problem's table still has leftover rows. The result means nothing if there is
// an error. It may update pr.status, and set pr.followUp to another problem that the operator must be told about.
func (pr *problemRun) verifyStillPending(ctx context.Context) (bool, error) {
	same := func(p problem.Problem) bool { return p.ID == pr.problem.ID }
	// If the relay does not list the problem, fix has found it by searching the tables, and has to search again.
	if _, listed := findProblem(pr.status, same); !listed {
		left, err := pr.findLeftoverProblems(ctx)
		return slices.ContainsFunc(left, same), err
	}

	// Make the relay count the pending rows again now, and see whether it still lists the problem. Recount ignores its
	// errors, so after a failed count the problem simply stays listed.
	Recount(ctx, pr.Relay, problem.RowsPending)
	err := pr.refreshStatus(ctx)
	_, listed := findProblem(pr.status, same)

	// While a possible loss is open, the relay does not report pending rows, although they stay in their tables. A
	// possible loss can open during this run, for example if the rows' topic was created again. Report that loss, so that
	// the operator does not take the rows for resolved.
	isLoss := func(p problem.Problem) bool { return p.Code == problem.PossibleLoss }
	if p, found := findProblem(pr.status, isLoss); found && !listed {
		pr.followUp = &followUp{p, "this possible loss was found while fix was running, " +
			"and rows stay in their tables until it is resolved"}
	}
	return listed, err
}
