package fix

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"outbox-relay/config"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// With action: delete, rows that were part of a problem can stay in their table after they have reached Kafka. This
// file deletes such leftover rows. It compares the rows that are due, which means that the relay should have deleted
// them by now, with Kafka. A row that is found there is deletable, unless it changes before the DELETE. The other
// pending rows remain, and are deleted only if the operator discards them with --give-up.
//
// In poll mode, the pending rows belong to the poller, so only the rows that are marked as failed are compared. The
// poller never returns to a failed row, so the row would otherwise stay after fix has published it.

// deleteLeftovers deletes the deletable rows and, if giveUp is set, the remaining rows too. It covers one table, or all
// tables if table is the zero value. The result describes the rows that remain after the last comparison. An empty
// result does not prove that there are none, because no pending row is compared in poll mode or while a possible loss
// is open.
func (pr *problemRun) deleteLeftovers(
	ctx context.Context, table router.TableName, giveUp bool,
) (verify.RemainingRows, error) {
	if !pr.hasDeleteRule() || pr.Config.Source.Polls() && pr.problem.Code == problem.RowsPending {
		return verify.RemainingRows{}, nil
	}

	// One comparison covers a limited number of rows, so repeat it for as long as rows are being deleted.
	for {
		deletedBefore := pr.result.Deleted
		left, err := pr.deleteLeftoverBatch(ctx, table, giveUp)
		// MayHaveMore is set if the comparison has reached that limit. If nothing was deleted, the next comparison would only
		// find the same rows.
		if err != nil || !left.MayHaveMore || pr.result.Deleted == deletedBefore {
			return left, err
		}
	}
}

// deletesRows reports whether the relay runs in binlog mode and has a rule with action: delete.
func (j *Job) deletesRows() bool { return !j.Config.Source.Polls() && j.hasDeleteRule() }

// hasDeleteRule reports whether a rule has action: delete.
func (j *Job) hasDeleteRule() bool {
	deletes := func(t config.Table) bool { return t.AfterPublish.Action == config.ActionDelete }
	return slices.ContainsFunc(j.Config.Tables, deletes)
}

// deleteLeftoverBatch does the work of deleteLeftovers for the rows of one comparison. It deletes nothing while a
// possible loss is open, because the repair of that loss may need the rows that are still in their tables to show that
// no row is missing.
func (pr *problemRun) deleteLeftoverBatch(
	ctx context.Context, table router.TableName, giveUp bool,
) (verify.RemainingRows, error) {
	done := pr.Operator.ShowProgress("")
	r, err := pr.Source.CompareLeftovers(ctx, table, pr.cleanupRows)
	done()
	// CompareLeftovers returns ErrBlocked while a possible loss is open. The normal cleanup is then skipped silently. But
	// an operator who has asked to discard rows is told why that is refused: staysOpen leaves the problem open.
	switch lossOpen := errors.Is(err, cleanup.ErrBlocked); {
	case lossOpen && giveUp:
		return verify.RemainingRows{}, staysOpen("no rows are deleted while a possible loss is open",
			problem.Do("resolve the possible loss first"))
	case lossOpen:
		return verify.RemainingRows{}, nil
	case err != nil:
		return verify.RemainingRows{}, fmt.Errorf("cannot look for delivered rows to delete: %w", err)
	}
	defer r.Close()

	// Ask for confirmation. Deleting rows that may be missing from Kafka needs a plan of its own. Deleting delivered rows
	// is covered by any plan that the operator has already confirmed.
	left, noun := r.Remaining(), "delivered row"
	giveUp = giveUp && left.Count > 0
	switch {
	case giveUp:
		noun = "row"
		// confirmRisk shows a plan that names the risk. If PrematureReason says that the rows cannot be checked yet, it
		// refuses despite --give-up, because a later run might still publish them.
		risk := lossRisk{
			why: "these rows may be missing from Kafka, for example " + left.Example, whyTooEarly: r.Totals().PrematureReason,
		}
		_, err = pr.confirmRisk(ctx, risk, "permanently delete "+quote.Count(left.Count, noun))
	case r.DeletableCount() == 0:
		return left, nil
	// A dry run must always reach confirm, whose error keeps the rows from being deleted.
	case !pr.confirmed || pr.DryRun:
		err = pr.confirm(ctx, "delete %s", quote.Count(r.DeletableCount(), noun))
	}
	if err != nil {
		return left, err
	}
	if giveUp {
		// GiveUp makes the remaining rows deletable.
		r.GiveUp()
		pr.result.GaveUp = true
	}

	done = pr.Operator.ShowProgress("")
	n, err := r.DeleteDelivered(ctx)
	done()
	pr.result.Deleted += n
	if err != nil {
		return left, fmt.Errorf("cannot delete the %ss: %w", noun, err)
	}

	switch {
	case n == 0: // the relay has deleted the rows first
	case giveUp:
		pr.printf("Deleted %s.", quote.Count(n, noun))
	// An earlier step has discarded rows, and the operator might think that these are the same rows.
	case pr.result.GaveUp:
		pr.printf("Deleted %s as part of the normal cleanup. No discarded row was deleted.", quote.Count(n, noun))
	default:
		pr.printf("Deleted %s as part of the normal cleanup.", quote.Count(n, noun))
	}
	// left is outdated. GiveUp has emptied the remaining rows, and DeleteDelivered has added those that MySQL refused.
	return r.Remaining(), nil
}

// cleanUp deletes the delivered rows that are due, after a problem has been resolved. An error is only a warning and
// does not reopen the problem, because the relay will report the leftover rows later.
func (pr *problemRun) cleanUp(ctx context.Context) {
	// Without a confirmed plan, the operator has not agreed to this cleanup. If rows were deleted already, the resolver
	// has called deleteLeftovers itself.
	if pr.DryRun || !pr.confirmed || pr.result.Deleted > 0 {
		return
	}

	// pr.status.Halt is set if the relay is halted. It has then not read all the UPDATEs that corrected the poison rows.
	// It may still list those rows as changed, and fix needs the rows in their tables to close that list.
	if pr.problem.Code == problem.PoisonRow && pr.status.Halt != nil {
		return
	}
	// If a topic is stalled, a later skip of that topic may make the relay read the corrected rows from their tables
	// again. The relay would halt at a row that has been deleted.
	if pr.problem.Code == problem.PoisonRow && pr.skipRereadsPermitRows(ctx) {
		return
	}

	// Cover all tables, and delete only the rows that are in Kafka.
	if _, err := pr.deleteLeftovers(ctx, router.TableName{}, false); err != nil {
		pr.printf("Warning: %v.", err)
	}
}
