package fix

import (
	"context"
	"slices"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
)

// When the audit finds rows that are missing from Kafka, it opens a possible loss (loss.Loss) that lists their ids. If
// only some of those rows can be repaired, the loss stays open, and would keep reporting rows that are no longer
// missing. This file removes the repaired rows from the loss. For example, if the loss lists the ids 4, 5 and 6, and
// row 5 cannot be published, the loss afterwards lists only row 5.

// narrowLoss removes the repaired rows from a possible loss that stays open. totals is the result of an earlier
// comparison of the loss's rows with Kafka. Errors are ignored, because they only leave the loss as it is.
func (j *Job) narrowLoss(ctx context.Context, l loss.Loss, totals *verify.Report) {
	// Rows can be removed only from a loss of the audit that has the exact ids of all its rows (CanDismissPart). If no row
	// was delivered, none can have been repaired.
	if j.DryRun || !loss.CanDismissPart(l) || totals.Counts[verify.Delivered] == 0 {
		return
	}

	part := l
	part.Rows = j.repairedRowsOfLoss(ctx, l)
	if len(part.Rows) == 0 {
		return
	}

	// If a comparison is incomplete, it does not say which rows are affected. So compare the repaired rows again on their
	// own, and require the same result that would close a loss with only those rows.
	r, err := j.Source.Compare(ctx, verify.RequestForLoss(part))
	if err != nil {
		return
	}
	r.Close()
	if !allDelivered(r.Totals()) {
		return
	}

	for _, rows := range part.Rows {
		_ = j.Relay.Dismiss(ctx, loss.PartID(l.ID, rows))
	}
}

// repairedRowsOfLoss returns the rows of a loss that were published by fix, replay or verify --repair. It omits rows
// that the relay has published by itself, because such a row may be a newer row that has reused the id.
//
// If the loss identifies rows by a key of several columns and the findings do not have that whole key, no id matches.
// Such rows are resolved only when the whole loss is closed.
func (j *Job) repairedRowsOfLoss(ctx context.Context, l loss.Loss) (repaired []loss.Rows) {
	q := verify.RequestForLoss(l)
	q.ListedStatuses = []verify.Status{verify.Delivered}
	r, err := j.Source.Compare(ctx, q)
	if err != nil {
		return nil
	}
	defer r.Close()

	published := map[string][]string{} // ids by table
	err = r.Each(ctx, func(f verify.Finding) error {
		if isRepaired(&f) {
			published[f.Table] = append(published[f.Table], f.ListedID())
		}
		return nil
	})
	if err != nil {
		return nil
	}

	for _, rows := range l.Rows {
		ids := slices.DeleteFunc(published[rows.Table], func(id string) bool { return !rows.IDs.Has(id) })
		if len(ids) > 0 {
			rows.IDs = loss.NewIDs(ids...)
			repaired = append(repaired, rows)
		}
	}
	return repaired
}
