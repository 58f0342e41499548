package fix

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/quote"
)

// This file resolves dead_letters. A dead letter is resolved when its own record is redriven, when its row is published
// from the table instead, when its row turns out to be in Kafka already, or when the operator discards it.
//
// fix works in rounds, to limit its memory. Each round looks up the rows of a batch of dead letters, makes a
// deadLetterPlan, and has DeadLetters.Publish apply the plan. Publish goes through all pending dead letters in order,
// including those beyond the batch, whose rows the plan has not looked up.

// resolveDeadLetters resolves the pending dead letters of the problem's topic.
func (pr *problemRun) resolveDeadLetters(ctx context.Context) error {
	topics := []string{pr.problem.Topic}
	// The problem has no topic if the relay has not counted the dead letters yet.
	if pr.problem.Topic == "" {
		var err error
		if topics, err = pr.Source.DeadLetterTopics(ctx); err != nil {
			return err
		}
	}
	// The UPDATEs with which the operator corrected rows may have put those rows on row lists. closeListsOfCorrected
	// closes the long ones, if this run has published anything.
	defer pr.closeListsOfCorrected(ctx)

	// Plan, confirm, publish and verify. Each round of drainDeadLetterTopic performs these steps.
	var errs []error
	for _, topic := range topics {
		errs = append(errs, pr.drainDeadLetterTopic(ctx, topic))
	}

	// Close. The problem disappears when the relay counts no pending dead letters.
	if !pr.DryRun {
		Recount(ctx, pr.Relay, problem.DeadLetters)
	}
	return errors.Join(errs...)
}

// drainDeadLetterTopic runs rounds until the topic has no pending dead letters. It stops early if a round fails, or
// does not reduce their number.
func (pr *problemRun) drainDeadLetterTopic(ctx context.Context, topic string) error {
	q, err := pr.Source.OpenDeadLetters(ctx, topic)
	if err != nil {
		return err
	}
	defer q.Close()

	// before is the number of pending dead letters at the start of the previous round, or -1 in the first round.
	for before := -1; ; {
		// Listing the pending dead letters also verifies the result of the previous round.
		waiting, err := listDeadLetters(ctx, q, deadletter.State.IsPending)
		switch {
		case err != nil, waiting.total == 0:
			return err
		case before >= 0 && waiting.total >= before:
			return staysOpen("new dead letters keep arriving", pr.rerunSteps("remove the cause of the new dead letters")...)
		}
		before = waiting.total

		r := &deadLetterRound{problemRun: pr, queue: q, plan: deadLetterPlan{deadLetterBatch: waiting}}
		if err = r.planAndRepairRows(ctx); err == nil {
			err = r.publishAndClose(ctx)
		}
		r.plan.close()
		if err != nil {
			return err
		}
	}
}

// deadLetterRound is the state of one round, which makes and applies a plan for one batch of dead letters.
type deadLetterRound struct {
	*problemRun

	queue         DeadLetters
	plan          deadLetterPlan
	resolvedCount int // the number of dead letters that this round has resolved

	// These fields describe the latest call of applyPlan, which may be a dry run. In contrast, problemRun.result has the
	// totals for the whole problem.
	lastResult   deadletter.Result
	failed       []*deadletter.Entry // dead letters that were rejected or are incomplete; at most maxBatchSize
	firstFailure error               // why failed[0] has failed
}

// planAndRepairRows makes the round's plan. Some rows cannot be sent in place of their dead letters (rowNeedsRepair).
// For example, a correction has changed a row's key, and the dead letter's offset says nothing about the order within
// the new key. The function publishes those rows from their tables first, and then plans again, so that the plan sees
// them as delivered.
func (r *deadLetterRound) planAndRepairRows(ctx context.Context) error {
	if err := r.makePlan(ctx); err != nil {
		return err
	}

	entries := r.plan.withState(r.plan.entries, rowNeedsRepair)
	if len(entries) == 0 {
		return nil
	}
	found, err := r.publishAndVerify(ctx, tableRowsRequest(entries))
	if err != nil {
		return err
	}

	r.plan.whyUnrepaired = found.why
	return r.makePlan(ctx)
}

// makePlan looks up the rows of the batch and classifies them. It replaces any earlier plan of this round.
func (r *deadLetterRound) makePlan(ctx context.Context) error {
	defer r.Operator.ShowProgress("")()
	p := &r.plan
	p.close()
	p.rowLookup = rowLookup{}

	err := p.findRows(ctx, r.Job, p.entries, time.Time{})
	if err == nil {
		err = p.addTableVersions(ctx)
	}
	p.classifyRows(r.chosenByID())
	return err
}

