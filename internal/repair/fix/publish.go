package fix

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/quote"
)

// This file publishes the rows of a problem that are missing from Kafka. Its main function is publishAndVerify, which
// most resolvers call with a verify.Request that selects their rows. A problem must not be closed merely because its
// rows were sent, so the rows are compared with Kafka again after they have been published. Whatever that comparison
// cannot confirm is returned as a lossRisk.
//
// In this file, "missing" includes the rows whose records in Kafka have different values, because a repair publishes
// both kinds together.

// maxShownRows is the number of rows that a message lists individually.
const maxShownRows = 5

// compare calls Source.Compare and shows its progress. The caller must close the result.
func (pr *problemRun) compare(ctx context.Context, q verify.Request) (Comparison, error) {
	defer pr.Operator.ShowProgress("")()
	return pr.Source.Compare(ctx, q)
}

// comparisonSummary is what remains of a Comparison after it is closed. It divides the delivered rows by who published
// them, because an id can be reused. A row that the relay has published by itself may be a newer row that only shares
// the id of the problem's row.
type comparisonSummary struct {
	lossRisk

	totals verify.Report // use only its fields, because the report is closed
	// publishedByRelay has the delivered rows that the relay has published by itself. Like repairedIDs, it is filled only
	// if the request lists delivered rows.
	publishedByRelay []verify.Finding
	// repairedIDs has the ids of the delivered rows that were published by fix, replay or verify --repair.
	repairedIDs []string
}

// binlogReaches reports whether the comparison has read the binlog from time t or earlier.
func (f *comparisonSummary) binlogReaches(t time.Time) bool {
	return !f.totals.BinlogSince.IsZero() && !f.totals.BinlogSince.After(t)
}

// summarize returns the summary of a comparison. It leaves the summary's lossRisk empty.
func summarize(ctx context.Context, r Comparison) (found comparisonSummary, err error) {
	found.totals = *r.Totals()
	err = r.Each(ctx, func(f verify.Finding) error {
		if isRepaired(&f) {
			found.repairedIDs = append(found.repairedIDs, f.ListedID())
		} else if f.Status == verify.Delivered {
			found.publishedByRelay = append(found.publishedByRelay, f)
		}
		return nil
	})
	return found, err
}

// compareAndSummarize compares the rows that q selects by id with Kafka. It changes nothing.
func (pr *problemRun) compareAndSummarize(ctx context.Context, q verify.Request) (comparisonSummary, error) {
	q.ListedStatuses = []verify.Status{verify.Delivered}
	r, err := pr.compare(ctx, q)
	if err != nil {
		return comparisonSummary{}, err
	}
	defer r.Close()
	return summarize(ctx, r)
}

// publishAndVerify publishes the rows of q that are missing from Kafka, after the operator has confirmed the plan. It
// then verifies their delivery, and marks the delivered rows. The lossRisk in the result is zero if every row is
// accounted for.
func (pr *problemRun) publishAndVerify(ctx context.Context, q verify.Request) (found comparisonSummary, err error) {
	// Request the findings that would keep the problem open, which always include Missing and Different, as Repair
	// requires. PreparesMarking collects the delivered rows that are not marked yet, for confirmAndMark.
	//
	// For rows that are selected by id, also request the delivered rows, so that the caller can check for reused ids. That
	// is not done if a possible loss could not keep its exact ids and has only a range around them (Wide), because the
	// range also contains rows that are not part of the loss.
	q.ListedStatuses, q.PreparesMarking = pr.blockingStatuses(), true
	hasWideRange := q.Loss != nil && slices.ContainsFunc(q.Loss.Rows, func(r loss.Rows) bool { return r.Wide })
	if q.IDs != nil && !hasWideRange {
		q.ListedStatuses = append(q.ListedStatuses, verify.Delivered)
	}

	// Plan, confirm and publish.
	r, rejected, err := pr.publishMissing(ctx, q)
	if err != nil {
		return found, err
	}
	defer r.Close()

	// Verify. r is a comparison that was made after the last rows were published.
	if err := pr.confirmAndMark(ctx, r); err != nil {
		return found, err
	}
	if found, err = summarize(ctx, r); err != nil {
		return found, err
	}

	// verifyComparison finds the rows whose status keeps the problem open, that could not be compared, or that may have
	// been deleted. That includes any row that publishMissing has left missing.
	found.lossRisk, err = pr.verifyComparison(ctx, r, q)
	if rejected != nil {
		found.lossRisk = lossRisk{why: "Kafka rejects a row: " + rejected.Error(), hasPoisonRows: true}.plus(found.lossRisk)
	}
	return found, err
}

