package fix

import (
	"context"
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/backoff"
)

// This file resolves the halts that are not caused by a poison row. fix can only make the relay skip whatever caused
// such a halt. If the skip leaves transactions unread, the relay records a possible loss. fix then continues with that
// loss: repairLoss publishes the missed rows from their tables, verifies their delivery, and closes the loss.
//
// The halts differ in what the operator must do, besides confirming the plan, before fix skips them:
//   - binlog_purged (resolvePurgedBinlog) needs nothing more.
//   - server_copied (resolveCopiedServer) requires the problem's id (chosenByID).
//   - halted on a restored server (continueOnRestoredServer) requires the problem's id.
//   - Any other problem with the code halted (resolveHalt) needs --give-up.

const waitingForRelay = "waiting for the relay to continue"

// resolveHalt resolves the problem "halted". If the server was restored, it lets the relay continue on that server. It
// skips any other halt only with --give-up, because the other ways to resolve a halt need a restart of the relay.
func (pr *problemRun) resolveHalt(ctx context.Context) error {
	switch err := pr.checkHaltSkippable(); {
	case err != nil:
		return err
	// Halt.Loss is the reason of the possible loss that a skip would open. BinlogReset means that the server was reset or
	// restored, or that its binlog has diverged in a failover.
	case pr.status.Halt.Loss == string(loss.BinlogReset):
		return pr.continueOnRestoredServer(ctx)
	case !pr.GiveUp:
		return pr.leaveToOperator()
	}

	// Halt.Effect is the relay's own description of what the skip does, and serves as the plan.
	before := pr.status
	if err := pr.confirmAndSkipHalt(ctx, before.Halt.Effect); err != nil {
		return err
	}
	pr.result.GaveUp = true

	return pr.repairNewLoss(ctx, before)
}

// checkHaltSkippable returns nil if the relay's halt can be skipped now, so pr.status.Halt is then not nil. Otherwise
// it returns an error that keeps the problem open. Unlike canSkipHalt, it also considers stalled topics. poison.go uses
// it too.
func (pr *problemRun) checkHaltSkippable() error {
	switch {
	case !pr.canSkipHalt():
		return pr.leaveToOperator()
	// With exactly-once delivery (haltAwaitsStall), the relay cannot leave a halt while rows are waiting for a stalled
	// topic. skippableHeldRows counts those rows, except for topics that may recover by themselves.
	case pr.haltAwaitsStall() && pr.skippableHeldRows() > 0:
		return staysOpen("Kafka has not yet acknowledged the rows that precede the halt",
			pr.rerunSteps("resolve the stall first")...)
	}
	return nil
}

// confirmAndSkipHalt shows the plan, and skips the halt if the operator agrees. In a dry run, or if the operator
// declines, confirm returns an error and nothing is skipped.
func (pr *problemRun) confirmAndSkipHalt(ctx context.Context, plan string) error {
	if err := pr.confirm(ctx, "%s", plan); err != nil {
		return err
	}
	return pr.skipHalt(ctx)
}

// checkpointDelay returns how long the relay may take to save a checkpoint that includes what it has just done.
func (j *Job) checkpointDelay() time.Duration { return 2*j.Config.Checkpoint.Interval + time.Second }

// resolvePurgedBinlog resolves binlog_purged. It moves the relay past the gap, and publishes the gap's rows from their
// tables.
func (pr *problemRun) resolvePurgedBinlog(ctx context.Context) error {
	if !pr.canSkipHalt() {
		return pr.leaveToOperator()
	}

	pr.printf("If you have a backup of the purged binlogs, use that instead (see source.binlog_dir): " +
		"it also contains the rows that have since been deleted.")
	return pr.skipHaltAndRepair(ctx,
		"resume publishing after the gap in the binlog, and then publish the missed rows that are still in the tables")
}

