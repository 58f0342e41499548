package fix

import (
	"context"
	"errors"
	"fmt"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/status"
	"outbox-relay/internal/status/stored"
)

// This file has what is common to the work on every problem: calling the resolver for the problem's code, asking the
// operator to confirm, and reporting the outcome.

// problemRun is the state of the work on one problem. The embedded Job has the interfaces to the relay, to the source's
// data and to the operator. It also has the operator's arguments, two of which resemble other names:
//   - pr.ID is the id that the operator has given, or "". pr.problem.ID is the current id of this problem.
//   - pr.GiveUp is the flag --give-up, which allows discarding rows. pr.result.GaveUp says that rows were discarded, or
//     that the operator has accepted a loss.
type problemRun struct {
	*Job

	status   *status.Status // the status that was fetched last; see refreshStatus
	problem  problem.Problem
	result   Result
	followUp *followUp // nil if the work has revealed no other problem

	confirmed   bool                    // the operator has agreed to at least one plan; never set in a dry run
	cleanupRows *outboxread.IDSelection // the rows that cleanUp may delete once they are due; nil means all

	discarded int64               // the number of rows that are known to have been discarded
	endRepair func(status.Repair) // reports the result to the relay's log; nil until a plan is confirmed
}

// followUp is a problem that has appeared during the work on another problem, such as a halt at the next row. execute
// shows the follow-up after the result, but does not try to resolve it.
type followUp struct {
	problem problem.Problem
	// why is the reason why the follow-up stays open. If why is empty, the follow-up is only shown for information, and
	// does not count as remaining work.
	why string
}

// Result is the outcome of the work on one problem, as "fix --json" prints it.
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
	Why       string        `json:"why,omitempty"` // why the problem is still open
	Steps     problem.Steps `json:"steps,omitempty"`
	// NothingDeleted is set if the problem was closed because the operator stated that no rows were deleted.
	NothingDeleted bool `json:"nothing_deleted,omitempty"`
}

// openError is how a resolver reports that its problem stays open. It is not a failure: reportResult prints the reason
// and the steps that the operator can take, and returns no error.
type openError struct {
	why   string
	steps problem.Steps
	// rejectedPosition is set if the cause is a corrected row that cannot be published either. It is the binlog position
	// of that row's INSERT.
	rejectedPosition string
}

func (e *openError) Error() string { return e.why }

// staysOpen returns an openError with the given reason and steps.
func staysOpen(why string, steps ...problem.Step) error { return &openError{why: why, steps: steps} }

func isOpenError(err error) bool { return errors.As(err, new(*openError)) }

// These errors have no steps, because the operator has chosen to stop.
var (
	errDryRun   = staysOpen("this is a dry run")
	errDeclined = staysOpen("you declined the plan")
)

// staleIDError wraps an error from an operation that needed the problem's id. The relay keeps running while fix works,
// so the problem may have gained rows. Its id then changes, and the relay refuses to dismiss the old id. runResolver
// starts again with the new id, so that no row is closed without having been checked.
type staleIDError struct{ error }

func (e staleIDError) Unwrap() error { return e.error }

// maxRounds limits how often fix repeats its work on a problem that keeps gaining rows.
const maxRounds = 5

