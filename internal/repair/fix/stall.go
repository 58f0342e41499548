package fix

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/internal/poisonrows"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay"
)

// Rows that name a wrong topic stall it, and correcting them in their table does not change their INSERTs. So fix skips
// the topic, publishes the table's rows, and closes the list that the skip has made. If it is interrupted, that list
// has the rows. A permit would need a halt, and could not restore the order: later rows have reached the right topic.

// resolveStalledTopic ends a stall whose rows are all corrected, or under --give-up drops the others. Often the topic is right,
// and only has to be created. So it counts before it skips, and a fix of all problems leaves stalls alone.
func (pr *problemRun) resolveStalledTopic(ctx context.Context) error {
	switch {
	case !pr.canSkipTopic(), pr.status.Snapshot != nil:
		return pr.leaveToOperator()
	case !pr.chosenByID():
		return staysOpen("fix works on a stalled topic only if you give it the problem's id", pr.problem.Steps.Shown()...)
	case pr.status.Halt != nil && !pr.haltAwaitsStall(), !pr.status.PausedSince.IsZero():
		return staysOpen("the relay cannot reread the waiting rows while it is halted or paused",
			pr.rerunSteps("resolve the halt or resume the relay first")...)
	case pr.Config.Source.Polls() && pr.GiveUp:
		return pr.giveUpPolledStall(ctx)
	case pr.Config.Source.Polls(): // a restart reads the corrections
		return pr.leaveToOperator()
	}

	count, err := pr.planStall(ctx)
	if err != nil {
		return err
	}

	before, err := pr.confirmTopicSkip(ctx, describeStallPlan(count))
	if err != nil {
		return err
	}
	deferred := pr.rowsWithDeferredCleanup(ctx)
	if err := pr.includeNewlyCorrected(ctx, count.Rows); err != nil {
		return err
	}

	if err := pr.skipTopic(ctx, before, &poisonrows.Permit{Rows: count.Rows, Through: count.Through}); err != nil {
		return err
	}

	corrected := count.Rows.In(poisonrows.Corrected)
	pr.cleanupRows = outboxread.NewIDSelection(slices.Concat(corrected, deferred).ByTable()...)
	risk, err := pr.publishStalledRows(ctx, corrected)

	if err == nil && risk.isZero() {
		err = pr.closeStallLists(ctx, before, count.Rows)
	}
	if err == nil && len(deferred) > 0 {
		err = pr.markDeferred(ctx, deferred)
	}
	pr.closeListsOfCorrected(ctx)
	return cmp.Or(err, pr.reportStallRemainder(ctx, before, risk))
}

// giveUpPolledStall has a polling relay read the waiting rows again. It publishes the corrected ones, and skips the others.
func (pr *problemRun) giveUpPolledStall(ctx context.Context) error {
	waiting := pr.problem.Rows.Count
	plan := "permanently discard " + quote.Count(waiting, "waiting row") + ", except any that you have corrected"

	before, err := pr.confirmTopicSkip(ctx, plan)
	if err != nil {
		return err
	}
	if err := pr.refreshStatus(ctx); err != nil {
		return err
	}
	if now, _ := findCurrentProblem(pr.status, pr.problem); now.Rows.Count > waiting {
		return pr.stallGrewError()
	}

	if err := pr.skipTopic(ctx, before, nil); err != nil {
		return err
	}

	c, err := pr.Source.Checkpoint(ctx)
	if err != nil {
		return err
	}
	planned := skippedCount(c)-skippedCount(before) <= waiting
	for _, n := range newSkippedLists(before, c) {
		if planned && slices.Equal(n.Reasons, []rowlist.Reason{"topic_skipped"}) {
			err = errors.Join(err, pr.Relay.Dismiss(ctx, n.ID()))
			pr.addDiscarded(n.Count())
		}
	}
	return cmp.Or(err, pr.reportStallRemainder(ctx, before, lossRisk{}))
}

