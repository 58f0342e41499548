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
	if r.DeletableCount() == 0 {
		return 0, nil
	}

	run, evidence := r.run, cleanup.ReadBack
	if r.leftovers.discardsRemaining {
		evidence = cleanup.GivenUp
	}

	options, lossesErr := run.cleanupOptionsWithLosses(ctx)
	deleter := afterpublish.NewDeleteQueue(options, run.Rows.FoldCase, evidence, run.began)
	defer deleter.Close()

	var expected expectedSet
	var attempted int64
	err := run.source.eachLeftover(ctx, func(row *outboxread.Row) error {
		run.Progress.Count()
		if err := run.builder.buildExpected(ctx, row, &expected); err != nil {
			return err
		}

		table := run.Rows.TableOf(row)
		idHash := rowHash(run.tables.numberOf(table), row.ID)
		takeDeletable := func(f expectedRecord) bool { return r.leftovers.deletable.take(combineHashes(idHash, f.content)) }
		isDeletableAndUnchanged := takeDeletable(expected.expectedRecord) || slices.ContainsFunc(expected.alternatives, takeDeletable)
		if !isDeletableAndUnchanged {
			return nil
		}

		attempted++
		deleter.Add(ctx, table, &row.Row)
		if deleter.Waiting() < cleanupBatchSize {
			return nil
		}
		return deleter.Flush(ctx)
	})
	if err == nil {
		err = deleter.Flush(ctx)
	}

	if remaining := &r.leftovers.remaining; err == nil && attempted > deleter.Written() {
		remaining.Count += attempted - deleter.Written()
		remaining.Example = cmp.Or(remaining.Example, "a row that MySQL refuses to delete")
	}
	return deleter.Written(), cmp.Or(lossesErr(), err)
}

// lossesCacheTTL is how long a command trusts the possible losses that it has read.
const lossesCacheTTL = 10 * time.Second

// cleanupOptionsWithLosses returns Marking with the open losses among its facts. The relay knows its own, and a command reads them
// from the checkpoint. readErr returns why that has failed; the losses are then unknown.
func (v *Verifier) cleanupOptionsWithLosses(ctx context.Context) (_ *afterpublish.Options, readErr func() error) {
	var err error
	o := *v.Marking

	if !o.Process().Losses.Known() {
		var losses cleanup.Losses
		var readAt time.Time
		o.Process = func() cleanup.ProcessFacts {
			if time.Since(readAt) > lossesCacheTTL {
				losses, err = v.readLosses(ctx)
				readAt = time.Now()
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
