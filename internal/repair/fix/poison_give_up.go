package fix

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/backoff"
)

// This file implements "fix ID --give-up" for a halt at a poison row. It makes the relay skip that one row. The relay
// then puts the row on its list of skipped rows, which would be a new problem, so fix also removes the row from that
// list. A row that the operator has corrected is published instead of being discarded.

// giveUpRow discards the row at which the relay is halted, unless the row has been corrected and can be published. The
// relay must be halted at a poison row. Nothing is discarded until the operator has confirmed the text in plan, so that
// text must name every consequence.
func (c *poisonRun) giveUpRow(ctx context.Context) error {
	// Plan. Unlike the skip command, fix does not leave the row listed for a later repair, so the plan says "permanently".
	halt := *c.status.Halt
	plan := "permanently " + halt.Effect

	corrected, err := c.isCorrected(ctx, &halt)
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	// Continue without the check, because a skip needs fewer privileges than a comparison.
	case err != nil:
		plan += fmt.Sprintf(", even if it has been corrected (fix could not check that: %v)", err)
	case corrected:
		c.printf("Row %s of %s has been corrected, so fix will try to publish it instead of discarding it.",
			halt.ID, halt.Table)
		// This call also publishes the poison rows that follow, for as long as they can be published.
		err = c.publishPoisonRows(ctx)

		// Go on to discard the row only if its corrected version was rejected too. rejectedPosition is then the position of
		// this row, and not that of a later poison row.
		open, _ := errors.AsType[*openError](err)
		if open == nil || open.rejectedPosition != halt.Position {
			return err
		}
		plan += ", because " + open.why
	}
	if rejectedByKafka(&halt) {
		plan += "; " + duplicatesWarning
	}

	// Confirm and skip. The attempt to publish may have moved the relay to another halt, which the operator has not seen.
	// canSkipHalt is false if the relay is no longer halted, or if a skip would lose rows that only the spool has.
	// confirmAndSkipHalt returns an error, and skips nothing, in a dry run or if the operator declines.
	before := c.status
	if !c.canSkipHalt() || before.Halt.Position != halt.Position {
		return staysOpen("no rows were discarded, because the halt has changed", c.statusStep("to see the current halt, run"))
	}
	if err := c.confirmAndSkipHalt(ctx, plan+c.stallDuplicatesWarning()); err != nil {
		return err
	}
	c.addDiscarded(1)
	if halt.ID != "" {
		c.printf("Discarded row %s of %s.", halt.ID, halt.Table)
	}

	// Take the row off the list of skipped rows. If the relay has halted at the next poison row, show that halt too, for
	// information only.
	err = c.dismissDiscardedRow(ctx, before)
	if err == nil && c.refreshStatus(ctx) == nil && c.currentHalt().Code == problem.PoisonRow {
		c.followUp = &followUp{problem: c.currentHalt()}
		c.followUp.problem.Steps = c.haltSteps()
	}
	return err
}

// isCorrected reports whether the table has a version of a halt's row that can be published. indexOfHaltedRow searches
// the binlog for poison rows, and stores them with their states in c.count. If that search fails or does not predict
// this halt, findCorrectedRow looks the row up individually, and returns an open comparison only if the row is
// corrected. The result is false for a row without a GTID, and for a row that needs the lookup but has no id.
func (c *poisonRun) isCorrected(ctx context.Context, halt *status.Halt) (bool, error) {
	if at := c.indexOfHaltedRow(ctx, halt); at >= 0 {
		// A row is "lost" if it is still a poison row in its table, or has been deleted.
		return !c.count.Rows[at].State.IsLost(), nil
	}

	r, _, err := c.findCorrectedRow(ctx, halt)
	if r != nil {
		r.Close()
	}
	return r != nil, err
}

// dismissDiscardedRow removes a discarded row from the list of skipped rows. before is the status at the row's halt.
//
// The relay lists the row only when its next session reads the row again, so the function polls the checkpoint until
// then. If the row has become publishable in the meantime, the relay publishes the row and never lists it.
//
// Dismissing the table's whole list could discard rows that the operator still wants to repair. So the cases are:
//  1. The list has the row's id. Only that row is dismissed.
//  2. The list has a single row and began after the halt, so that row is the discarded one, whatever its id. The whole
//     list is dismissed.
//  3. The list has gained an entry that may be the row, but cannot be identified. The problem stays open.
//  4. Otherwise the row is not listed, and the loop waits until the relay has moved past the row. If the deadline comes
//     first, the problem stays open.
func (pr *problemRun) dismissDiscardedRow(ctx context.Context, before *status.Status) error {
	defer pr.Operator.ShowProgress(waitingForRelay)()
	halt, id := before.Halt, loss.ID(before.Halt.ID)
	mayBeListed := func(why string) error {
		return staysOpen("the halt is resolved, but the row may still be listed as skipped: "+why,
			pr.statusStep("to see how to resolve that, run"))
	}

	busy := time.Now() // when the relay was last seen with work to do
	for deadline := busy.Add(earlierRowsTimeout + pr.checkpointDelay()); time.Now().Before(deadline); {
		c, err := pr.Source.Checkpoint(ctx)
		if err != nil {
			return mayBeListed(err.Error())
		}

		if list := c.Skipped.Of(halt.Table); list != nil {
			hasOneRowWithoutID := list.Count() == 1 && (list.Unlisted == 1 || list.Key != nil)
			// The newest entry was counted without its id, or the list identifies its rows by other columns than the halt.
			mayHideRow := list.LastUnlisted == list.Last || list.Key != nil
			switch {
			case list.IDs[id] > 0:
				return pr.dismissWithRetry(ctx, list.RowID(id), deadline)
			case hasOneRowWithoutID && !list.Since.Before(halt.Since):
				return pr.dismissWithRetry(ctx, list.ID(), deadline)
			// A list's id changes with each entry. The status at the halt did not have this id, so the list has gained an entry
			// since, which may be the discarded row.
			case mayHideRow && !hasProblem(before, list.ID()):
				return mayBeListed("fix cannot distinguish it from the other skipped rows")
			}
		}

		// The row is not listed. Either of two signs shows that it never will be:
		//   - The relay has used up the skip, which is then gone from the checkpoint. This test applies only to a row from
		//     the binlog.
		//   - The relay has saved a checkpoint well after it became idle. checkpointDelay is how long the relay may take to
		//     save what it has just done.
		if !pr.status.CaughtUp || pr.status.Sink.InFlightRecords > 0 {
			busy = time.Now()
		}
		ofRow := func(s checkpoint.Skip) bool { return s.Position == halt.Position }
		advanced := halt.GTID != "" && !slices.ContainsFunc(c.Skips, ofRow)
		if advanced || pr.status.Checkpoint.SavedAt.Sub(busy) > pr.checkpointDelay() {
			return nil
		}
		if err := pr.refreshStatus(ctx); err != nil {
			return err
		}
	}
	return mayBeListed("the relay has not moved past the row yet")
}

// dismissWithRetry dismisses a problem, and retries until the deadline. A dismissal can fail for a moment, because the
// next poison row may be making the relay start a new session.
func (pr *problemRun) dismissWithRetry(ctx context.Context, id string, deadline time.Time) error {
	for {
		err := pr.Relay.Dismiss(ctx, id)
		if err == nil || time.Now().After(deadline) || backoff.Sleep(ctx, statusInterval) != nil {
			return err
		}
	}
}

func hasProblem(st *status.Status, id string) bool {
	return slices.ContainsFunc(st.Problems, func(p problem.Problem) bool { return p.ID == id })
}
