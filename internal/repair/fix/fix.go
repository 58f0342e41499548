// Package fix ends the problems that a relay lists. It only decides: the reading, publishing and asking are behind the
// interfaces of ports.go. DESIGN.md has the rules.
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
	"outbox-relay/internal/report"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/relay"
)

const (
	statusInterval         = 100 * time.Millisecond // between two requests for the status
	deadLetterCountTimeout = 20 * time.Second       // for a relay's first count of its dead letters
)

// resolver works on one problem. It calls incident.agree before it changes anything, and returns nil once the problem is
// closed or the result of staysOpen if the operator must act.
type resolver func(*problemRun, context.Context) error

// resolvers implements the codes that are problem.Traits.Fixable.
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
	// ID chooses one problem. Without it, fix takes all that need no decision about their rows.
	ID     string
	DryRun bool
	GiveUp bool
	// All extends GiveUp from the row of a halt to all counted rows that are not corrected.
	All bool
	// NothingDeleted answers the question whether the rows in doubt can have been deleted. It needs an ID.
	NothingDeleted bool
}

// Job is a Request for one source.
type Job struct {
	Request

	Config   *config.Config
	Relay    Relay
	Source   Source
	Operator Operator
	// CompleteCommand adds the flags of the run to a printed command.
	CompleteCommand func(command string) string
	// BeginRepair, if not nil, tells the relay's log that the work on a problem begins. end reports the result.
	BeginRepair func(id string) (end func(report.Repair))

	publishedFromTable map[rowID]bool // the rows that it has published in place of their dead letters or INSERTs
}

// Outcome sums up a Job.
type Outcome struct {
	Found   bool // the relay had a problem that the request selects
	Remains bool // the operator has more to do
}

// Run takes the selected problems in turn. An error in one does not keep it from the next.
func (j *Job) Run(ctx context.Context) (o Outcome, err error) {
	j.publishedFromTable = map[rowID]bool{}
	st, err := j.awaitCountedStatus(ctx)
	if err != nil {
		return o, err
	}
	isStandby := st.Role != relay.RoleActive && st.Halt == nil && st.Ready
	if j.ID == "" && isStandby {
		return o, fmt.Errorf("this instance of %s is a standby; run fix on the active instance", j.Config.Name)
	}
	unwanted := func(p problem.Problem) bool { return j.ID != "" && p.ID != j.ID }
	selected := slices.DeleteFunc(slices.Clone(report.List(st)), unwanted)
	var unlisted []problem.Problem
	if j.shouldFindLeftovers(st, selected) {
		if unlisted, err = j.findLeftoverProblems(ctx); err != nil {
			return o, err
		}
		unlisted = slices.DeleteFunc(unlisted, unwanted)
	}
	selected = append(selected, unlisted...)
	o.Found = len(selected) > 0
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

// awaitCountedStatus waits for a relay that has just started, until it knows whether it has problems.
func (j *Job) awaitCountedStatus(ctx context.Context) (*relay.Status, error) {
	for deadline := time.Now().Add(deadLetterCountTimeout); time.Now().Before(deadline); {
		st, err := j.Relay.Status()
		if err != nil || st.Problems != nil || len(report.List(st)) > 0 {
			return st, err
		}
		if err := backoff.Sleep(ctx, statusInterval); err != nil {
			return nil, err
		}
	}
	return nil, fmt.Errorf("the relay %s has not finished counting its dead letters; to see them, "+
		"run outbox-relay dead-letter list",
		j.Config.Name)
}

// runEach asks for the list after each problem, since one fix may end others. unlisted are those of selected
// that the relay need not have.
func (j *Job) runEach(ctx context.Context, selected, unlisted []problem.Problem) (remains bool, _ error) {
	var errs []error
	for _, listed := range selected {
		now, err := j.Relay.Status()
		if err != nil || ctx.Err() != nil {
			return remains, errors.Join(append(errs, err, context.Cause(ctx))...)
		}
		p, open := findCurrentProblem(now, listed)
		if !open && slices.ContainsFunc(unlisted, func(p problem.Problem) bool { return p.ID == listed.ID }) {
			p, open = listed, true
		}
		if open {
			if j.GiveUp { // no more than the operator has seen
				p.ID = listed.ID
			}
			pr := &problemRun{Job: j, status: now, problem: p}
			errs = append(errs, pr.execute(ctx))
			remains = remains || pr.needsMoreWork()
		}
	}
	return remains, errors.Join(errs...)
}

func findProblem(st *relay.Status, match func(problem.Problem) bool) (problem.Problem, bool) {
	list := report.List(st)
	if i := slices.IndexFunc(list, match); i >= 0 {
		return list[i], true
	}
	return problem.Problem{}, false
}

// findCurrentProblem returns a problem as the relay lists it now, with another id if it has gained rows.
func findCurrentProblem(st *relay.Status, old problem.Problem) (problem.Problem, bool) {
	if p, found := findProblem(st, func(p problem.Problem) bool { return p.ID == old.ID }); found {
		return p, true
	}
	if old.Code == problem.PossibleLoss { // it may be listed under another
		was := loss.Loss{Reason: loss.Reason(old.Reason), From: old.Rows.From, To: old.Rows.To}
		for _, l := range st.PossibleLosses {
			if l.Covers(was) {
				return l.Problem(), true
			}
		}
		return problem.Problem{}, false
	}
	return findProblem(st, func(p problem.Problem) bool {
		unknown := old.Code == problem.AuditUnknown && old.Reason == ""
		return p.Code == old.Code && p.Reason == old.Reason && (unknown || rowlist.SameTableRows(p.ID, old.ID))
	})
}
