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

// This file carries out the plans for dead letters. A deadletter.Pass keeps their order, and stores their states.

func (pr *problemRun) resolveDeadLetters(ctx context.Context) error {
	topics := []string{pr.problem.Topic}
	if pr.problem.Topic == "" { // the relay has not counted them yet
		var err error
		if topics, err = pr.Source.DeadLetterTopics(ctx); err != nil {
			return err
		}
	}
	defer pr.closeListsOfCorrected(ctx)

	var errs []error
	for _, topic := range topics {
		errs = append(errs, pr.drainDeadLetterTopic(ctx, topic))
	}

	if !pr.DryRun {
		Recount(ctx, pr.Relay, problem.DeadLetters)
	}
	return errors.Join(errs...)
}

// drainDeadLetterTopic takes rounds for as long as they leave fewer dead letters.
func (pr *problemRun) drainDeadLetterTopic(ctx context.Context, topic string) error {
	q, err := pr.Source.OpenDeadLetters(ctx, topic)
	if err != nil {
		return err
	}
	defer q.Close()

	for before := -1; ; {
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

// deadLetterRound is the work on one plan.
type deadLetterRound struct {
	*problemRun

	queue         DeadLetters
	plan          deadLetterPlan
	resolvedCount int // dead letters

	// After the last pass:
	lastResult   deadletter.Result
	failed       []*deadletter.Entry // they have failed in their turn; at most maxBatchSize
	firstFailure error               // of the first
}

// planAndRepairRows makes the plan, and first repairs the rows that cannot stand in.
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

// publishAndClose publishes what it can, and then asks about the rest. It returns nil if another round may get further.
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

	unread := r.plan.total > len(r.plan.entries) || len(r.plan.withState(r.failed, rowUnread)) > 0
	hasMore := unread || len(r.plan.withState(r.plan.entries, rowPostponed)) > 0
	needsAnotherRound := hasMore && r.resolvedCount > 0
	if len(r.failed) == 0 || needsAnotherRound {
		return nil
	}
	return r.failureError()
}

func (r *deadLetterRound) confirmAndPublish(ctx context.Context) error {
	if err := r.applyPlan(ctx, true); err != nil || r.lastResult.Resolved() == 0 {
		return err
	}

	var parts []string
	if n := r.lastResult.Delivered; n > 0 {
		parts = append(parts, "resolve "+quote.Count(n, "dead letter")+" whose rows are already in Kafka")
	}
	if n := r.lastResult.Published + r.lastResult.Repaired; n > 0 {
		parts = append(parts, "publish "+quote.Count(n, "dead letter")+
			" in order (newer rows that were not parked have been published ahead of them)",
			"if a dead letter is incomplete or Kafka rejects it, publish the row from its table instead")
	}
	if alreadyConfirmed := r.lastResult.Resolved() == r.lastResult.Delivered && r.confirmed; !alreadyConfirmed {
		if err := r.confirm(ctx, "%s", strings.Join(parts, "; ")); err != nil {
			return err
		}
	}

	if r.lastResult.Delivered > 0 {
		if err := r.confirmAndMark(ctx, r.plan.comparisons[0]); err != nil {
			return err
		}
	}
	return r.applyPlan(ctx, false)
}

// closeMatchedByID takes delivered rows for those of the dead letters, if the operator says that none was deleted unpublished.
func (r *deadLetterRound) closeMatchedByID(ctx context.Context) error {
	var rows []verify.Finding
	for _, e := range r.plan.withState(r.failed, rowMatchedByID) {
		rows = append(rows, verify.Finding{Table: e.Table, ID: e.ID})
		r.plan.states[e.Location] = rowDelivered
	}
	if len(rows) == 0 {
		return nil
	}

	risk, err := r.reusedIDRisk(ctx, rows)
	if err == nil {
		_, err = r.confirmRisk(ctx, risk, "resolve "+quote.Count(len(rows), "dead letter"))
	}
	if err != nil {
		return err
	}
	return r.applyPlan(ctx, false)
}

// discardFailed ends the dead letters that have failed. Each of those behind them gets its own turn first.
func (r *deadLetterRound) discardFailed(ctx context.Context) error {
	entries := slices.DeleteFunc(slices.Clone(r.failed), func(e *deadletter.Entry) bool { return !r.plan.mayDiscard(e) })
	if len(entries) == 0 {
		return nil
	}

	plan := fmt.Sprintf("discard %s that cannot be published: %s",
		quote.Count(len(entries), "dead letter"), describeDeadLetters(entries))
	if r.lastResult.Blocked > 0 {
		plan += fmt.Sprintf("; then publish the %d waiting behind, and discard only those that also fail", r.lastResult.Blocked)
	}
	if err := r.confirm(ctx, "%s", plan); err != nil {
		return err
	}
	r.plan.giveUp = true
	return r.applyPlan(ctx, false)
}

// applyPlan gives each waiting dead letter its turn, or only foresees the result.
func (r *deadLetterRound) applyPlan(ctx context.Context, dryRun bool) error {
	var discarded []*deadletter.Entry
	r.failed, r.firstFailure = nil, nil
	report := func(e *deadletter.Entry, why error) {
		switch {
		case !e.State.IsPending():
			discarded = append(discarded, e)
		case len(r.failed) == maxBatchSize:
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
		DryRun: dryRun, RepairOptions: r.plan.remedy, OnFailure: report, OnRepaired: repaired,
	})
	done()
	r.lastResult = result
	if dryRun {
		return err
	}

	r.resolvedCount += result.Resolved()
	r.addPublished(int64(result.Repaired), "row")
	r.addPublished(int64(result.Published), "dead letter")
	if result.Published > 0 && ctx.Err() == nil {
		r.result.Marked += r.queue.MarkRedriven(ctx)
		r.warnOfSmallerRows(ctx)
	}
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

// warnOfSmallerRows names the rows that were made smaller, although their topics have taken the inserted values after
// all. The relay does not list the edits of such large rows.
func (r *deadLetterRound) warnOfSmallerRows(ctx context.Context) {
	const timestampSlack = 16 // bytes by which a value can differ that holds its time
	smaller := func(e *deadletter.Entry) bool {
		tableVersion := r.plan.remedy(e).Corrected
		return e.Reason == "too_large" && tableVersion != nil && int64(len(tableVersion.Value)+timestampSlack) < e.Size
	}
	if !slices.ContainsFunc(r.plan.entries, smaller) {
		return
	}

	var entries []*deadletter.Entry
	_ = r.queue.List(ctx, func(e *deadletter.Entry) error { // the next listing reports its error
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

// markGracePeriod is how long an interrupted fix may take to mark the rows that it has published.
const markGracePeriod = 2 * time.Second

func (r *deadLetterRound) markPublishedRows(ctx context.Context, entries []*deadletter.Entry) error {
	acked := map[rowID]bool{}
	for _, e := range entries {
		acked[rowIDOf(e)], r.publishedFromTable[rowIDOf(e)] = true, true
	}

	markCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(markGracePeriod, cancel) })()

	tables := r.plan.comparisons[0]
	n, err := tables.MarkRepaired(markCtx, func(table, id string) bool { return acked[newRowID(table, id)] })
	r.result.Marked += n
	return err
}

// failureError describes the first dead letter that has failed.
func (r *deadLetterRound) failureError() error {
	e := r.failed[0]
	parts := []string{fmt.Sprintf("%s cannot be published: %s",
		quote.Count(r.lastResult.Unpublishable+r.lastResult.Refused, "dead letter"), describeDeadLetters(r.failed))}

	if errors.As(r.firstFailure, new(*deadletter.RefusedError)) {
		parts = append(parts, fmt.Sprintf("dead letter %s was rejected: %v", e.Location, r.firstFailure))
	} else {
		parts = append(parts, e.Location.String()+" does not contain the complete record")
	}
	if why := r.plan.whyRowUnusable(e); why != "" {
		parts = append(parts, why)
	}
	if r.lastResult.Blocked > 0 {
		parts = append(parts, quote.Counted(r.lastResult.Blocked, "later dead letter is waiting", "later dead letters are waiting")+
			", so that the order is preserved")
	}
	return staysOpen(strings.Join(parts, "; "), r.failureSteps(e)...)
}

func (r *deadLetterRound) failureSteps(e *deadletter.Entry) problem.Steps {
	correction := correctRowAdvice
	switch state := r.plan.states[e.Location]; {
	case state == rowNeedsProblemID:
		return problem.Steps{r.fixStep(problem.Publish, "to publish the row with its current values, run", "")}
	case !r.plan.mayDiscard(e):
		return r.rerunSteps("wait until that condition has cleared")
	case e.ID == "":
		correction = "correct the row's topic, or insert the event again as a new row and discard the old one"
	}

	// The problem lists the steps that remove a cause before that of fix.
	listed := r.problem.Steps
	causes := max(slices.IndexFunc(listed, func(s problem.Step) bool { return s.Kind != problem.Fix })-1, 0)
	return slices.Concat(listed[:causes], r.rerunSteps(correction),
		problem.Steps{r.giveUpStep("to discard the dead letters that cannot be published, run")})
}

// describeDeadLetters names the rows of the first few dead letters.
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