// canSkipTopic reports whether the relay offers to skip the problem's topic. It does not during an outage, or while
// it holds the only copy of waiting rows.
func (pr *problemRun) canSkipTopic() bool {
	return pr.status.Stall != nil && slices.ContainsFunc(pr.status.Stall.Topics, func(t relay.StalledTopic) bool {
		return t.Topic == pr.problem.Topic && t.SkipCommand != ""
	})
}

// planStall returns the waiting rows, if a skip would lose none that the operator has not given up.
func (pr *problemRun) planStall(ctx context.Context) (*poisonrows.Count, error) {
	done := pr.Operator.ShowProgress("counting the waiting rows")
	count, err := pr.Source.CountStalled(ctx, pr.problem.Topic)
	done()
	if err != nil {
		return nil, fmt.Errorf("cannot count the waiting rows: %w", err)
	}

	count.Rows = slices.DeleteFunc(count.Rows, pr.isAfterHalt)
	switch {
	case len(count.Rows) == 0: // they are a snapshot's, or the file has other rules than the relay
		return nil, pr.leaveToOperator()
	case len(count.Rows.In(poisonrows.Corrected)) == 0 && !pr.GiveUp:
		return nil, staysOpen("none of the waiting rows has been corrected to use another topic",
			pr.problem.Steps.Shown()...)
	}

	pr.printCount(count, 0, "waiting for topic "+pr.problem.Topic)
	if lost := len(count.Rows.Lost()); lost > 0 && !pr.GiveUp {
		why := "nothing was changed, because " + quote.Counted(lost, "waiting row is", "waiting rows are") +
			" not corrected"
		return nil, staysOpen(why, pr.problem.Steps.Shown()...)
	}

	corrected := count.Rows.In(poisonrows.Corrected)
	found, err := pr.compareCorrectedRows(ctx, corrected, false)
	for _, row := range corrected {
		if f := found[row.Insert]; f.NoTopic {
			return nil, missingTopicError(&row, &f, problem.Steps{pr.fixStep(problem.Publish, "then run", "")})
		}
	}
	return count, err
}

// includeNewlyCorrected spares the rows that were corrected while the plan waited for consent.
func (pr *problemRun) includeNewlyCorrected(ctx context.Context, rows poisonrows.Rows) error {
	if len(rows.In(poisonrows.StillPoison)) == 0 {
		return nil
	}
	now, err := pr.Source.CountStalled(ctx, pr.problem.Topic)
	if err != nil {
		return err
	}

	for i, r := range now.Rows[:min(len(now.Rows), len(rows))] {
		if r.Insert == rows[i].Insert && r.State == poisonrows.Corrected {
			rows[i] = r
		}
	}
	return nil
}

func (pr *problemRun) stallGrewError() error {
	return staysOpen("more rows are now waiting for the topic",
		pr.rerunSteps("stop the application from writing such rows, and correct the existing ones")...)
}

func describeStallPlan(count *poisonrows.Count) string {
	parts := []string{"stop waiting for that topic"}
	if n := len(count.Rows.In(poisonrows.Corrected)); n > 0 {
		parts = append(parts, "publish "+quote.Count(n, "corrected row")+
			", which will arrive after any newer rows with the same keys")
	}
	if n := len(count.Rows.Lost()); n > 0 {
		parts = append(parts, "permanently discard "+quote.Count(n, "row"))
	}
	if count.HasMore {
		parts = append(parts, "list the remaining waiting rows, which fix has not counted, as skipped")
	}
	return strings.Join(parts, "; ")
}

// publishStalledRows publishes the corrected rows that Kafka lacks.
func (pr *problemRun) publishStalledRows(ctx context.Context, rows poisonrows.Rows) (risk lossRisk, _ error) {
	for some := range slices.Chunk(rows, maxComparedIDs) {
		found, err := pr.publishAndVerify(ctx, correctedRowsRequest(some))
		if err != nil {
			return risk, err
		}

		if len(found.repairedIDs) == len(some) { // then a doubt is about other rows, such as a halt's
			pr.rememberPublished(some)
			continue
		}
		if len(found.relayed) > 0 {
			risk = risk.plus(lossRisk{why: "a newer row has reused the id " + found.relayed[0].ID})
		}
		risk = risk.plus(found.lossRisk)
	}
	return risk, nil
}
