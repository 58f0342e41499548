package fix

import (
	"context"
	"errors"
	"fmt"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/stored"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/report"
	"outbox-relay/relay"
)

// incident is the work on one problem.
type incident struct {
	*Job

	status  *relay.Status
	problem problem.Problem
	result  Result
	next    *sequel // may be nil

	consented bool                    // the operator has agreed to a plan
	only      *outboxread.IDSelection // the rows to clean up; nil for all

	discarded int64               // the rows that it is known to have discarded
	endRepair func(report.Repair) // tells the relay's log the result; nil until the operator has agreed
}

// sequel is a problem that has come to light through the work on another.
type sequel struct {
	problem problem.Problem
	// why says why it stays open. It is empty for one that is only shown, because it holds nothing up.
	why string
}

// Result is the JSON of fix, for one problem.
type Result struct {
	Source    string        `json:"source"`
	ID        string        `json:"id"`
	Code      problem.Code  `json:"code"`
	Closed    bool          `json:"closed"`
	GaveUp    bool          `json:"gave_up"`
	DryRun    bool          `json:"dry_run"`
	Plan      []string      `json:"plan,omitempty"`
	Published int64         `json:"published"`
	Marked    int64         `json:"marked"`
	Deleted   int64         `json:"deleted"`
	Why       string        `json:"why,omitempty"` // it is still open
	Steps     problem.Steps `json:"steps,omitempty"`
	// NothingDeleted is set if closing it rests on the operator's word that no row was deleted.
	NothingDeleted bool `json:"nothing_deleted,omitempty"`
}

// openError says why a problem stays open, and what the operator can do.
type openError struct {
	why   string
	steps problem.Steps
	// refused is the position of a corrected row that Kafka does not take either, if that is the cause.
	refused string
}

func (e *openError) Error() string { return e.why }

func staysOpen(why string, steps ...problem.Step) error { return &openError{why: why, steps: steps} }

func isOpen(err error) bool { return errors.As(err, new(*openError)) }

// These need no step, because the operator has chosen to stop.
var (
	errDryRun   = staysOpen("this is a dry run")
	errDeclined = staysOpen("you declined the plan")
)

// staleID is an error about a problem's id. The problem may have grown, and so have got another.
type staleID struct{ error }

func (e staleID) Unwrap() error { return e.error }

// maxRounds bounds how often fix follows a problem that keeps growing.
const maxRounds = 5

func (in *incident) fix(ctx context.Context) error {
	in.Operator.ShowProblem(in.problem)
	began := time.Now()
	err := in.work(ctx)

	// A row that was corrected in its table is listed as changed too. A halt and a stall have settled their own.
	if in.result.Published > 0 && in.problem.Code != problem.PoisonRow && in.problem.Code != problem.TopicStalled {
		in.settleOthers(ctx, began)
	}
	if err == nil {
		in.cleanUp(ctx)
		Recount(ctx, in.Relay, problem.RowsPending) // rows that it has marked or deleted may have been listed under it
	}

	err = in.report(err)
	if in.endRepair != nil {
		in.endRepair(report.Repair{
			Resolved: in.result.Closed, Published: in.result.Published,
			Discarded: in.discarded, Uncounted: in.result.GaveUp && in.discarded == 0,
		})
	}

	if in.next == nil {
		return err
	}
	in.Operator.ShowProblem(in.next.problem)
	if in.next.why == "" {
		in.Operator.ShowSteps(in.next.problem.Steps)
		return err
	}
	next := &incident{Job: in.Job, status: in.status, problem: in.next.problem}
	return errors.Join(err, next.report(staysOpen(in.next.why, next.problem.Steps...)))
}

// remains reports whether the operator has more to do.
func (in *incident) remains() bool { return !in.result.Closed || in.next != nil && in.next.why != "" }

