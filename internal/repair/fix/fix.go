// Package fix implements the command "outbox-relay fix", which resolves the problems that a running relay reports. A
// Job fetches the relay's list of problems, and calls one resolver function for each problem. A typical resolver
// publishes the rows that are missing from Kafka, verifies that they have arrived, and then closes the problem.
//
// The package only makes the decisions. It reaches the relay, MySQL, Kafka and the operator through the interfaces in
// ports.go. DESIGN.md has a worked example and the rules.
package fix

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/backoff"
)

const (
	statusInterval         = 100 * time.Millisecond // the pause between two requests for the relay's status
	deadLetterCountTimeout = 20 * time.Second       // how long a new relay may take to count its dead letters
)

// resolver is a function that works on one problem. It must call problemRun.confirm before it changes anything, and
// adds its counts to the run's result. It returns one of these:
//   - nil: the problem is resolved.
//   - An *openError: the problem stays open, and the operator gets a reason and steps. A dry run ends in this way too.
//   - A staleIDError: the problem may have gained rows, and the resolver is then called again with the new id.
//   - Any other error: fix has failed.
type resolver func(*problemRun, context.Context) error

// resolvers has the resolver for each problem code that the package problem declares as Fixable.
//
// The resolvers share five steps, although some need only a few of the steps and some repeat them:
//  1. Plan: find out what has to change, usually by comparing the problem's rows with their records in Kafka.
//  2. Confirm: show the plan and ask the operator to agree (problemRun.confirm). A dry run stops here.
//  3. Publish: send the missing rows to Kafka, or make the relay send them.
//  4. Verify: check that the rows have arrived. Any reason why a row could still be missing becomes a lossRisk.
//  5. Close: tell the relay to dismiss the problem (problemRun.closeProblem). If a lossRisk remains, this needs
//     --give-up, or the operator's assurance that no rows were deleted. A halt or a stall is not dismissed, because it
//     disappears when the relay continues.
//
// problemRun.publishAndVerify performs steps 1 to 4 for a given set of rows, and most resolvers call it.
var resolvers = map[problem.Code]resolver{
	problem.PoisonRow:      (*problemRun).resolvePoisonRow,
	problem.Halted:         (*problemRun).resolveHalt,
	problem.BinlogPurged:   (*problemRun).resolvePurgedBinlog,
	problem.ServerCopied:   (*problemRun).resolveCopiedServer,
	problem.TopicStalled:   (*problemRun).resolveStalledTopic,
	problem.PossibleLoss:   (*problemRun).resolvePossibleLoss,
	problem.AuditUnknown:   (*problemRun).resolveUnknownRows,
	problem.DeadLetters:    (*problemRun).resolveDeadLetters,
	problem.RowsSkipped:    (*problemRun).resolveSkippedRows,
	problem.RowsUpdated:    (*problemRun).resolveUpdatedRows,
	problem.RowsFilled:     (*problemRun).resolveFilledRows,
	problem.RowsPending:    (*problemRun).resolvePendingRows,
	problem.ServerRestored: (*problemRun).resolveManualSteps,
	problem.CheckpointLost: (*problemRun).resolveManualSteps,
}

func isFixable(p problem.Problem) bool { return problem.TraitsOf(p.Code).Fixable }

// Request is what the operator has asked for.
type Request struct {
	// ID selects one problem. If ID is empty, fix goes through all problems, but does not publish rows that may have been
	// left out or changed on purpose.
	ID string
	// DryRun shows the plans and changes nothing.
	DryRun bool
	// GiveUp allows fix to discard the rows that it cannot publish, and to close a problem although rows may be lost.
	GiveUp bool
	// All extends GiveUp from the poison row at which the relay is halted to all uncorrected poison rows that fix finds
	// after it in the binlog.
	All bool
	// NothingDeleted answers no, in advance, when fix would ask whether rows could have been deleted from their tables. It
	// requires ID.
	NothingDeleted bool
}

// Job is one run of a Request against the relay of one source.
type Job struct {
	Request

	Config   *config.Config
	Relay    Relay
	Source   Source
	Operator Operator
	// CompleteCommand adds the flags of this run, such as --config, to a command that is printed for the operator.
	CompleteCommand func(command string) string
	// BeginRepair tells the relay that the work on a problem begins, so that the relay can log it. The returned function
	// reports the result. BeginRepair may be nil.
	BeginRepair func(id string) (end func(status.Repair))

	// publishedFromTable has the rows whose table's version was published during this job, in place of a dead letter or a
	// poison INSERT. The cleanup may delete such a row at once, and then no comparison can find it.
	publishedFromTable map[rowID]bool
}

// Outcome sums up a Job.
type Outcome struct {
	Found    bool // the relay had at least one problem that the request selects
	Remains  bool // the operator has more to do
	Checking bool // the relay was still checking for problems
}

