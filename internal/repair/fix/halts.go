package fix

import (
	"context"
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/relay"
)

const waitingForRelay = "waiting for the relay to continue"

// resolveHalt continues on a restored server, or skips a halt under --give-up. Every other way out needs a restart.
func (pr *problemRun) resolveHalt(ctx context.Context) error {
	switch err := pr.checkHaltSkippable(); {
	case err != nil:
		return err
	case pr.status.Halt.Loss == string(loss.BinlogReset):
		return pr.continueOnRestoredServer(ctx)
	case !pr.GiveUp:
		return pr.leaveToOperator()
	}

	before := pr.status
	if err := pr.confirmAndSkipHalt(ctx, before.Halt.Effect); err != nil {
		return err
	}
	pr.result.GaveUp = true

	return pr.repairNewLoss(ctx, before)
}

// checkHaltSkippable returns the reason why the problem stays open if its halt cannot be skipped now.
func (pr *problemRun) checkHaltSkippable() error {
	switch {
	case !pr.canSkipHalt():
		return pr.leaveToOperator()
	case pr.haltAwaitsStall() && pr.skippableHeldRows() > 0:
		return staysOpen("Kafka has not yet acknowledged the rows that precede the halt",
			pr.rerunSteps("resolve the stall first")...)
	}
	return nil
}

func (pr *problemRun) confirmAndSkipHalt(ctx context.Context, plan string) error {
	if err := pr.confirm(ctx, "%s", plan); err != nil {
		return err
	}
	return pr.skipHalt(ctx)
}

// checkpointDelay is how long the relay may take to store what it has just done.
func (j *Job) checkpointDelay() time.Duration { return 2*j.Config.Checkpoint.Interval + time.Second }

// resolvePurgedBinlog continues after purged binlogs, and publishes their rows from the tables.
func (pr *problemRun) resolvePurgedBinlog(ctx context.Context) error {
	if !pr.canSkipHalt() {
		return pr.leaveToOperator()
	}

	pr.printf("If you have a backup of the purged binlogs, use that instead (see source.binlog_dir): " +
		"it also contains the rows that have since been deleted.")
	return pr.skipHaltAndRepair(ctx,
		"resume publishing after the gap in the binlog, and then publish the missed rows that are still in the tables")
}

// continueOnRestoredServer continues on a server that lacks transactions which the relay has read. Only the operator knows that no
// other server has them.
func (pr *problemRun) continueOnRestoredServer(ctx context.Context) error {
	if !pr.chosenByID() {
		return pr.leaveToOperator()
	}
	return pr.skipHaltAndRepair(ctx,
		"resume publishing from this server, and then publish the rows in its tables that are missing from Kafka")
}

// skipHaltAndRepair skips the halt, and works on the possible loss that this records.
func (pr *problemRun) skipHaltAndRepair(ctx context.Context, plan string) error {
	before := pr.status
	if err := pr.confirmAndSkipHalt(ctx, plan); err != nil {
		return err
	}
	restored := func(p problem.Problem) bool { return p.Code == problem.ServerRestored }
	if p, found := findProblem(pr.status, restored); found {
		pr.followUp = &followUp{problem: p}
	}

	return pr.repairNewLoss(ctx, before)
}

// resolveCopiedServer takes another server for the replacement of the original. Only the operator knows that it is not a copy.
func (pr *problemRun) resolveCopiedServer(ctx context.Context) error {
	if !pr.chosenByID() {
		return pr.leaveToOperator()
	}

	pr.printf("Continue only if this server replaces the original server. A copy must not publish to the same Kafka "+
		"cluster as the original; kafka.brokers is %s.", strings.Join(pr.Config.Kafka.Brokers, ","))
	return pr.resolvePurgedBinlog(ctx)
}

// canSkipHalt is false too while a skip would lose the only copy of waiting rows.
func (pr *problemRun) canSkipHalt() bool {
	return pr.status.Halt != nil && pr.status.Halt.Position != "" && !pr.holdsOnlyCopy()
}

func (pr *problemRun) holdsOnlyCopy() bool {
	_, listed := findProblem(pr.status, func(p problem.Problem) bool { return p.Code == problem.OnlyCopy })
	return listed
}

// skipHalt returns once the relay has gone on, or has met another problem that stops it.
func (pr *problemRun) skipHalt(ctx context.Context) error {
	position := pr.status.Halt.Position
	if err := pr.Relay.Skip(position); err != nil {
		return err
	}
	defer pr.Operator.ShowProgress(waitingForRelay)()
	for {
		if err := pr.refreshStatus(ctx); err != nil {
			return err
		}
		st := pr.status
		passed := st.Halt == nil || st.Halt.Position != position
		if passed && st.Cause != relay.CauseStarting {
			return nil
		}
	}
}

// refreshStatus asks for the status again, after a short pause.
func (pr *problemRun) refreshStatus(ctx context.Context) error {
	if err := backoff.Sleep(ctx, statusInterval); err != nil {
		return err
	}
	st, err := pr.Relay.Status()
	if err == nil {
		pr.status = st
	}
	return err
}

// repairNewLoss continues with the possible loss that a skip has recorded, if there is one.
func (pr *problemRun) repairNewLoss(ctx context.Context, before *relay.Status) error {
	for _, l := range pr.status.PossibleLosses {
		known := slices.ContainsFunc(before.PossibleLosses, func(old relay.PossibleLoss) bool { return old.ID == l.ID })
		if !known && l.Reason != loss.Audit && l.Reason != loss.Unaudited {
			pr.problem = l.Problem()
			return pr.repairLoss(ctx)
		}
	}
	return nil
}
