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

// shownRows is how many rows a plan or a doubt names.
const shownRows = 5

// compare is Source.Compare with a display of progress.
func (in *incident) compare(ctx context.Context, q verify.Request) (Comparison, error) {
	defer in.Operator.ShowProgress("")()
	return in.Source.Compare(ctx, q)
}

// finding sums up a comparison.
type finding struct {
	doubt

	totals verify.Report // only its fields
	// relayed are the delivered ones among named rows that the relay has published itself.
	relayed []verify.Finding
	// repaired has the ids of the other delivered ones.
	repaired []string
}

func (f *finding) readBinlogSince(t time.Time) bool {
	return !f.totals.BinlogSince.IsZero() && !f.totals.BinlogSince.After(t)
}

// summarize returns a finding without a doubt.
func summarize(ctx context.Context, r Comparison) (found finding, err error) {
	found.totals = *r.Totals()
	err = r.Each(ctx, func(f verify.Finding) error {
		if byCommand(&f) {
			found.repaired = append(found.repaired, f.ListedID())
		} else if f.Status == verify.Delivered {
			found.relayed = append(found.relayed, f)
		}
		return nil
	})
	return found, err
}

// look compares named rows, and changes nothing.
func (in *incident) look(ctx context.Context, q verify.Request) (finding, error) {
	q.ListedStatuses = []verify.Status{verify.Delivered}
	r, err := in.compare(ctx, q)
	if err != nil {
		return finding{}, err
	}
	defer r.Close()
	return summarize(ctx, r)
}

// repair publishes the rows of q that Kafka lacks, reads them back, and marks those that it has.
func (in *incident) repair(ctx context.Context, q verify.Request) (found finding, err error) {
	q.ListedStatuses, q.PreparesMarking = in.unsettled(), true
	hasWideRange := q.Loss != nil && slices.ContainsFunc(q.Loss.Rows, func(r loss.Rows) bool { return r.Wide })
	if q.IDs != nil && !hasWideRange {
		q.ListedStatuses = append(q.ListedStatuses, verify.Delivered)
	}
	r, rejected, err := in.publishAll(ctx, q)
	if err != nil {
		return found, err
	}
	defer r.Close()

	if err := in.mark(ctx, r); err != nil {
		return found, err
	}
	if found, err = summarize(ctx, r); err != nil {
		return found, err
	}

	found.doubt, err = in.doubtOf(ctx, r, q)
	if rejected != nil {
		found.doubt = doubt{why: "Kafka rejects a row: " + rejected.Error(), poison: true}.and(found.doubt)
	}
	return found, err
}

// onlyCleans reports whether no row may be published. One that is merely pending may have been left out or erased on
// purpose, and nothing remembers that once its problem is closed.
func (in *incident) onlyCleans() bool {
	return in.problem.Code == problem.RowsPending && (!in.named() || in.GiveUp)
}

// previewsAllSteps reports whether a dry run continues as if each repair had succeeded. Skipped rows are repaired in
// several steps, and only the last step shows which rows would be discarded.
func (in *incident) previewsAllSteps() bool {
	return in.DryRun && in.problem.Code == problem.RowsSkipped
}

// publishAll returns the comparison after the last repair. It repairs again only if other rows are missing now, since
// a record that Kafka deletes at once would stay missing.
func (in *incident) publishAll(ctx context.Context, q verify.Request) (last Comparison, rejected, err error) {
	var sent verify.Finding // the first row of the last repair
	for round := 0; ; round++ {
		r, err := in.compare(ctx, q)
		if err != nil {
			return nil, nil, err
		}
		first, err := in.firstLacking(ctx, r)
		if err == nil {
			nothingToPublish := r.Totals().Repairable == 0 || in.onlyCleans() || len(first) == 0
			sameRowIsMissing := len(first) > 0 && first[0].Table == sent.Table && first[0].ID == sent.ID
			if nothingToPublish || sameRowIsMissing || rejected != nil || round == maxRounds {
				return r, rejected, nil
			}
			sent = first[0]
			rejected, err = in.publish(ctx, r, first)
			if errors.Is(err, errDryRun) && in.previewsAllSteps() {
				return r, nil, nil
			}
		}
		r.Close()
		if err != nil {
			return nil, nil, err
		}
	}
}