// Run works on each problem that the request selects, in the order of the relay's list. If the work on one problem
// fails, Run continues with the next, and returns all the errors together. A problem that merely stays open is not an
// error, but sets Outcome.Remains.
//
// Run selects problems in one of two ways:
//   - Without an ID, it takes every listed problem, and refuses to run on a standby. A problem that is not fixable is
//     left to the operator.
//   - With an ID, it takes only the problem with exactly that id, on any instance.
//
// In both, Run may also search the tables for leftover rows, which the relay has not reported. It does so only if the
// relay is active, ready and not taking a snapshot, and no selected problem could explain those rows
// (shouldFindLeftovers).
func (j *Job) Run(ctx context.Context) (o Outcome, err error) {
	j.publishedFromTable = map[rowID]bool{}

	st, err := j.awaitCountedStatus(ctx)
	if err != nil {
		return o, err
	}

	// An instance reports the standby role whenever it has no session. If it is halted or not ready, it has problems of
	// its own to work on, so only a healthy instance counts as a standby here.
	isStandby := st.Role != status.RoleActive && st.Halt == nil && st.Ready
	if j.ID == "" && isStandby {
		return o, fmt.Errorf("this instance of %s is a standby; run fix on the active instance", j.Config.Name)
	}

	// Select from the relay's list, and add unlisted, the problems that the search for leftover rows finds.
	unwanted := func(p problem.Problem) bool { return j.ID != "" && p.ID != j.ID }
	selected := slices.DeleteFunc(slices.Clone(st.Problems), unwanted)
	var unlisted []problem.Problem
	if j.shouldFindLeftovers(st, selected) {
		if unlisted, err = j.findLeftoverProblems(ctx); err != nil {
			return o, err
		}
		unlisted = slices.DeleteFunc(unlisted, unwanted)
	}
	selected = append(selected, unlisted...)
	o.Found = len(selected) > 0
	o.Checking = len(st.Checking) > 0

	// The lock keeps two runs of fix from publishing the same rows. WithLock fails instead of waiting if another run has
	// the lock. A run that changes nothing needs no lock. The selection above may be out of date by now, but runEach looks
	// each problem up again.
	work := func() (err error) {
		o.Remains, err = j.runEach(ctx, selected, unlisted)
		return err
	}
	if j.DryRun || !slices.ContainsFunc(selected, isFixable) {
		err = work()
	} else {
		err = j.Source.WithLock(ctx, work)
	}
	return o, err
}

// awaitCountedStatus returns the relay's status. A relay that has just started cannot tell whether it has problems
// until it has counted its dead letters, and its Status.Problems is nil until then. The function waits for that count,
// unless the relay already reports some problem. It does not wait for the relay's other checks, which can take
// minutes: fix looks for leftover rows itself.
func (j *Job) awaitCountedStatus(ctx context.Context) (*status.Status, error) {
	for deadline := time.Now().Add(deadLetterCountTimeout); time.Now().Before(deadline); {
		st, err := j.Relay.Status()
		if err != nil || st.Problems != nil {
			return st, err
		}
		if len(st.Checking) > 0 && !slices.Contains(st.Checking, problem.DeadLetters) {
			return st, nil
		}
		if err := backoff.Sleep(ctx, statusInterval); err != nil {
			return nil, err
		}
	}
	return nil, fmt.Errorf("the relay %s has not finished counting its dead letters; to see them, "+
		"run outbox-relay dead-letter list", j.Config.Name)
}

// runEach works on the selected problems one after another, and reports whether the operator has more to do. It fetches
// the status again before each problem or group, because resolving one problem may resolve others too.
//
// unlisted has the selected problems that fix has found by itself. They count as open even if the relay does not list
// them.
func (j *Job) runEach(ctx context.Context, selected, unlisted []problem.Problem) (remains bool, _ error) {
	var errs []error
	for _, group := range problem.Groups(selected) {
		listed := group[0]
		current, err := j.Relay.Status()
		if err != nil || ctx.Err() != nil {
			return remains, errors.Join(append(errs, err, context.Cause(ctx))...)
		}

		if len(group) > 1 {
			open, err := j.leaveStallsOpen(current, group)
			errs, remains = append(errs, err), remains || open
			continue
		}

		p, open := findCurrentProblem(current, listed)
		if !open && slices.ContainsFunc(unlisted, func(p problem.Problem) bool { return p.ID == listed.ID }) {
			p, open = listed, true
		}

		if open {
			// A problem that has gained rows has a new id. --give-up keeps the old id, so that it cannot discard rows which the
			// operator has not seen. When that id turns out to be out of date, runResolver leaves the problem open.
			if j.GiveUp {
				p.ID = listed.ID
			}
			// execute calls the resolver, and shows the result to the operator. It returns nil if the problem merely stays open.
			pr := &problemRun{Job: j, status: current, problem: p}
			errs = append(errs, pr.execute(ctx))
			remains = remains || pr.needsMoreWork()
		}
	}
	return remains, errors.Join(errs...)
}

func findProblem(st *status.Status, match func(problem.Problem) bool) (problem.Problem, bool) {
	list := st.Problems
	if i := slices.IndexFunc(list, match); i >= 0 {
		return list[i], true
	}
	return problem.Problem{}, false
}

// findCurrentProblem looks up a problem from an earlier status in the status st. If the problem has gained rows in the
// meantime, the result has a different id. Only possible losses, row lists (of skipped or updated rows) and the audit's
// unknown rows are followed to a new id. The second result is false if the problem is no longer open.
func findCurrentProblem(st *status.Status, old problem.Problem) (problem.Problem, bool) {
	if p, found := findProblem(st, func(p problem.Problem) bool { return p.ID == old.ID }); found {
		return p, true
	}

	// A loss that has grown has the same reason as before, and its period includes the old period (Covers). Search all
	// possible losses, because the list of problems may show this loss only as an effect of another problem.
	if old.Code == problem.PossibleLoss {
		was := loss.Loss{Reason: loss.Reason(old.Reason), From: old.Rows.From, To: old.Rows.To}
		for _, l := range st.PossibleLosses {
			if l.Covers(was) {
				return l.Problem(), true
			}
		}
		return problem.Problem{}, false
	}

	// The id of a row list keeps its prefix when the list grows, and SameTableRows compares that prefix. AuditUnknown
	// without a reason stands for all rows that the audit could not check. There is only one such problem, so its id need
	// not match.
	return findProblem(st, func(p problem.Problem) bool {
		unknown := old.Code == problem.AuditUnknown && old.Reason == ""
		return p.Code == old.Code && p.Reason == old.Reason && (unknown || rowlist.SameTableRows(p.ID, old.ID))
	})
}
