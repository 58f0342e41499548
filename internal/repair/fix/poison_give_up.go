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
	"outbox-relay/internal/support/backoff"
	"outbox-relay/relay"
)

// giveUpRow implements --give-up at a poison row. As with --all, a row that was corrected is published instead.
func (c *poisonRun) giveUpRow(ctx context.Context) error {
	halt := *c.status.Halt
	plan := "permanently " + halt.Effect // unlike skip, fix does not leave the row listed for a later repair

	corrected, err := c.isCorrected(ctx, &halt)
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case err != nil: // a skip needs none of the privileges of a comparison
		plan += fmt.Sprintf(", even if it has been corrected (fix could not check that: %v)", err)
	case corrected:
		c.printf("Row %s of %s has been corrected, so fix will try to publish it instead of discarding it.", halt.ID,
			halt.Table)
		err = c.publishPoisonRows(ctx)
		open, _ := errors.AsType[*openError](err)
		if open == nil || open.rejectedPosition != halt.Position {
			return err
		}
		plan += ", because " + open.why
	}
	if problem.TopicCanHelp(halt.PoisonReason) {
		plan += "; " + duplicatesWarning
	}

	before := c.status
	if !c.canSkipHalt() || before.Halt.Position != halt.Position {
		return staysOpen("no rows were discarded, because the halt has changed",
			c.statusStep("to see the current halt, run"))
	}
	if err := c.confirmAndSkipHalt(ctx, plan+c.stallDuplicatesWarning()); err != nil {
		return err
	}
	c.addDiscarded(1)
	if halt.ID != "" {
		c.printf("Discarded row %s of %s.", halt.ID, halt.Table)
	}

	err = c.dismissDiscardedRow(ctx, before)
	if err == nil && c.refreshStatus(ctx) == nil && c.currentHalt().Code == problem.PoisonRow {
		c.followUp = &followUp{problem: c.currentHalt()}
		c.followUp.problem.Steps = c.haltSteps()
	}
	return err
}

// isCorrected reports whether its table has a version of a halt's row that may be published.
func (c *poisonRun) isCorrected(ctx context.Context, halt *relay.HaltStatus) (bool, error) {
	if at := c.indexOfHaltedRow(ctx, halt); at >= 0 {
		return !c.count.Rows[at].State.IsLost(), nil
	}

	r, _, err := c.findCorrectedRow(ctx, halt)
	if r != nil {
		r.Close()
	}
	return r != nil, err
}

// dismissDiscardedRow takes a row that was given up off the list of skipped rows. The relay lists it only once it has met
// the row again, and never if the row has become publishable. before is the status at the halt.
func (pr *problemRun) dismissDiscardedRow(ctx context.Context, before *relay.Status) error {
	defer pr.Operator.ShowProgress(waitingForRelay)()
	halt, id := before.Halt, loss.ID(before.Halt.ID)
	mayBeListed := func(why string) error {
		return staysOpen("the halt is resolved, but the row may still be listed as skipped: "+why,
			pr.statusStep("to see how to resolve that, run"))
	}

	busy := time.Now() // when the relay last had work
	for deadline := busy.Add(earlierRowsTimeout + pr.checkpointDelay()); time.Now().Before(deadline); {
		c, err := pr.Source.Checkpoint(ctx)
		if err != nil {
			return mayBeListed(err.Error())
		}

		if list := c.Skipped.Of(halt.Table); list != nil {
			hasOneRowWithoutID := list.Count() == 1 && (list.Unlisted == 1 || list.Key != nil)
			mayHideRow := list.LastUnlisted == list.Last || list.Key != nil
			switch {
			case list.IDs[id] > 0:
				return pr.dismissWithRetry(ctx, list.RowID(id), deadline)
			case hasOneRowWithoutID && !list.Since.Before(halt.Since):
				return pr.dismissWithRetry(ctx, list.ID(), deadline)
			case mayHideRow && !hasProblem(before, list.ID()):
				return mayBeListed("fix cannot distinguish it from the other skipped rows")
			}
		}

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

// dismissWithRetry tries until a deadline, because the next bad row may make the relay start a new session just now.
func (pr *problemRun) dismissWithRetry(ctx context.Context, id string, deadline time.Time) error {
	for {
		err := pr.Relay.Dismiss(ctx, id)
		if err == nil || time.Now().After(deadline) || backoff.Sleep(ctx, statusInterval) != nil {
			return err
		}
	}
}

func hasProblem(st *relay.Status, id string) bool {
	return slices.ContainsFunc(st.Problems, func(p problem.Problem) bool { return p.ID == id })
}
