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

// deleteLeftovers applies action: delete to the rows of a table, or of all, that are due and that Kafka has. With
// discardFailed it also deletes those that would be listed. It returns the rows that stay.
func (pr *problemRun) deleteLeftovers(ctx context.Context, table router.TableName, giveUp bool) (verify.RemainingRows, error) {
	if !pr.deletesRows() {
		return verify.RemainingRows{}, nil
	}

	for {
		before := pr.result.Deleted
		left, err := pr.deleteLeftoverBatch(ctx, table, giveUp)
		if err != nil || !left.MayHaveMore || pr.result.Deleted == before {
			return left, err
		}
	}
}

// deletesRows reports whether a rule has action: delete in binlog mode.
func (j *Job) deletesRows() bool {
	deletes := func(t config.Table) bool { return t.AfterPublish.Action == config.ActionDelete }
	return !j.Config.Source.Polls() && slices.ContainsFunc(j.Config.Tables, deletes)
}

// deleteLeftoverBatch is deleteLeftovers for one comparison. It waits for the last possible loss to be closed, because a proof
// may rest on the rows that are still in their tables.
func (pr *problemRun) deleteLeftoverBatch(ctx context.Context, table router.TableName, giveUp bool) (verify.RemainingRows, error) {
	done := pr.Operator.ShowProgress("")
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

	left, noun := r.Remaining(), "delivered row"
	giveUp = giveUp && left.Count > 0
	switch {
	case giveUp:
		noun = "row"
		risk := lossRisk{why: "these rows may be missing from Kafka, for example " + left.Example, whyTooEarly: r.Totals().PrematureReason}
		_, err = pr.confirmRisk(ctx, risk, "permanently delete "+quote.Count(left.Count, noun))
	case r.DeletableCount() == 0:
		return left, nil
	case !pr.confirmed || pr.DryRun:
		err = pr.confirm(ctx, "delete %s", quote.Count(r.DeletableCount(), noun))
	}
	if err != nil {
		return left, err
	}
	if giveUp {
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
	case n == 0: // the relay has been faster
	case giveUp:
		pr.printf("Deleted %s.", quote.Count(n, noun))
	case pr.result.GaveUp:
		pr.printf("Deleted %s as part of the normal cleanup. No discarded row was deleted.", quote.Count(n, noun))
	default:
		pr.printf("Deleted %s as part of the normal cleanup.", quote.Count(n, noun))
	}
	return r.Remaining(), nil
}

// cleanUp follows a problem that was closed. Its errors leave the rows to be listed, and do not open the problem again.
func (pr *problemRun) cleanUp(ctx context.Context) {
	if pr.DryRun || !pr.confirmed || pr.result.Deleted > 0 {
		return
	}
	if pr.problem.Code == problem.PoisonRow && pr.status.Halt != nil {
		return // the relay may yet list the UPDATEs that have corrected the rows, and only the rows can end that
	}
	if pr.problem.Code == problem.PoisonRow && pr.skipRereadsPermitRows(ctx) {
		return
	}
	if _, err := pr.deleteLeftovers(ctx, router.TableName{}, false); err != nil {
		pr.printf("Warning: %v.", err)
	}
}