// work calls the problem's fixer, and again if the problem has gained rows meanwhile.
func (in *incident) work(ctx context.Context) error {
	for round := 1; ; round++ {
		if !fixable(in.problem) {
			return in.needsOperator()
		}
		err := fixers[in.problem.Code](in, ctx)
		if !errors.As(err, new(staleID)) || in.refresh(ctx) != nil {
			return err
		}
		grown, listed := findAgain(in.status, in.problem)
		switch {
		case !listed && in.closedMeanwhile(ctx):
			return nil
		case !listed || grown.ID == in.problem.ID:
			return err
		}
		in.say("Problem %s now covers more rows, so its id has changed to %s.", in.problem.ID, grown.ID)
		in.problem = grown
		switch {
		case in.GiveUp:
			return staysOpen("no rows were discarded, because the problem now includes rows that you have not reviewed",
				grown.Steps...)
		case round == maxRounds:
			return staysOpen("new rows keep being added to the problem", in.againAfter("remove the cause of the new rows")...)
		}
	}
}

// closedMeanwhile reports whether the audit's repair, or someone else, has closed a problem that is no longer listed. A
// dismissal that the relay cannot store takes it off the list too.
func (in *incident) closedMeanwhile(ctx context.Context) bool {
	c, err := in.Source.Checkpoint(ctx)
	return err == nil && in.status.Role == relay.RoleActive && !stored.Has(c, in.problem.ID)
}

// report prints the outcome, and returns err unless that only says why the problem stays open.
func (in *incident) report(err error) error {
	r := &in.result
	r.Source, r.ID, r.Code, r.Closed, r.DryRun = in.Config.Name, in.problem.ID, in.problem.Code, err == nil, in.DryRun
	if open, ok := errors.AsType[*openError](err); ok {
		r.Why, r.Steps, err = open.why, in.nextSteps(open), nil
		in.say("Problem %s stays open: %s.", r.ID, r.Why)
		in.Operator.ShowSteps(r.Steps)
	} else if err == nil {
		in.say("Problem %s is resolved.", r.ID)
	}
	return errors.Join(err, in.Operator.Report(*r, err))
}

func (in *incident) say(format string, args ...any) {
	in.Operator.Say(fmt.Sprintf(format, args...))
}

// named reports whether the operator has chosen this problem by its id.
func (in *incident) named() bool { return in.ID != "" }

// agree shows what is about to be changed. It returns nil if that may go ahead.
func (in *incident) agree(ctx context.Context, format string, args ...any) error {
	plan := fmt.Sprintf(format, args...)
	in.result.Plan = append(in.result.Plan, plan)
	in.say("Plan: %s.", plan)
	if len(in.result.Plan) == 1 && in.deletesRows() { // cleanUp relies on this consent, and does not ask again
		in.say("As part of the normal cleanup (after_publish), fix may also delete rows that are due for deletion, " +
			"after verifying that they are in Kafka.")
	}

	if in.DryRun {
		return errDryRun
	}
	agrees, err := in.Operator.Agrees(ctx)
	if err == nil && !agrees {
		return errDeclined
	}
	in.consented = in.consented || err == nil
	if in.consented && in.endRepair == nil && in.BeginRepair != nil {
		in.endRepair = in.BeginRepair(in.problem.ID)
	}
	return err
}

func (in *incident) noteDiscarded(rows int64) {
	in.discarded += rows
	in.result.GaveUp = in.result.GaveUp || rows > 0
}

// fixNotice closes a problem that has no rows to publish, and whose steps fix cannot check.
func (in *incident) fixNotice(ctx context.Context) error {
	if !in.named() {
		return in.needsOperator()
	}

	for _, step := range in.problem.Steps {
		if step.Kind != problem.Finish {
			in.say("Do this first: %s", step.Line())
		}
	}

	if err := in.agree(ctx, "resolve the problem, assuming that you have completed the steps above"); err != nil {
		return err
	}

	return in.dismiss(ctx, in.problem.ID)
}

// dismiss closes the problem, or a part of it.
func (in *incident) dismiss(ctx context.Context, id string) error {
	if err := in.Relay.Dismiss(ctx, id); err != nil {
		return staleID{err}
	}
	return nil
}
