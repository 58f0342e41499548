package verify

import (
	"cmp"
	"context"
	"slices"

	"outbox-relay/internal/cleanup/mark"
	"outbox-relay/internal/readback/outboxread"
)

// DeleteDelivered deletes or archives the rows of CompareLeftovers that Kafka has, unless they have changed since. It
// returns how many, also with an error.
func (r *Report) DeleteDelivered(ctx context.Context) (int64, error) {
	if r.Deletable() == 0 {
		return 0, nil
	}
	run := r.run
	rows := mark.NewReadBack(run.Marking, run.Rows.FoldCase)
	defer rows.Close()
	var d description
	var tried int64
	err := run.eachLeftover(ctx, func(row *outboxread.Row) error {
		run.Progress.Count()
		if err := run.describe(ctx, row, &d); err != nil {
			return err
		}
		table := run.Rows.TableOf(row)
		id := rowHash(run.tableOf(table), row.ID)
		found := func(f form) bool { return r.leftovers.deletable.take(combine(id, f.content)) }
		if !found(d.form) && !slices.ContainsFunc(d.others, found) {
			return nil
		}
		tried++
		rows.Add(ctx, table, &row.Row)
		if rows.Waiting() < markBatch {
			return nil
		}
		return rows.Mark(ctx)
	})
	if err == nil {
		err = rows.Mark(ctx)
	}
	if left := &r.leftovers.left; err == nil && tried > rows.Marked() {
		left.Rows += tried - rows.Marked()
		left.First = cmp.Or(left.First, "one that the server refuses to delete")
	}
	return rows.Marked(), err
}
