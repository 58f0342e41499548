package fix

import (
	"context"
	"slices"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
)

// narrowLoss takes the repaired rows off a possible loss that stays open, so that it counts and names only the others.
// totals are those of a comparison of its rows. After an error the loss stays as it is.
func (j *Job) narrowLoss(ctx context.Context, l loss.Loss, totals *verify.Report) {
	if j.DryRun || !loss.CanDismissPart(l) || totals.Counts[verify.Delivered] == 0 {
		return
	}

	part := l
	part.Rows = j.repairedRowsOfLoss(ctx, l)
	if len(part.Rows) == 0 {
		return
	}

	// A doubt does not say which row it is about. So these rows need the proof that would close a loss of their own.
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

// repairedRowsOfLoss returns those of a loss's rows that a command has published. One that the relay has published itself
// may only have reused the id. Rows whose findings do not have their whole key are resolved only together.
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