// publishAndClose publishes the dead letters that can be published, and then asks the operator about the others. It
// returns nil if none remain, or if another round may make progress.
func (r *deadLetterRound) publishAndClose(ctx context.Context) error {
	if err := r.confirmAndPublish(ctx); err != nil {
		return err
	}

	closeRemaining := r.closeMatchedByID
	if r.GiveUp {
		closeRemaining = r.discardFailed
	}
	if err := closeRemaining(ctx); err != nil || r.lastResult.Remaining() == 0 {
		return err
	}

	// A failure is not final if this round has made progress, and has left some rows for the next round. That is the case
	// if the topic has more pending dead letters than fit into the batch, if the record of a failed dead letter's row was
	// not built (rowRecordNotBuilt), or if a row had to wait for older dead letters with its key (rowPostponed).
	unread := r.plan.total > len(r.plan.entries) || len(r.plan.withState(r.failed, rowRecordNotBuilt)) > 0
	hasMore := unread || len(r.plan.withState(r.plan.entries, rowPostponed)) > 0
	needsAnotherRound := hasMore && r.resolvedCount > 0
	if len(r.failed) == 0 || needsAnotherRound {
		return nil
	}
	return r.failureError()
}

// confirmAndPublish shows what the plan would do, asks the operator to confirm, and applies the plan.
func (r *deadLetterRound) confirmAndPublish(ctx context.Context) error {
	// A dry run provides the numbers for the plan. If nothing can be resolved, there is nothing to confirm, and the caller
	// continues with the failures that the dry run has predicted.
	if err := r.applyPlan(ctx, asDryRun); err != nil || r.lastResult.Resolved() == 0 {
		return err
	}

	var parts []string
	if n := r.lastResult.Delivered; n > 0 {
		parts = append(parts, "resolve "+quote.Count(n, "dead letter")+" whose rows are already in Kafka")
	}
	if n := r.lastResult.Published + r.lastResult.Repaired; n > 0 {
		parts = append(parts, "publish "+quote.Count(n, "dead letter")+
			" in order (newer rows that were not parked have been published ahead of them)",
			"if a dead letter is incomplete or Kafka rejects it, publish the row from its table or the binlog instead")
	}

	// Do not ask again if the operator has already confirmed a plan and nothing more will be sent. Nothing is sent if
	// every dead letter that would be resolved counts as Delivered, which means that its row is in Kafka already.
	if alreadyConfirmed := r.lastResult.Resolved() == r.lastResult.Delivered && r.confirmed; !alreadyConfirmed {
		if err := r.confirm(ctx, "%s", strings.Join(parts, "; ")); err != nil {
			return err
		}
	}

	// Rows that are in Kafka may still be pending or marked as failed in their tables, so mark them as published.
	// comparisons[0] is the comparison of the rows that are still in their tables.
	if r.lastResult.Delivered > 0 {
		if err := r.confirmAndMark(ctx, r.plan.comparisons[0]); err != nil {
			return err
		}
	}
	return r.applyPlan(ctx, forReal)
}

// closeMatchedByID handles the failed dead letters for which Kafka has a row with the same id, but nothing shows that
// it is the same row. It resolves them if the operator states that no unpublished rows were deleted, because the ids
// then cannot have been reused.
func (r *deadLetterRound) closeMatchedByID(ctx context.Context) error {
	var rows []verify.Finding
	for _, e := range r.plan.withState(r.failed, rowMatchedByID) {
		// The new state takes effect only in applyPlan below, which is not reached unless the operator agrees.
		rows = append(rows, verify.Finding{Table: e.Table, ID: e.ID})
		r.plan.states[e.Location] = rowDelivered
	}
	if len(rows) == 0 {
		return nil
	}

	// confirmRisk asks whether unpublished rows could have been deleted. It returns an error if the risk remains.
	risk, err := r.reusedIDRisk(ctx, rows)
	if err == nil {
		_, err = r.confirmRisk(ctx, risk, "resolve "+quote.Count(len(rows), "dead letter"))
	}
	if err != nil {
		return err
	}
	return r.applyPlan(ctx, forReal)
}

