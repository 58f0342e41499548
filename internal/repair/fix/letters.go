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

func (in *incident) fixDeadLetters(ctx context.Context) error {
	topics := []string{in.problem.Topic}
	if in.problem.Topic == "" { // the relay has not counted them yet
		var err error
		if topics, err = in.Source.DeadLetterTopics(ctx); err != nil {
			return err
		}
	}
	defer in.settleCorrected(ctx)

	var errs []error
	for _, topic := range topics {
		errs = append(errs, in.fixLettersOf(ctx, topic))
	}

	if !in.DryRun {
		Recount(ctx, in.Relay, problem.DeadLetters)
	}
	return errors.Join(errs...)
}

// fixLettersOf takes rounds for as long as they leave fewer dead letters.
func (in *incident) fixLettersOf(ctx context.Context, topic string) error {
	q, err := in.Source.OpenDeadLetters(ctx, topic)
	if err != nil {
		return err
	}
	defer q.Close()

	for before := -1; ; {
		waiting, err := listLetters(ctx, q, deadletter.State.IsPending)
		switch {
		case err != nil, waiting.count == 0:
			return err
		case before >= 0 && waiting.count >= before:
			return staysOpen("new dead letters keep arriving", in.againAfter("remove the cause of the new dead letters")...)
		}
		before = waiting.count

		r := &letterRound{incident: in, q: q, plan: letterPlan{letterList: waiting}}
		if err = r.prepare(ctx); err == nil {
			err = r.execute(ctx)
		}
		r.plan.close()
		if err != nil {
			return err
		}
	}
}

// letterRound is the work on one plan.
type letterRound struct {
	*incident

	q     DeadLetters
	plan  letterPlan
	ended int // dead letters

	// After the last pass:
	last  deadletter.Result
	stuck []*deadletter.Entry // they have failed in their turn; at most maxLookedUp
	why   error               // of the first
}

// prepare makes the plan, and first repairs the rows that cannot stand in.
func (r *letterRound) prepare(ctx context.Context) error {
	if err := r.makePlan(ctx); err != nil {
		return err
	}
	letters := r.plan.withUse(r.plan.first, rowRepaired)
	if len(letters) == 0 {
		return nil
	}
	found, err := r.repair(ctx, requestFor(letters))
	if err != nil {
		return err
	}
	r.plan.unrepaired = found.why
	return r.makePlan(ctx)
}

func (r *letterRound) makePlan(ctx context.Context) error {
	defer r.Operator.ShowProgress("")()
	p := &r.plan
	p.close()
	p.lookUp = lookUp{}

	err := p.find(ctx, r.Job, p.first, time.Time{})
	if err == nil {
		err = p.addStandIns(ctx)
	}
	p.decide(r.named())
	return err
}

// execute publishes what it can, and then asks about the rest. It returns nil if another round may get further.
func (r *letterRound) execute(ctx context.Context) error {
	if err := r.publishLetters(ctx); err != nil {
		return err
	}

	endRest := r.endUnsure
	if r.GiveUp {
		endRest = r.giveUp
	}
	if err := endRest(ctx); err != nil || r.last.Remaining() == 0 {
		return err
	}

	unread := r.plan.count > len(r.plan.first) || len(r.plan.withUse(r.stuck, rowUnread)) > 0
	hasMore := unread || len(r.plan.withUse(r.plan.first, rowLater)) > 0
	goesOn := hasMore && r.ended > 0
	if len(r.stuck) == 0 || goesOn {
		return nil
	}
	return r.staysStuck()
}

