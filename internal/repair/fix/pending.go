package fix

import (
	"context"
	"fmt"
	"slices"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// shouldFindLeftovers reports whether a run calls findLeftoverProblems. While the relay lists a problem with rows or with
// marking, that explains why rows are pending.
func (j *Job) shouldFindLeftovers(st *relay.Status, selected []problem.Problem) bool {
	explains := func(p problem.Problem) bool {
		return j.ID != "" || isFixable(p) || p.Code == problem.MarkingFailing || p.Code == problem.TableFailing
	}
	return st.Role == relay.RoleActive && st.Ready && st.Snapshot == nil && !slices.ContainsFunc(selected, explains)
}

// findLeftoverProblems returns the problems of pending rows that check warns of, and that the relay does not list: their
// table has no index to find them by, or they are still young. Each has the id under which the relay would list it.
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

// resolvePendingRows marks or deletes the pending rows that Kafka has. The others were left out on purpose, or else are lost.
// Under action: delete, --give-up deletes them.
func (pr *problemRun) resolvePendingRows(ctx context.Context) error {
	table, err := router.ParseTableName(pr.problem.Rows.Table)
	if err != nil {
		return err
	}
	q := verify.Request{Selection: outboxread.Selection{Table: table}, From: verify.FromTable}
	q.OnlyUnmarked, q.Strict = true, !pr.isCleanupOnly()

	found, err := pr.publishAndVerify(ctx, q)
	if err != nil {
		return err
	}

	left, err := pr.deleteLeftovers(ctx, table, pr.GiveUp)
	switch {
	case err != nil:
		return err
	case !found.isZero() && !pr.result.GaveUp:
		return staysOpen(found.why, pr.pendingSteps(&found.totals, left, "to publish them, run")...)
	case pr.DryRun:
		return errDryRun
	}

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

// pendingSteps returns the steps for rows that stay. None is the command that has just run.
func (pr *problemRun) pendingSteps(found *verify.Report, left verify.RemainingRows, publish string) (steps problem.Steps) {
	absent := found.Rows - found.Counts[verify.Delivered] - found.Counts[verify.InFlight]
	onlyInherited := found.MayPredateRelay > 0 && found.MayPredateRelay == absent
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
	if left.Count > 0 && !pr.GiveUp {
		return append(steps, pr.giveUpStep(unneeded+"delete them with"))
	}
	return append(steps, problem.Do(unneeded+"mark or delete them; see docs/run/cleanup.md"))
}

func (pr *problemRun) verifyStillPending(ctx context.Context) (bool, error) {
	same := func(p problem.Problem) bool { return p.ID == pr.problem.ID }
	if _, listed := findProblem(pr.status, same); !listed {
		left, err := pr.findLeftoverProblems(ctx)
		return slices.ContainsFunc(left, same), err
	}
	Recount(ctx, pr.Relay, problem.RowsPending)
	err := pr.refreshStatus(ctx)
	_, listed := findProblem(pr.status, same)

	// A possible loss takes pending rows off the list, and keeps them. Creating their topic again opens one.
	isLoss := func(p problem.Problem) bool { return p.Code == problem.PossibleLoss }
	if p, found := findProblem(pr.status, isLoss); found && !listed {
		pr.followUp = &followUp{p, "this possible loss was found while fix was running, and rows stay in their tables until it " +
			"is resolved"}
	}
	return listed, err
}
