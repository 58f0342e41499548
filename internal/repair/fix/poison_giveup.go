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
func (c *corrections) giveUpRow(ctx context.Context) error {
	halt := *c.status.Halt
	plan := "permanently " + halt.Effect // unlike skip, fix does not leave the row listed for a later repair

	corrected, err := c.isCorrected(ctx, &halt)
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case err != nil: // a skip needs none of the privileges of a comparison
		plan += fmt.Sprintf(", even if it has been corrected (fix could not check that: %v)", err)
	case corrected:
		c.say("Row %s of %s has been corrected, so fix will try to publish it instead of discarding it.", halt.ID,
			halt.Table)
		err = c.fixPoison(ctx)
		open, _ := errors.AsType[*openError](err)
		if open == nil || open.refused != halt.Position {
			return err
		}
		plan += ", because " + open.why
	}
	if problem.TopicCanHelp(halt.PoisonReason) {
		plan += "; " + repeatsOthers
	}

	before := c.status
	if !c.skippable() || before.Halt.Position != halt.Position {
		return staysOpen("no rows were discarded, because the halt has changed",
			c.statusStep("to see the current halt, run"))
	}
	if err := c.confirmAndSkipHalt(ctx, plan+c.repeatsInStall()); err != nil {
		return err
	}
	c.noteDiscarded(1)
	if halt.ID != "" {
		c.say("Discarded row %s of %s.", halt.ID, halt.Table)
	}

	err = c.unlistSkipped(ctx, before)
	if err == nil && c.refresh(ctx) == nil && c.halt().Code == problem.PoisonRow {
		c.next = &sequel{problem: c.halt()}
		c.next.problem.Steps = c.stepsOfHalt()
	}
	return err
}

// isCorrected reports whether its table has a version of a halt's row that may be published.
func (c *corrections) isCorrected(ctx context.Context, halt *relay.HaltStatus) (bool, error) {
	if at := c.countedAt(ctx, halt); at >= 0 {
		return !c.count.Rows[at].State.IsLost(), nil
	}

	r, _, err := c.findCorrection(ctx, halt)
	if r != nil {
		r.Close()
	}
	return r != nil, err
}

// unlistSkipped takes a row that was given up off the list of skipped rows. The relay lists it only once it has met
// the row again, and never if the row has become publishable. before is the status at the halt.
func (in *incident) unlistSkipped(ctx context.Context, before *relay.Status) error {
	defer in.Operator.ShowProgress(waitingForRelay)()
	halt, id := before.Halt, loss.ID(before.Halt.ID)
	mayBeListed := func(why string) error {
		return staysOpen("the halt is resolved, but the row may still be listed as skipped: "+why,
			in.statusStep("to see how to resolve that, run"))
	}

	busy := time.Now() // when the relay last had work
	for deadline := busy.Add(earlierRowsWait + in.settling()); time.Now().Before(deadline); {
		c, err := in.Source.Checkpoint(ctx)
		if err != nil {
			return mayBeListed(err.Error())
		}

		if n := c.Skipped.Of(halt.Table); n != nil {
			hasOneRowWithoutID := n.Count() == 1 && (n.Unlisted == 1 || n.Key != nil)
			mayHideRow := n.LastUnlisted == n.Last || n.Key != nil
			switch {
			case n.IDs[id] > 0:
				return in.dismissBy(ctx, n.RowID(id), deadline)
			case hasOneRowWithoutID && !n.Since.Before(halt.Since):
				return in.dismissBy(ctx, n.ID(), deadline)
			case mayHideRow && !lists(before, n.ID()):
				return mayBeListed("fix cannot distinguish it from the other skipped rows")
			}
		}

		if !in.status.CaughtUp || in.status.Sink.InFlightRecords > 0 {
			busy = time.Now()
		}
		ofRow := func(s checkpoint.Skip) bool { return s.Position == halt.Position }
		passed := halt.GTID != "" && !slices.ContainsFunc(c.Skips, ofRow)
		if passed || in.status.Checkpoint.SavedAt.Sub(busy) > in.settling() {
			return nil
		}
		if err := in.refresh(ctx); err != nil {
			return err
		}
	}
	return mayBeListed("the relay has not moved past the row yet")
}

// dismissBy tries until a deadline, because the next bad row may make the relay start a new session just now.
func (in *incident) dismissBy(ctx context.Context, id string, deadline time.Time) error {
	for {
		err := in.Relay.Dismiss(ctx, id)
		if err == nil || time.Now().After(deadline) || backoff.Sleep(ctx, statusPause) != nil {
			return err
		}
	}
}

func lists(st *relay.Status, id string) bool {
	return slices.ContainsFunc(st.Problems, func(p problem.Problem) bool { return p.ID == id })
}