// isCleanupOnly reports whether this run may only mark or delete rows, and must not publish any. That applies to
// rows_pending, unless the operator has given the problem's id without --give-up. A pending row may have been left out
// or erased on purpose, and the relay keeps no record of that decision once the row's original problem is closed.
func (pr *problemRun) isCleanupOnly() bool {
	return pr.problem.Code == problem.RowsPending && (!pr.chosenByID() || pr.GiveUp)
}

// previewsAllSteps reports whether a dry run continues as if each repair had succeeded, instead of stopping at the
// first plan. Such a run is called a preview. Skipped rows are repaired in several steps, and only the last step shows
// which rows would be discarded.
func (pr *problemRun) previewsAllSteps() bool {
	return pr.DryRun && pr.problem.Code == problem.RowsSkipped
}

// publishMissing compares the rows of q, publishes the missing rows, and repeats both. It always ends with a
// comparison, which it returns and the caller must close. Rows may still be missing in that comparison, because the
// loop stops in each of these cases:
//   - There is nothing to publish, or the run is cleanup-only.
//   - The first missing row is the same as in the previous round. Kafka may be deleting that row's record at once, so
//     publishing it again would not help.
//   - The previous round could not publish a row, because Kafka has rejected it permanently or its topic does not
//     exist. rejected is that error. It is separate from err, because the other rows were published and must be
//     verified.
//   - Rows have been published maxRounds times.
//
// If err is set, no comparison is returned.
func (pr *problemRun) publishMissing(ctx context.Context, q verify.Request) (last Comparison, rejected, err error) {
	var sent verify.Finding // the first row that the previous round has published
	for round := 0; ; round++ {
		r, err := pr.compare(ctx, q)
		if err != nil {
			return nil, nil, err
		}

		first, err := pr.firstMissingRows(ctx, r)
		if err == nil {
			nothingToPublish := r.Totals().Repairable == 0 || pr.isCleanupOnly() || len(first) == 0
			sameRowIsMissing := len(first) > 0 && first[0].Table == sent.Table && first[0].ID == sent.ID
			if nothingToPublish || sameRowIsMissing || rejected != nil || round == maxRounds {
				return r, rejected, nil
			}

			sent = first[0]
			rejected, err = pr.confirmAndPublishRows(ctx, r, first)
			// The dry run has shown its plan. Return r as if the rows had been published, so that the later steps are shown too.
			if errors.Is(err, errDryRun) && pr.previewsAllSteps() {
				return r, nil, nil
			}
		}

		r.Close()
		if err != nil {
			return nil, nil, err
		}
	}
}

// firstMissingRows returns up to maxShownRows rows with the status Missing or Different.
func (pr *problemRun) firstMissingRows(ctx context.Context, r Comparison) (first []verify.Finding, _ error) {
	err := r.Each(ctx, func(f verify.Finding) error {
		if len(first) < maxShownRows && pr.deliveryStateOf(pr.problem.Code, f.Status) == deliveryMissing {
			first = append(first, f)
		}
		return nil
	})
	return first, err
}