// firstLacking returns the missing and different rows that a plan names.
func (in *incident) firstLacking(ctx context.Context, r Comparison) (first []verify.Finding, _ error) {
	err := r.Each(ctx, func(f verify.Finding) error {
		if len(first) < shownRows && in.proofOf(in.problem.Code, f.Status) == lacking {
			first = append(first, f)
		}
		return nil
	})
	return first, err
}

// publish repairs the rows of a report. rejected is set if Kafka has refused some of them for good.
func (in *incident) publish(ctx context.Context, r Comparison, first []verify.Finding) (rejected, err error) {
	if n := r.Totals().Counts[verify.Different]; n > 0 && !in.named() {
		return nil, staysOpen("Kafka has different values for "+quote.Count(n, "row")+
			", which happens after an UPDATE or when an id is reused",
			in.step(problem.Publish, "to publish the current values, run", ""))
	}
	if err := r.CheckRepair(); err != nil {
		return nil, err
	}

	if in.problem.Code != problem.TopicStalled { // whose plan has these rows already
		if err := in.agreeToRepair(ctx, r, first); err != nil {
			return nil, err
		}
	}

	n, rejected, err := in.send(ctx, r)
	in.notePublished(n, "row")
	return rejected, err
}

func (in *incident) agreeToRepair(ctx context.Context, r Comparison, first []verify.Finding) error {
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

	if in.problem.Reason == string(loss.KafkaTruncated) && !r.Totals().BinlogSince.IsZero() {
		in.say("Note: deleted rows will be published as they were inserted, including any values that were erased later.")
	}
	if in.problem.Reason == string(loss.KafkaTruncated) {
		in.say("Note: rows that you discarded earlier, or whose records you deleted from Kafka, also count as missing.")
	}
	for _, f := range first {
		in.say("%s id %s is %s", f.Table, f.ID, f.Status)
	}
	if more := r.Totals().Repairable - int64(len(first)); more > 0 {
		in.say("and %s", quote.Count(more, "more row"))
	}
	return in.agree(ctx, "publish %s; %s may receive a row out of order",
		quote.Count(rows, "row"), quote.Count(min(int64(keys), rows), "key"))
}

// send is Comparison.Repair, for a plan that the operator has agreed to.
func (in *incident) send(ctx context.Context, r Comparison) (published int64, rejected, err error) {
	defer in.Operator.ShowProgress("")()
	published, err = r.Repair(ctx)
	in.result.Marked += r.Totals().Marked
	if errors.As(err, new(*relay.Poison)) || errors.Is(err, verify.ErrNoTopic) {
		return published, err, nil
	}
	return published, nil, err
}

func (in *incident) notePublished(n int64, noun string) {
	in.result.Published += n
	if n > 0 {
		in.say("Published %s.", quote.Count(n, noun))
	}
}

// mark applies action: mark to the delivered rows that are still pending or failed.
func (in *incident) mark(ctx context.Context, r Comparison) error {
	if r.MarkableCount() == 0 || in.previewsAllSteps() {
		return nil
	}
	if !in.consented {
		if err := in.agree(ctx, "mark %s as published", quote.Count(r.MarkableCount(), "delivered row")); err != nil {
			return err
		}
	}
	done := in.Operator.ShowProgress("")
	n, err := r.MarkDelivered(ctx)
	done()
	in.result.Marked += n
	if err != nil {
		return fmt.Errorf("cannot mark the delivered rows: %w", err)
	}
	if n > 0 { // the relay may have been faster
		in.say("Marked %s as published.", quote.Count(n, "delivered row"))
	}
	return nil
}
