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

// This file deletes the leftover rows that CompareLeftovers has found in Kafka. The sweeper, fix and redrive call it.
//
// To save memory, the comparison's Report does not keep the rows. For each row that may be deleted, it keeps one hash
// of the row's table, id and expected record. DeleteDelivered therefore reads the rows a second time, computes the
// hashes again, and deletes each row whose hash is in the report. This also protects rows that have changed. For
// example, if row 7 was found in Kafka and an application then updates its payload, the row has a new hash and is not
// deleted.

// DeleteDelivered deletes the rows that CompareLeftovers found in Kafka, or archives them if their rule has an archive.
// If the caller has called Report.GiveUp on an operator's instruction, it also deletes the rows that were not found. It
// keeps any row that has changed since the comparison. It returns the number of deleted rows, even with an error.
func (r *Report) DeleteDelivered(ctx context.Context) (int64, error) {
	if r.DeletableCount() == 0 {
		return 0, nil
	}

	// The gate must allow each DELETE, and decides by the evidence: either the rows were just found in Kafka, or an
	// operator has chosen to discard them. r.run is the comparison that produced this report.
	run, evidence := r.run, cleanup.ReadBack
	if r.leftovers.discardsRemaining {
		evidence = cleanup.GivenUp
	}

	// The deleter collects rows. Each Flush asks the gate, and then deletes the collected rows.
	options, lossesErr := run.cleanupOptionsWithLosses(ctx)
	deleter := afterpublish.NewDeleteQueue(options, run.Rows.FoldCase, evidence, run.began)
	defer deleter.Close()

	var expected expectedSet // the expected records of the current row; reused for each row
	var attempted int64      // the number of rows that were handed to the deleter

	// Read the leftover rows again, and rebuild the expected records of each row.
	err := run.source.eachLeftover(ctx, func(row *outboxread.Row) error {
		run.Progress.Count()
		if err := run.builder.buildExpected(ctx, row, &expected); err != nil {
			return err
		}

		// Compute the hash in the same way as the comparison did. If the rules have changed, the row has several expected
		// records, and the comparison may have matched any of them, so try each. take removes the hash from the report, so
		// that one hash never deletes two rows.
		table := run.Rows.TableOf(row)
		idHash := rowHash(run.tables.numberOf(table), row.ID)
		takeDeletable := func(f expectedRecord) bool { return r.leftovers.deletable.take(combineHashes(idHash, f.content)) }

		isDeletableAndUnchanged := takeDeletable(expected.expectedRecord) ||
			slices.ContainsFunc(expected.alternatives, takeDeletable)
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

	// Delete the last, partial batch.
	if err == nil {
		err = deleter.Flush(ctx)
	}

	// A row that was handed to the deleter but not deleted is still in its table, so Report.Remaining must count it.
	if remaining := &r.leftovers.remaining; err == nil && attempted > deleter.Written() {
		remaining.Count += attempted - deleter.Written()
		remaining.Example = cmp.Or(remaining.Example, "a row that MySQL refuses to delete")
	}

	// If the possible losses could not be read, the gate has blocked the DELETE, and err only says that it was blocked.
	// The read error is the cause, so it takes precedence.
	return deleter.Written(), cmp.Or(lossesErr(), err)
}

// lossesCacheTTL is how long a command uses the possible losses that it has read, before it reads them again.
const lossesCacheTTL = 10 * time.Second

// cleanupOptionsWithLosses returns a copy of the cleanup options v.Marking for use by a deleter. The gate must know
// whether a possible loss is open, because the rows may be needed to repair that loss. The gate gets the open
// losses from the options' Process function.
//
// Inside the relay, Process already returns the open losses. In a command such as fix it does not, so the copy gets a
// Process function that reads the losses from the relay's checkpoint. If that read fails, the losses are unknown, and
// the gate allows no DELETE. Process cannot return an error, so the caller gets the error of the last read from
// readErr.
func (v *Verifier) cleanupOptionsWithLosses(ctx context.Context) (_ *afterpublish.Options, readErr func() error) {
	var err error
	o := *v.Marking

	if !o.Process().Losses.Known() { // this process is a command, not the relay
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

// readLosses returns the open possible losses from the relay's checkpoint.
func (v *Verifier) readLosses(ctx context.Context) (cleanup.Losses, error) {
	c, err := v.Checkpoint(ctx)
	if err != nil {
		return cleanup.Losses{}, fmt.Errorf("reading the relay's checkpoint: %w", err)
	}
	return cleanup.OpenLosses(c.Losses), nil
}