// confirmAndPublishRows asks the operator to confirm, and then publishes the missing rows of r. first has the rows to
// show in the plan. rejected is as in publishRows.
func (pr *problemRun) confirmAndPublishRows(
	ctx context.Context, r Comparison, first []verify.Finding,
) (rejected, err error) {
	// The values may have been changed on purpose, so publishing them needs the operator to give the problem's id. Repair
	// publishes the missing and different rows together, so nothing is published here.
	if n := r.Totals().Counts[verify.Different]; n > 0 && !pr.chosenByID() {
		return nil, staysOpen("Kafka has different values for "+quote.Count(n, "row")+
			", which happens after an UPDATE or when an id is reused",
			pr.fixStep(problem.Publish, "to publish the current values, run", ""))
	}
	// If there are too many rows for one repair, fail before asking the operator.
	if err := r.CheckRepair(); err != nil {
		return nil, err
	}

	// For a stalled topic, the operator has already confirmed a plan that includes these rows.
	if pr.problem.Code != problem.TopicStalled {
		if err := pr.confirmRepair(ctx, r, first); err != nil {
			return nil, err
		}
	}

	n, rejected, err := pr.publishRows(ctx, r)
	pr.addPublished(n, "row")
	return rejected, err
}

// confirmRepair shows which rows r would publish, and asks the operator to confirm.
func (pr *problemRun) confirmRepair(ctx context.Context, r Comparison, first []verify.Finding) error {
	// Rows whose topic does not exist will not be published, so the plan does not count them. keys is the number of
	// distinct pairs of topic and key among all repairable rows, so the plan limits it to the number of rows.
	rows := r.Totals().Repairable
	keys, err := r.CountRepairKeys(ctx)
	err = cmp.Or(err, r.Each(ctx, func(f verify.Finding) error {
		if f.NoTopic {
			rows--
		}
		return nil
	}))
	if err != nil {
		return err
	}

	// KafkaTruncated means that Kafka has lost acknowledged records. If the comparison has read the binlog (BinlogSince is
	// set), the repair takes the deleted rows from there.
	if pr.problem.Reason == string(loss.KafkaTruncated) && !r.Totals().BinlogSince.IsZero() {
		pr.printf("Note: deleted rows will be published as they were inserted, including any values that were erased later.")
	}
	if pr.problem.Reason == string(loss.KafkaTruncated) {
		pr.printf("Note: rows that you discarded earlier, or whose records you deleted from Kafka, also count as missing.")
	}

	for _, f := range first {
		pr.printf("%s id %s is %s", f.Table, f.ID, f.Status)
	}
	if more := r.Totals().Repairable - int64(len(first)); more > 0 {
		pr.printf("and %s", quote.Count(more, "more row"))
	}
	return pr.confirm(ctx, "publish %s; %s may receive a row out of order",
		quote.Count(rows, "row"), quote.Count(min(int64(keys), rows), "key"))
}

// publishRows publishes the missing rows of r. The operator must have confirmed the plan. If Kafka permanently rejects
// a row or the row's topic does not exist, the other rows are still published, and the error is returned as rejected
// instead of err.
func (pr *problemRun) publishRows(ctx context.Context, r Comparison) (published int64, rejected, err error) {
	defer pr.Operator.ShowProgress("")()
	published, err = r.Repair(ctx)
	pr.result.Marked += r.Totals().Marked
	if errors.As(err, new(*poison.Poison)) || errors.Is(err, verify.ErrNoTopic) {
		return published, err, nil
	}
	return published, nil, err
}

// addPublished adds n to the number of published rows, and tells the operator.
func (pr *problemRun) addPublished(n int64, noun string) {
	pr.result.Published += n
	if n > 0 {
		pr.printf("Published %s.", quote.Count(n, noun))
	}
}

// confirmAndMark marks the rows of r that are in Kafka but are still pending or marked as failed, if their rule has
// action: mark. It asks the operator only if no plan has been confirmed yet.
func (pr *problemRun) confirmAndMark(ctx context.Context, r Comparison) error {
	if r.MarkableCount() == 0 || pr.previewsAllSteps() {
		return nil
	}
	if !pr.confirmed {
		if err := pr.confirm(ctx, "mark %s as published", quote.Count(r.MarkableCount(), "delivered row")); err != nil {
			return err
		}
	}

	done := pr.Operator.ShowProgress("")
	n, err := r.MarkDelivered(ctx)
	done()
	pr.result.Marked += n
	if err != nil {
		return fmt.Errorf("cannot mark the delivered rows: %w", err)
	}

	if n > 0 { // the relay may have marked the rows first
		pr.printf("Marked %s as published.", quote.Count(n, "delivered row"))
	}
	return nil
}
