package fix

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay"
)

// maxShownRows is how many rows a plan or a doubt names.
const maxShownRows = 5

// compare is Source.Compare with a display of progress.
func (pr *problemRun) compare(ctx context.Context, q verify.Request) (Comparison, error) {
	defer pr.Operator.ShowProgress("")()
	return pr.Source.Compare(ctx, q)
}

// comparisonSummary sums up a comparison.
type comparisonSummary struct {
	lossRisk

	totals verify.Report // only its fields
	// relayed are the delivered ones among named rows that the relay has published itself.
	relayed []verify.Finding
	// repairedIDs has the ids of the other delivered ones.
	repairedIDs []string
}

func (f *comparisonSummary) binlogReaches(t time.Time) bool {
	return !f.totals.BinlogSince.IsZero() && !f.totals.BinlogSince.After(t)
}

// summarize returns a finding without a doubt.
func summarize(ctx context.Context, r Comparison) (found comparisonSummary, err error) {
	found.totals = *r.Totals()
	err = r.Each(ctx, func(f verify.Finding) error {
		if isRepaired(&f) {
			found.repairedIDs = append(found.repairedIDs, f.ListedID())
		} else if f.Status == verify.Delivered {
			found.relayed = append(found.relayed, f)
		}
		return nil
	})
	return found, err
}

// compareAndSummarize compares named rows, and changes nothing.
func (pr *problemRun) compareAndSummarize(ctx context.Context, q verify.Request) (comparisonSummary, error) {
	q.ListedStatuses = []verify.Status{verify.Delivered}
	r, err := pr.compare(ctx, q)
	if err != nil {
		return comparisonSummary{}, err
	}
	defer r.Close()
	return summarize(ctx, r)
}

// publishAndVerify publishes the rows of q that Kafka lacks, reads them back, and marks those that it has.
func (pr *problemRun) publishAndVerify(ctx context.Context, q verify.Request) (found comparisonSummary, err error) {
	q.ListedStatuses, q.PreparesMarking = pr.blockingStatuses(), true
	hasWideRange := q.Loss != nil && slices.ContainsFunc(q.Loss.Rows, func(r loss.Rows) bool { return r.Wide })
	if q.IDs != nil && !hasWideRange {
		q.ListedStatuses = append(q.ListedStatuses, verify.Delivered)
	}
	r, rejected, err := pr.publishMissing(ctx, q)
	if err != nil {
		return found, err
	}
	defer r.Close()

	if err := pr.confirmAndMark(ctx, r); err != nil {
		return found, err
	}
	if found, err = summarize(ctx, r); err != nil {
		return found, err
	}

	found.lossRisk, err = pr.verifyComparison(ctx, r, q)
	if rejected != nil {
		found.lossRisk = lossRisk{why: "Kafka rejects a row: " + rejected.Error(), hasPoisonRows: true}.plus(found.lossRisk)
	}
	return found, err
}

// isCleanupOnly reports whether no row may be published. One that is merely pending may have been left out or erased on
// purpose, and nothing remembers that once its problem is closed.
func (pr *problemRun) isCleanupOnly() bool {
	return pr.problem.Code == problem.RowsPending && (!pr.chosenByID() || pr.GiveUp)
}

// previewsAllSteps reports whether a dry run continues as if each repair had succeeded. Skipped rows are repaired in
// several steps, and only the last step shows which rows would be discarded.
func (pr *problemRun) previewsAllSteps() bool {
	return pr.DryRun && pr.problem.Code == problem.RowsSkipped
}

// publishMissing returns the comparison after the last repair. It repairs again only if other rows are missing now, since
// a record that Kafka deletes at once would stay missing.
func (pr *problemRun) publishMissing(ctx context.Context, q verify.Request) (last Comparison, rejected, err error) {
	var sent verify.Finding // the first row of the last repair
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

// firstMissingRows returns the missing and different rows that a plan names.
func (pr *problemRun) firstMissingRows(ctx context.Context, r Comparison) (first []verify.Finding, _ error) {
	err := r.Each(ctx, func(f verify.Finding) error {
		if len(first) < maxShownRows && pr.deliveryStateOf(pr.problem.Code, f.Status) == deliveryMissing {
			first = append(first, f)
		}
		return nil
	})
	return first, err
}

// confirmAndPublishRows repairs the rows of a report. rejected is set if Kafka has refused some of them for good.
func (pr *problemRun) confirmAndPublishRows(ctx context.Context, r Comparison, first []verify.Finding) (rejected, err error) {
	if n := r.Totals().Counts[verify.Different]; n > 0 && !pr.chosenByID() {
		return nil, staysOpen("Kafka has different values for "+quote.Count(n, "row")+
			", which happens after an UPDATE or when an id is reused",
			pr.fixStep(problem.Publish, "to publish the current values, run", ""))
	}
	if err := r.CheckRepair(); err != nil {
		return nil, err
	}

	if pr.problem.Code != problem.TopicStalled { // whose plan has these rows already
		if err := pr.confirmRepair(ctx, r, first); err != nil {
			return nil, err
		}
	}

	n, rejected, err := pr.publishRows(ctx, r)
	pr.addPublished(n, "row")
	return rejected, err
}

func (pr *problemRun) confirmRepair(ctx context.Context, r Comparison, first []verify.Finding) error {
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

// publishRows is Comparison.Repair, for a plan that the operator has agreed to.
func (pr *problemRun) publishRows(ctx context.Context, r Comparison) (published int64, rejected, err error) {
	defer pr.Operator.ShowProgress("")()
	published, err = r.Repair(ctx)
	pr.result.Marked += r.Totals().Marked
	if errors.As(err, new(*relay.Poison)) || errors.Is(err, verify.ErrNoTopic) {
		return published, err, nil
	}
	return published, nil, err
}

func (pr *problemRun) addPublished(n int64, noun string) {
	pr.result.Published += n
	if n > 0 {
		pr.printf("Published %s.", quote.Count(n, noun))
	}
}

// confirmAndMark applies action: mark to the delivered rows that are still pending or failed.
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
	if n > 0 { // the relay may have been faster
		pr.printf("Marked %s as published.", quote.Count(n, "delivered row"))
	}
	return nil
}