// continueOnRestoredServer lets the relay continue on a server that no longer has some transactions which the relay has
// read. It requires the problem's id, because only the operator can know that no other server has those transactions.
func (pr *problemRun) continueOnRestoredServer(ctx context.Context) error {
	if !pr.chosenByID() {
		return pr.leaveToOperator()
	}
	return pr.skipHaltAndRepair(ctx,
		"resume publishing from this server, and then publish the rows in its tables that are missing from Kafka")
}

// skipHaltAndRepair skips the halt, and then repairs the possible loss that the skip opens. plan describes both actions
// to the operator.
func (pr *problemRun) skipHaltAndRepair(ctx context.Context, plan string) error {
	before := pr.status
	if err := pr.confirmAndSkipHalt(ctx, plan); err != nil {
		return err
	}

	// After a restore, the relay also reports server_restored, whose steps the operator has to take by hand. Show that
	// problem at the end.
	restored := func(p problem.Problem) bool { return p.Code == problem.ServerRestored }
	if p, found := findProblem(pr.status, restored); found {
		pr.followUp = &followUp{problem: p}
	}

	return pr.repairNewLoss(ctx, before)
}

// resolveCopiedServer resolves server_copied, by accepting a different server as the replacement of the original. It
// requires the problem's id, because only the operator can know that the server is not a copy which runs beside the
// original. To the relay, such a server is one that has purged unread transactions, so after a warning the work is that
// of resolvePurgedBinlog.
func (pr *problemRun) resolveCopiedServer(ctx context.Context) error {
	if !pr.chosenByID() {
		return pr.leaveToOperator()
	}

	pr.printf("Continue only if this server replaces the original server. A copy must not publish to the same Kafka "+
		"cluster as the original; kafka.brokers is %s.", strings.Join(pr.Config.Kafka.Brokers, ","))
	return pr.resolvePurgedBinlog(ctx)
}

// canSkipHalt reports whether the relay is halted at a position that can be skipped. It returns false while the spool
// has the only copy of some rows, because a skip starts a new session, which would lose those rows.
func (pr *problemRun) canSkipHalt() bool {
	// The relay reports a position only for a halt that can be skipped.
	return pr.status.Halt != nil && pr.status.Halt.Position != "" && !pr.holdsOnlyCopy()
}

// holdsOnlyCopy reports whether the relay lists only_copy: the binlog of some held rows has been purged, so the spool
// may have their only copy.
func (pr *problemRun) holdsOnlyCopy() bool {
	_, listed := findProblem(pr.status, func(p problem.Problem) bool { return p.Code == problem.OnlyCopy })
	return listed
}

// skipHalt tells the relay to skip its halt, and updates pr.status. The caller must have checked canSkipHalt.
// Relay.Skip returns once the skip is stored in the checkpoint, so an error after that call does not undo the skip.
//
// skipHalt returns once the relay has started its next session, or has met another problem that stops it. The wait has
// no time limit, but ends with an error if ctx ends or a request for the status fails.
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
		// The old halt must be gone or replaced by another, and the relay must not report that it is still starting.
		passed := st.Halt == nil || st.Halt.Position != position
		if passed && st.Cause != status.CauseStarting {
			return nil
		}
	}
}

// refreshStatus pauses briefly and then updates pr.status. Because of the pause, callers can poll with it in a loop. It
// replaces the pointer, so a status that was saved earlier does not change.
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

// repairNewLoss repairs the possible loss that a skip has opened, if there is one. That loss becomes the problem of
// this run. It is the first loss that is in pr.status but not in before, the status from before the skip. A new loss
// that the audit has opened is unrelated to the skip, and is ignored.
func (pr *problemRun) repairNewLoss(ctx context.Context, before *status.Status) error {
	for _, l := range pr.status.PossibleLosses {
		known := slices.ContainsFunc(before.PossibleLosses, func(old status.PossibleLoss) bool { return old.ID == l.ID })
		if !known && l.Reason != loss.Audit && l.Reason != loss.Unaudited {
			pr.problem = l.Problem()
			return pr.repairLoss(ctx)
		}
	}
	return nil
}
