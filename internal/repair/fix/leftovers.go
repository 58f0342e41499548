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
// file deletes such leftover rows. It compares the rows that are due for deletion with Kafka, and deletes only those
// whose records it finds, unless the operator discards the others with --give-up.
//
// The methods belong to problemRun, the state of the work on one problem. The resolver for rows_pending calls
// deleteLeftovers, and cleanUp runs after any problem has been resolved. A plan is the description of an action that
// fix prints and asks the operator to confirm. One problem can need several plans, and pr.confirmed is set once the
// operator has agreed to any of them. The first plan of each problem also says that fix may delete delivered rows.

// deleteLeftovers deletes the rows that are due for deletion and are in Kafka. It covers one table, or all tables if
// table is the zero value. If giveUp is set, it also deletes the leftover rows that were not found in Kafka. The result
// describes the leftover rows that remain.
func (pr *problemRun) deleteLeftovers(
	ctx context.Context, table router.TableName, giveUp bool,
) (verify.RemainingRows, error) {
	if !pr.deletesRows() {
		return verify.RemainingRows{}, nil
	}

	// One comparison covers a limited number of rows, so repeat it for as long as rows are being deleted.
	for {
		before := pr.result.Deleted
		left, err := pr.deleteLeftoverBatch(ctx, table, giveUp)
		// MayHaveMore is set if the comparison has reached that limit. If nothing was deleted, the next comparison would only
		// find the same rows.
		if err != nil || !left.MayHaveMore || pr.result.Deleted == before {
			return left, err
		}
	}
}

// deletesRows reports whether the relay runs in binlog mode and has a rule with action: delete.
func (j *Job) deletesRows() bool {
	deletes := func(t config.Table) bool { return t.AfterPublish.Action == config.ActionDelete }
	return !j.Config.Source.Polls() && slices.ContainsFunc(j.Config.Tables, deletes)
}

// deleteLeftoverBatch does the work of deleteLeftovers for the rows of one comparison. It deletes nothing while a
// possible loss is open, because the repair of that loss may need the rows that are still in their tables to show that
// no row is missing.
func (pr *problemRun) deleteLeftoverBatch(
	ctx context.Context, table router.TableName, giveUp bool,
) (verify.RemainingRows, error) {
	done := pr.Operator.ShowProgress("")
	// A resolver can set cleanupRows to limit the deletion to the rows that it has published. nil means all rows.
	r, err := pr.Source.CompareLeftovers(ctx, table, pr.cleanupRows)
	done()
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
		risk := lossRisk{
			why: "these rows may be missing from Kafka, for example " + left.Example, whyTooEarly: r.Totals().PrematureReason,
		}
		_, err = pr.confirmRisk(ctx, risk, "permanently delete "+quote.Count(left.Count, noun))
	case r.DeletableCount() == 0:
		return left, nil
	// In a dry run, confirm only shows the plan and returns an error, so nothing is deleted.
	case !pr.confirmed || pr.DryRun:
		err = pr.confirm(ctx, "delete %s", quote.Count(r.DeletableCount(), noun))
	}
	if err != nil {
		return left, err
	}
	if giveUp {
		// This makes DeleteDelivered also delete the rows that were not found in Kafka.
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
	case pr.result.GaveUp:
		pr.printf("Deleted %s as part of the normal cleanup. No discarded row was deleted.", quote.Count(n, noun))
	default:
		pr.printf("Deleted %s as part of the normal cleanup.", quote.Count(n, noun))
	}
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

	// While the relay is halted, it has not read all the UPDATEs that corrected the poison rows. It may still list those
	// rows as changed, and fix needs the rows in their tables to close that list.
	if pr.problem.Code == problem.PoisonRow && pr.status.Halt != nil {
		return
	}
	// During a stall, the relay may have to read the corrected rows from their tables again.
	if pr.problem.Code == problem.PoisonRow && pr.skipRereadsPermitRows(ctx) {
		return
	}

	// Cover all tables, and delete only the rows that are in Kafka.
	if _, err := pr.deleteLeftovers(ctx, router.TableName{}, false); err != nil {
		pr.printf("Warning: %v.", err)
	}
}