func (r *letterRound) publishLetters(ctx context.Context) error {
	if err := r.pass(ctx, true); err != nil || r.last.Resolved() == 0 {
		return err
	}

	var parts []string
	if n := r.last.Delivered; n > 0 {
		parts = append(parts, "resolve "+quote.Count(n, "dead letter")+" whose rows are already in Kafka")
	}
	if n := r.last.Published + r.last.Repaired; n > 0 {
		parts = append(parts, "publish "+quote.Count(n, "dead letter")+
			" in order (newer rows that were not parked have been published ahead of them)",
			"if a dead letter is incomplete or Kafka rejects it, publish the row from its table instead")
	}
	if agreed := r.last.Resolved() == r.last.Delivered && r.consented; !agreed {
		if err := r.agree(ctx, "%s", strings.Join(parts, "; ")); err != nil {
			return err
		}
	}

	if r.last.Delivered > 0 {
		if err := r.mark(ctx, r.plan.comparisons[0]); err != nil {
			return err
		}
	}
	return r.pass(ctx, false)
}

// endUnsure takes delivered rows for those of the dead letters, if the operator says that none was deleted unpublished.
func (r *letterRound) endUnsure(ctx context.Context) error {
	var rows []verify.Finding
	for _, e := range r.plan.withUse(r.stuck, rowUnsure) {
		rows = append(rows, verify.Finding{Table: e.Table, ID: e.ID})
		r.plan.uses[e.Location] = rowDelivered
	}
	if len(rows) == 0 {
		return nil
	}

	d, err := r.doubtOfReuse(ctx, rows)
	if err == nil {
		_, err = r.resolve(ctx, d, "resolve "+quote.Count(len(rows), "dead letter"))
	}
	if err != nil {
		return err
	}
	return r.pass(ctx, false)
}

// giveUp ends the dead letters that have failed. Each of those behind them gets its own turn first.
func (r *letterRound) giveUp(ctx context.Context) error {
	letters := slices.DeleteFunc(slices.Clone(r.stuck), func(e *deadletter.Entry) bool { return !r.plan.mayGiveUp(e) })
	if len(letters) == 0 {
		return nil
	}

	plan := fmt.Sprintf("discard %s that cannot be published: %s",
		quote.Count(len(letters), "dead letter"), namesOf(letters))
	if r.last.Blocked > 0 {
		plan += fmt.Sprintf("; then publish the %d waiting behind, and discard only those that also fail", r.last.Blocked)
	}
	if err := r.agree(ctx, "%s", plan); err != nil {
		return err
	}
	r.plan.giveUp = true
	return r.pass(ctx, false)
}

// pass gives each waiting dead letter its turn, or only foresees the result.
func (r *letterRound) pass(ctx context.Context, dryRun bool) error {
	var givenUp []*deadletter.Entry
	r.stuck, r.why = nil, nil
	report := func(e *deadletter.Entry, why error) {
		switch {
		case !e.State.IsPending():
			givenUp = append(givenUp, e)
		case len(r.stuck) == maxLookedUp:
		case len(r.stuck) == 0:
			r.stuck, r.why = []*deadletter.Entry{e}, why
		default:
			r.stuck = append(r.stuck, e)
		}
	}

	var markErr error
	repaired := func(letters []*deadletter.Entry) { markErr = errors.Join(markErr, r.markStandIns(ctx, letters)) }

	done := r.Operator.ShowProgress("processing the dead letters")
	result, err := r.q.Publish(ctx, deadletter.Plan{
		DryRun: dryRun, RepairOptions: r.plan.remedy, OnFailure: report, OnRepaired: repaired,
	})
	done()
	r.last = result
	if dryRun {
		return err
	}

	r.ended += result.Resolved()
	r.notePublished(int64(result.Repaired), "row")
	r.notePublished(int64(result.Published), "dead letter")
	if result.Published > 0 && ctx.Err() == nil {
		r.result.Marked += r.q.MarkRedriven(ctx)
		r.warnOfSmallerRows(ctx)
	}
	if errors.Is(err, deadletter.ErrMetadataFull) && len(r.stuck) > 0 {
		return r.staysStuck()
	}
	if len(givenUp) > 0 {
		r.noteDiscarded(int64(len(givenUp)))
		r.say("Discarded %s: %s.", quote.Count(len(givenUp), "dead letter"), namesOf(givenUp))
	}
	if markErr != nil {
		r.say(`Warning: cannot mark the published rows: %v. To mark them, use "outbox-relay verify --repair".`, markErr)
	}
	return err
}