// discardFailed implements --give-up. It asks the operator to confirm, and applies the plan again with permission to
// discard. The dead letters that were blocked behind a discarded one are tried first, and are discarded only if they
// fail too.
func (r *deadLetterRound) discardFailed(ctx context.Context) error {
	entries := slices.DeleteFunc(slices.Clone(r.failed), func(e *deadletter.Entry) bool { return !r.plan.mayDiscard(e) })
	if len(entries) == 0 {
		return nil
	}

	plan := fmt.Sprintf("discard %s that cannot be published: %s",
		quote.Count(len(entries), "dead letter"), describeDeadLetters(entries))
	// Blocked counts the dead letters that were not tried, because they are postponed or an earlier one is still pending.
	if r.lastResult.Blocked > 0 {
		plan += fmt.Sprintf("; then publish the %d waiting behind, and discard only those that also fail",
			r.lastResult.Blocked)
	}
	if err := r.confirm(ctx, "%s", plan); err != nil {
		return err
	}
	r.plan.giveUp = true
	return r.applyPlan(ctx, forReal)
}

// These are the values for the parameter dryRun of applyPlan and of DeadLetters.Resolve.
const asDryRun, forReal = true, false

// applyPlan tries to resolve each pending dead letter in order, and records the outcome in r. With dryRun, it only
// predicts the outcome, and changes nothing. A round calls applyPlan up to three times: as a dry run (with or without
// --dry-run), after the operator has confirmed the plan, and after the operator has agreed to resolve or discard failed
// dead letters.
func (r *deadLetterRound) applyPlan(ctx context.Context, dryRun bool) error {
	var discarded []*deadletter.Entry
	r.failed, r.firstFailure = nil, nil
	report := func(e *deadletter.Entry, why error) {
		switch {
		case !e.State.IsPending(): // the dead letter has failed and was discarded
			discarded = append(discarded, e)
		case len(r.failed) == maxBatchSize: // keep no more entries, to limit memory
		case len(r.failed) == 0:
			r.failed, r.firstFailure = []*deadletter.Entry{e}, why
		default:
			r.failed = append(r.failed, e)
		}
	}

	var markErr error
	repaired := func(entries []*deadletter.Entry) { markErr = errors.Join(markErr, r.markPublishedRows(ctx, entries)) }

	done := r.Operator.ShowProgress("processing the dead letters")
	result, err := r.queue.Publish(ctx, deadletter.Plan{
		DryRun: dryRun, RepairOptions: r.plan.repairOptionsFor, OnFailure: report, OnRepaired: repaired,
	})
	done()
	r.lastResult = result
	if dryRun {
		return err
	}

	r.resolvedCount += result.Resolved()
	// Repaired dead letters were usually replaced by their rows. Published dead letters were redriven with their own
	// records.
	r.addPublished(int64(result.Repaired), "row")
	r.addPublished(int64(result.Published), "dead letter")
	if result.Published > 0 && ctx.Err() == nil {
		r.result.Marked += r.queue.MarkRedriven(ctx)
		r.warnOfUnpublishedCorrections(ctx)
	}
	// The states of dead letters that are resolved behind a pending one are stored in the consumer group's offset
	// metadata, whose size is limited. If it is full, report the failed dead letters instead, because resolving those
	// frees the space.
	if errors.Is(err, deadletter.ErrMetadataFull) && len(r.failed) > 0 {
		return r.failureError()
	}
	if len(discarded) > 0 {
		r.addDiscarded(int64(len(discarded)))
		r.printf("Discarded %s: %s.", quote.Count(len(discarded), "dead letter"), describeDeadLetters(discarded))
	}
	if markErr != nil {
		r.printf(`Warning: cannot mark the published rows: %v. To mark them, use "outbox-relay verify --repair".`, markErr)
	}
	return err
}

// warnOfUnpublishedCorrections warns if an oversized row was redriven with its original values, although the operator
// has made the row smaller in its table. That happens if the topic's limit was raised too. The relay does not report
// UPDATEs of such large rows, so the operator would otherwise not learn that the correction is unpublished.
func (r *deadLetterRound) warnOfUnpublishedCorrections(ctx context.Context) {
	// A value that contains a timestamp can differ by this many bytes without having been edited.
	const timestampSlack = 16
	// smaller reports whether a dead letter was too large, and the table's version of its row is clearly smaller than the
	// size that the dead letter records.
	smaller := func(e *deadletter.Entry) bool {
		tableVersion := r.plan.repairOptionsFor(e).Corrected
		return e.Reason == "too_large" && tableVersion != nil && int64(len(tableVersion.Value)+timestampSlack) < e.Size
	}
	if !slices.ContainsFunc(r.plan.entries, smaller) {
		return
	}

	var entries []*deadletter.Entry
	// An error is ignored here, because the next round lists the dead letters again and reports it.
	_ = r.queue.List(ctx, func(e *deadletter.Entry) error {
		if e.State == deadletter.Redriven && smaller(e) {
			entries = append(entries, e)
		}
		return nil
	})
	for _, rows := range deadLetterRows(entries) {
		r.printf("Warning: some rows of %s were published with their original values, although they have since been made "+
			"smaller.", rows.Table)
		r.Operator.ShowSteps(problem.Steps{
			problem.Run(problem.Publish, "to also publish their current values, run", r.CompleteCommand(rows.RepairCommand())),
		})
	}
}

