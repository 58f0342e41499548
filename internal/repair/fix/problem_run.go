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

// problemRun is the work on one problem.
type problemRun struct {
	*Job

	status   *relay.Status
	problem  problem.Problem
	result   Result
	followUp *followUp // may be nil

	confirmed   bool                    // the operator has agreed to a plan
	cleanupRows *outboxread.IDSelection // the rows to clean up; nil for all

	discarded int64               // the rows that it is known to have discarded
	endRepair func(report.Repair) // tells the relay's log the result; nil until the operator has agreed
}

// followUp is a problem that has come to light through the work on another.
type followUp struct {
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
	// rejectedPosition is the position of a corrected row that Kafka does not take either, if that is the cause.
	rejectedPosition string
}

func (e *openError) Error() string { return e.why }

func staysOpen(why string, steps ...problem.Step) error { return &openError{why: why, steps: steps} }

func isOpenError(err error) bool { return errors.As(err, new(*openError)) }

// These need no step, because the operator has chosen to stop.
var (
	errDryRun   = staysOpen("this is a dry run")
	errDeclined = staysOpen("you declined the plan")
)

// staleIDError is an error about a problem's id. The problem may have grown, and so have got another.
type staleIDError struct{ error }

func (e staleIDError) Unwrap() error { return e.error }

// maxRounds bounds how often fix follows a problem that keeps growing.
const maxRounds = 5

func (pr *problemRun) execute(ctx context.Context) error {
	pr.Operator.ShowProblem(pr.problem)
	began := time.Now()
	err := pr.runResolver(ctx)

	// A row that was corrected in its table is listed as changed too. A halt and a stall have settled their own.
	if pr.result.Published > 0 && pr.problem.Code != problem.PoisonRow && pr.problem.Code != problem.TopicStalled {
		pr.closeRelatedProblems(ctx, began)
	}
	if err == nil {
		pr.cleanUp(ctx)
		Recount(ctx, pr.Relay, problem.RowsPending) // rows that it has marked or deleted may have been listed under it
	}

	err = pr.reportResult(err)
	if pr.endRepair != nil {
		pr.endRepair(report.Repair{
			Resolved: pr.result.Closed, Published: pr.result.Published,
			Discarded: pr.discarded, Uncounted: pr.result.GaveUp && pr.discarded == 0,
		})
	}

	if pr.followUp == nil {
		return err
	}
	pr.Operator.ShowProblem(pr.followUp.problem)
	if pr.followUp.why == "" {
		pr.Operator.ShowSteps(pr.followUp.problem.Steps)
		return err
	}
	next := &problemRun{Job: pr.Job, status: pr.status, problem: pr.followUp.problem}
	return errors.Join(err, next.reportResult(staysOpen(pr.followUp.why, next.problem.Steps...)))
}

// needsMoreWork reports whether the operator has more to do.
func (pr *problemRun) needsMoreWork() bool {
	return !pr.result.Closed || pr.followUp != nil && pr.followUp.why != ""
}

// runResolver calls the problem's fixer, and again if the problem has gained rows meanwhile.
func (pr *problemRun) runResolver(ctx context.Context) error {
	for round := 1; ; round++ {
		if !isFixable(pr.problem) {
			return pr.leaveToOperator()
		}
		err := resolvers[pr.problem.Code](pr, ctx)
		if !errors.As(err, new(staleIDError)) || pr.refreshStatus(ctx) != nil {
			return err
		}
		grown, listed := findCurrentProblem(pr.status, pr.problem)
		switch {
		case !listed && pr.wasClosedMeanwhile(ctx):
			return nil
		case !listed || grown.ID == pr.problem.ID:
			return err
		}
		pr.printf("Problem %s now covers more rows, so its id has changed to %s.", pr.problem.ID, grown.ID)
		pr.problem = grown
		switch {
		case pr.GiveUp:
			return staysOpen("no rows were discarded, because the problem now includes rows that you have not reviewed",
				grown.Steps...)
		case round == maxRounds:
			return staysOpen("new rows keep being added to the problem", pr.rerunSteps("remove the cause of the new rows")...)
		}
	}
}

// wasClosedMeanwhile reports whether the audit's repair, or someone else, has closed a problem that is no longer listed. A
// dismissal that the relay cannot store takes it off the list too.
func (pr *problemRun) wasClosedMeanwhile(ctx context.Context) bool {
	c, err := pr.Source.Checkpoint(ctx)
	return err == nil && pr.status.Role == relay.RoleActive && !stored.Has(c, pr.problem.ID)
}

// reportResult prints the outcome, and returns err unless that only says why the problem stays open.
func (pr *problemRun) reportResult(err error) error {
	r := &pr.result
	r.Source, r.ID, r.Code, r.Closed, r.DryRun = pr.Config.Name, pr.problem.ID, pr.problem.Code, err == nil, pr.DryRun
	if open, ok := errors.AsType[*openError](err); ok {
		r.Why, r.Steps, err = open.why, pr.nextSteps(open), nil
		pr.printf("Problem %s stays open: %s.", r.ID, r.Why)
		pr.Operator.ShowSteps(r.Steps)
	} else if err == nil {
		pr.printf("Problem %s is resolved.", r.ID)
	}
	return errors.Join(err, pr.Operator.Report(*r, err))
}

func (pr *problemRun) printf(format string, args ...any) {
	pr.Operator.Say(fmt.Sprintf(format, args...))
}

// chosenByID reports whether the operator has chosen this problem by its id.
func (pr *problemRun) chosenByID() bool { return pr.ID != "" }

// confirm shows what is about to be changed. It returns nil if that may go ahead.
func (pr *problemRun) confirm(ctx context.Context, format string, args ...any) error {
	plan := fmt.Sprintf(format, args...)
	pr.result.Plan = append(pr.result.Plan, plan)
	pr.printf("Plan: %s.", plan)
	if len(pr.result.Plan) == 1 && pr.deletesRows() { // cleanUp relies on this consent, and does not ask again
		pr.printf("As part of the normal cleanup (after_publish), fix may also delete rows that are due for deletion, " +
			"after verifying that they are in Kafka.")
	}

	if pr.DryRun {
		return errDryRun
	}
	agrees, err := pr.Operator.Confirm(ctx)
	if err == nil && !agrees {
		return errDeclined
	}
	pr.confirmed = pr.confirmed || err == nil
	if pr.confirmed && pr.endRepair == nil && pr.BeginRepair != nil {
		pr.endRepair = pr.BeginRepair(pr.problem.ID)
	}
	return err
}

func (pr *problemRun) addDiscarded(rows int64) {
	pr.discarded += rows
	pr.result.GaveUp = pr.result.GaveUp || rows > 0
}

// resolveManualSteps closes a problem that has no rows to publish, and whose steps fix cannot check.
func (pr *problemRun) resolveManualSteps(ctx context.Context) error {
	if !pr.chosenByID() {
		return pr.leaveToOperator()
	}

	for _, step := range pr.problem.Steps {
		if step.Kind != problem.Finish {
			pr.printf("Do this first: %s", step.Line())
		}
	}

	if err := pr.confirm(ctx, "resolve the problem, assuming that you have completed the steps above"); err != nil {
		return err
	}

	return pr.dismiss(ctx, pr.problem.ID)
}

// dismiss closes the problem, or a part of it.
func (pr *problemRun) dismiss(ctx context.Context, id string) error {
	if err := pr.Relay.Dismiss(ctx, id); err != nil {
		return staleIDError{err}
	}
	return nil
}