// warnOfSmallerRows names the rows that were made smaller, although their topics have taken the inserted values after
// all. The relay does not list the edits of such large rows.
func (r *letterRound) warnOfSmallerRows(ctx context.Context) {
	const ownTime = 16 // bytes by which a value can differ that holds its time
	smaller := func(e *deadletter.Entry) bool {
		standIn := r.plan.remedy(e).Corrected
		return e.Reason == "too_large" && standIn != nil && int64(len(standIn.Value)+ownTime) < e.Size
	}
	if !slices.ContainsFunc(r.plan.first, smaller) {
		return
	}

	var letters []*deadletter.Entry
	_ = r.q.List(ctx, func(e *deadletter.Entry) error { // the next listing reports its error
		if e.State == deadletter.Redriven && smaller(e) {
			letters = append(letters, e)
		}
		return nil
	})
	for _, rows := range rowsOf(letters) {
		r.say("Warning: some rows of %s were published with their original values, although they have since been made "+
			"smaller.", rows.Table)
		r.Operator.ShowSteps(problem.Steps{
			problem.Run(problem.Publish, "to also publish their current values, run", r.Complete(rows.RepairCommand())),
		})
	}
}

// markWait is how long an interrupted fix may take to mark the rows that it has published.
const markWait = 2 * time.Second

func (r *letterRound) markStandIns(ctx context.Context, letters []*deadletter.Entry) error {
	acked := map[rowID]bool{}
	for _, e := range letters {
		acked[rowOf(e)], r.stoodIn[rowOf(e)] = true, true
	}

	lasting, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(markWait, cancel) })()

	tables := r.plan.comparisons[0]
	n, err := tables.MarkRepaired(lasting, func(table, id string) bool { return acked[newRowID(table, id)] })
	r.result.Marked += n
	return err
}

// staysStuck describes the first dead letter that has failed.
func (r *letterRound) staysStuck() error {
	e := r.stuck[0]
	parts := []string{fmt.Sprintf("%s cannot be published: %s",
		quote.Count(r.last.Unpublishable+r.last.Refused, "dead letter"), namesOf(r.stuck))}

	if errors.As(r.why, new(*deadletter.RefusedError)) {
		parts = append(parts, fmt.Sprintf("dead letter %s was rejected: %v", e.Location, r.why))
	} else {
		parts = append(parts, e.Location.String()+" does not contain the complete record")
	}
	if why := r.plan.whyNoRow(e); why != "" {
		parts = append(parts, why)
	}
	if r.last.Blocked > 0 {
		parts = append(parts, quote.Counted(r.last.Blocked, "later dead letter is waiting", "later dead letters are waiting")+
			", so that the order is preserved")
	}
	return staysOpen(strings.Join(parts, "; "), r.stepsFor(e)...)
}

func (r *letterRound) stepsFor(e *deadletter.Entry) problem.Steps {
	correction := correctRow
	switch use := r.plan.uses[e.Location]; {
	case use == rowNeedsID:
		return problem.Steps{r.step(problem.Publish, "to publish the row with its current values, run", "")}
	case !r.plan.mayGiveUp(e):
		return r.againAfter("wait until that condition has cleared")
	case e.ID == "":
		correction = "correct the row's topic, or insert the event again as a new row and discard the old one"
	}

	// The problem lists the steps that remove a cause before that of fix.
	listed := r.problem.Steps
	causes := max(slices.IndexFunc(listed, func(s problem.Step) bool { return s.Kind != problem.Fix })-1, 0)
	return slices.Concat(listed[:causes], r.againAfter(correction),
		problem.Steps{r.giveUpStep("to discard the dead letters that cannot be published, run")})
}

// namesOf names the rows of the first few dead letters.
func namesOf(letters []*deadletter.Entry) string {
	var names []string
	for _, e := range letters[:min(len(letters), shownRows)] {
		names = append(names, e.DescribeRow())
	}
	if len(letters) > shownRows {
		names = append(names, `and more (see "outbox-relay dead-letter list --all")`)
	}
	return strings.Join(names, ", ")
}