// markGracePeriod is how long fix continues to mark published rows after it has been interrupted.
const markGracePeriod = 2 * time.Second

// markPublishedRows marks the rows that were published from their tables in place of the given dead letters. It is
// called before the new states of the dead letters are stored. If fix is killed in between, the dead letters are still
// pending, and the next run finds their rows in Kafka.
func (r *deadLetterRound) markPublishedRows(ctx context.Context, entries []*deadletter.Entry) error {
	acked := map[rowID]bool{}
	for _, e := range entries {
		acked[rowIDOf(e)], r.publishedFromTable[rowIDOf(e)] = true, true
	}

	// markCtx is canceled markGracePeriod after ctx, so that an interrupt does not leave published rows unmarked.
	markCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(markGracePeriod, cancel) })()

	tables := r.plan.comparisons[0] // the comparison of the rows that are still in their tables
	n, err := tables.MarkRepaired(markCtx, func(table, id string) bool { return acked[newRowID(table, id)] })
	r.result.Marked += n
	return err
}

// failureError returns the error that keeps the problem open. It explains why the first failed dead letter could not be
// published, either from its own record or from its row. r.failed must not be empty.
func (r *deadLetterRound) failureError() error {
	e := r.failed[0]
	parts := []string{fmt.Sprintf("%s cannot be published: %s",
		quote.Count(r.lastResult.Unpublishable+r.lastResult.Refused, "dead letter"), describeDeadLetters(r.failed))}

	// A dead letter fails either because its record was rejected, or because it has no complete record to send.
	if errors.As(r.firstFailure, new(*deadletter.RefusedError)) {
		parts = append(parts, fmt.Sprintf("dead letter %s was rejected: %v", e.Location, r.firstFailure))
	} else {
		parts = append(parts, e.Location.String()+" does not contain the complete record")
	}
	if why := r.plan.whyRowUnusable(e); why != "" {
		parts = append(parts, why)
	}
	if r.lastResult.Blocked > 0 {
		waiting := quote.Counted(r.lastResult.Blocked, "later dead letter is waiting", "later dead letters are waiting")
		parts = append(parts, waiting+", so that the order is preserved")
	}
	return staysOpen(strings.Join(parts, "; "), r.failureSteps(e)...)
}

// failureSteps returns the steps that the operator can take for a failed dead letter.
func (r *deadLetterRound) failureSteps(e *deadletter.Entry) problem.Steps {
	correction := correctRowAdvice
	switch state := r.plan.states[e.Location]; {
	case state == rowNeedsProblemID:
		return problem.Steps{r.fixStep(problem.Publish, "to publish the row with its current values, run", "")}
	// The row may still resolve the dead letter in a later run, for example once it can be checked, so --give-up is not
	// offered.
	case !r.plan.mayDiscard(e):
		return r.rerunSteps("wait until that condition has cleared")
	// The dead letter does not identify its row, so fix could not find a corrected version.
	case e.ID == "":
		correction = "correct the row's topic, or insert the event again as a new row and discard the old one"
	}

	// The problem's own steps begin with those of the kind Fix. The last of these runs fix, and the earlier ones remove a
	// cause, such as a size limit. Keep only the earlier ones.
	listed := r.problem.Steps
	causes := max(slices.IndexFunc(listed, func(s problem.Step) bool { return s.Kind != problem.Fix })-1, 0)
	return slices.Concat(listed[:causes], r.rerunSteps(correction),
		problem.Steps{r.giveUpStep("to discard the dead letters that cannot be published, run")})
}

// describeDeadLetters lists the rows of the first few dead letters, for a message.
func describeDeadLetters(entries []*deadletter.Entry) string {
	var names []string
	for _, e := range entries[:min(len(entries), maxShownRows)] {
		names = append(names, e.DescribeRow())
	}
	if len(entries) > maxShownRows {
		names = append(names, `and more (see "outbox-relay dead-letter list --all")`)
	}
	return strings.Join(names, ", ")
}
