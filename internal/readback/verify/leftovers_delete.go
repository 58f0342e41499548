package verify

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/readback/outboxread"
)

// DeleteDelivered deletes or archives the rows of CompareLeftovers that Kafka has, unless they have changed since. It
// returns how many, also with an error.
func (r *Report) DeleteDelivered(ctx context.Context) (int64, error) {
	if r.Deletable() == 0 {
		return 0, nil
	}

	run, evidence := r.run, cleanup.ReadBack
	if r.leftovers.givenUp {
		evidence = cleanup.GivenUp
	}

	marking, lossesErr := run.withLosses(ctx)
	rows := afterpublish.NewDeleteQueue(marking, run.Rows.FoldCase, evidence, run.began)
	defer rows.Close()

	var d description
	var tried int64
	err := run.source.eachLeftover(ctx, func(row *outboxread.Row) error {
		run.Progress.Count()
		if err := run.builder.describe(ctx, row, &d); err != nil {
			return err
		}

		table := run.Rows.TableOf(row)
		id := rowHash(run.tables.numberOf(table), row.ID)
		found := func(f form) bool { return r.leftovers.deletable.take(combine(id, f.content)) }
		isDeletableAndUnchanged := found(d.form) || slices.ContainsFunc(d.others, found)
		if !isDeletableAndUnchanged {
			return nil
		}

		tried++
		rows.Add(ctx, table, &row.Row)
		if rows.Waiting() < markBatch {
			return nil
		}
		return rows.Flush(ctx)
	})
	if err == nil {
		err = rows.Flush(ctx)
	}

	if left := &r.leftovers.left; err == nil && tried > rows.Written() {
		left.Rows += tried - rows.Written()
		left.First = cmp.Or(left.First, "a row that MySQL refuses to delete")
	}
	return rows.Written(), cmp.Or(lossesErr(), err)
}

// lossesLife is how long a command trusts the possible losses that it has read.
const lossesLife = 10 * time.Second

// withLosses returns Marking with the open losses among its facts. The relay knows its own, and a command reads them
// from the checkpoint. readErr returns why that has failed; the losses are then unknown.
func (v *Verifier) withLosses(ctx context.Context) (_ *afterpublish.Options, readErr func() error) {
	var err error
	o := *v.Marking

	if !o.Process().Losses.Known() {
		var losses cleanup.Losses
		var read time.Time
		o.Process = func() cleanup.ProcessFacts {
			if time.Since(read) > lossesLife {
				losses, err = v.readLosses(ctx)
				read = time.Now()
			}
			return cleanup.CommandFacts(losses)
		}
	}
	return &o, func() error { return err }
}

func (v *Verifier) readLosses(ctx context.Context) (cleanup.Losses, error) {
	c, err := v.Checkpoint(ctx)
	if err != nil {
		return cleanup.Losses{}, fmt.Errorf("reading the relay's checkpoint: %w", err)
	}
	return cleanup.OpenLosses(c.Losses), nil
}