// execute does all the work on the problem, and reports the outcome to the operator and to the relay's log. A problem
// that merely stays open is not an error.
func (pr *problemRun) execute(ctx context.Context) error {
	pr.Operator.ShowProblem(pr.problem)
	began := time.Now()
	err := pr.runResolver(ctx)

	// The published rows may belong to other problems too, even if this problem stays open. For example, the UPDATE that
	// corrected a skipped row has also put that row on the list of changed rows. The resolvers for poison rows and stalls
	// close such problems themselves.
	if pr.result.Published > 0 && pr.problem.Code != problem.PoisonRow && pr.problem.Code != problem.TopicStalled {
		pr.closeRelatedProblems(ctx, began)
	}
	if err == nil {
		// The problem is resolved, and a failure of the next two calls does not change that. cleanUp deletes the rows that
		// are in Kafka and due for deletion. It does nothing unless a plan was confirmed.
		pr.cleanUp(ctx)
		// The relay may still report the rows that were just marked or deleted as pending, so make it count them again.
		Recount(ctx, pr.Relay, problem.RowsPending)
	}

	err = pr.reportResult(err)
	if pr.endRepair != nil {
		// Uncounted means that the operator has accepted a loss, but that the number of lost rows is unknown.
		pr.endRepair(status.Repair{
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

	// The follow-up needs the operator, so it gets a result of its own.
	next := &problemRun{Job: pr.Job, status: pr.status, problem: pr.followUp.problem}
	return errors.Join(err, next.reportResult(staysOpen(pr.followUp.why, next.problem.Steps...)))
}

// needsMoreWork reports whether the operator has more to do.
func (pr *problemRun) needsMoreWork() bool {
	return !pr.result.Closed || pr.followUp != nil && pr.followUp.why != ""
}

// runResolver calls the resolver for the problem's code. If the problem has gained rows in the meantime, it calls the
// resolver again for the problem's new id, up to maxRounds times in all.
func (pr *problemRun) runResolver(ctx context.Context) error {
	for round := 1; ; round++ {
		if !isFixable(pr.problem) {
			return pr.leaveToOperator()
		}

		err := resolvers[pr.problem.Code](pr, ctx)
		// The result is final, unless the id may be out of date and a fresh status is available to check that.
		if !errors.As(err, new(staleIDError)) || pr.refreshStatus(ctx) != nil {
			return err
		}

		// findCurrentProblem returns the problem with the same id, or else the larger problem that has replaced it.
		grown, listed := findCurrentProblem(pr.status, pr.problem)
		switch {
		case !listed && pr.wasClosedMeanwhile(ctx):
			return nil
		case !listed || grown.ID == pr.problem.ID:
			return err // the problem has not grown, so the error has another cause
		}

		pr.printf("Problem %s now covers more rows, so its id has changed to %s.", pr.problem.ID, grown.ID)
		pr.problem = grown
		switch {
		// --give-up covers only the rows that the old id stood for, so the operator has to review the new rows first.
		case pr.GiveUp:
			return staysOpen("no rows were discarded, because the problem now includes rows that you have not reviewed",
				grown.Steps...)
		case round == maxRounds:
			return staysOpen("new rows keep being added to the problem", pr.rerunSteps("remove the cause of the new rows")...)
		}
	}
}

// wasClosedMeanwhile reports whether someone else, such as the audit's automatic repair, has closed a problem that the
// relay no longer lists. It checks the stored checkpoint, because a problem also disappears from the list after a
// dismissal that the relay was unable to store. If the checkpoint cannot be read, the result is false.
func (pr *problemRun) wasClosedMeanwhile(ctx context.Context) bool {
	c, err := pr.Source.Checkpoint(ctx)
	// A standby does not list all stored problems, so only the list of an active relay counts.
	return err == nil && pr.status.Role == status.RoleActive && !stored.Has(c, pr.problem.ID)
}

// reportResult completes pr.result from the resolver's error, and shows the outcome. It returns err, unless err is an
// openError, together with any error from Operator.Report.
func (pr *problemRun) reportResult(err error) error {
	r := &pr.result
	r.Source, r.ID, r.Code, r.Closed, r.DryRun = pr.Config.Name, pr.problem.ID, pr.problem.Code, err == nil, pr.DryRun
	if open, ok := errors.AsType[*openError](err); ok {
		// nextSteps drops a step that would only repeat the command that has just run, and may supply a fallback step.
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

// chosenByID reports whether the operator has selected this problem by its id, instead of running fix for all problems.
// The riskier repairs require that.
func (pr *problemRun) chosenByID() bool { return pr.ID != "" }

// confirm shows a plan, which is one sentence that says what fix will do, and asks the operator to agree. It returns
// nil if the plan may go ahead, errDryRun in a dry run, errDeclined if the operator refuses, and another error if there
// is nobody to ask.
func (pr *problemRun) confirm(ctx context.Context, format string, args ...any) error {
	plan := fmt.Sprintf(format, args...)
	pr.result.Plan = append(pr.result.Plan, plan)
	pr.printf("Plan: %s.", plan)
	// A resolver may show several plans for one problem. cleanUp later deletes rows without asking again, so the first of
	// those plans has to mention that.
	if len(pr.result.Plan) == 1 && pr.hasDeleteRule() {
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
	// The first confirmed plan is the start of the repair in the relay's log.
	if pr.confirmed && pr.endRepair == nil && pr.BeginRepair != nil {
		pr.endRepair = pr.BeginRepair(pr.problem.ID)
	}
	return err
}

// addDiscarded records that a number of rows were discarded.
func (pr *problemRun) addDiscarded(rows int64) {
	pr.discarded += rows
	pr.result.GaveUp = pr.result.GaveUp || rows > 0
}

// resolveManualSteps is the resolver for server_restored and checkpoint_lost. These problems have no rows to publish or
// verify, and fix cannot check whether the operator has taken their steps. The operator therefore has to select the
// problem by its id. Otherwise leaveToOperator returns an openError with the problem's steps.
func (pr *problemRun) resolveManualSteps(ctx context.Context) error {
	if !pr.chosenByID() {
		return pr.leaveToOperator()
	}

	for _, step := range pr.problem.Steps {
		// A step of the kind Finish only clears the problem, which is what this function does.
		if step.Kind != problem.Finish {
			pr.printf("Do this first: %s", step.Line())
		}
	}

	if err := pr.confirm(ctx, "resolve the problem, assuming that you have completed the steps above"); err != nil {
		return err
	}

	return pr.dismiss(ctx, pr.problem.ID)
}

// dismiss tells the relay to close the problem, or the part of a problem, that has the given id. Any error is returned
// as a staleIDError, because the id may have changed.
func (pr *problemRun) dismiss(ctx context.Context, id string) error {
	if err := pr.Relay.Dismiss(ctx, id); err != nil {
		return staleIDError{err}
	}
	return nil
}
