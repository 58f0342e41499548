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

// fixHalt continues on a restored server, or skips a halt under --give-up. Every other way out needs a restart.
func (in *incident) fixHalt(ctx context.Context) error {
	switch err := in.checkHaltSkippable(); {
	case err != nil:
		return err
	case in.status.Halt.Loss == string(loss.BinlogReset):
		return in.fixRestore(ctx)
	case !in.GiveUp:
		return in.needsOperator()
	}

	before := in.status
	if err := in.confirmAndSkipHalt(ctx, before.Halt.Effect); err != nil {
		return err
	}
	in.result.GaveUp = true

	return in.repairNewLoss(ctx, before)
}

// checkHaltSkippable returns the reason why the problem stays open if its halt cannot be skipped now.
func (in *incident) checkHaltSkippable() error {
	switch {
	case !in.skippable():
		return in.needsOperator()
	case in.haltAwaitsStall() && in.deniedRows() > 0:
		return staysOpen("Kafka has not yet acknowledged the rows that precede the halt",
			in.againAfter("resolve the stall first")...)
	}
	return nil
}

func (in *incident) confirmAndSkipHalt(ctx context.Context, plan string) error {
	if err := in.agree(ctx, "%s", plan); err != nil {
		return err
	}
	return in.skipHalt(ctx)
}

// settling is how long the relay may take to store what it has just done.
func (j *Job) settling() time.Duration { return 2*j.Config.Checkpoint.Interval + time.Second }

// fixPurge continues after purged binlogs, and publishes their rows from the tables.
func (in *incident) fixPurge(ctx context.Context) error {
	if !in.skippable() {
		return in.needsOperator()
	}

	in.say("If you have a backup of the purged binlogs, use that instead (see source.binlog_dir): " +
		"it also contains the rows that have since been deleted.")
	return in.continueAndRepair(ctx,
		"resume publishing after the gap in the binlog, and then publish the missed rows that are still in the tables")
}

// fixRestore continues on a server that lacks transactions which the relay has read. Only the operator knows that no
// other server has them.
func (in *incident) fixRestore(ctx context.Context) error {
	if !in.named() {
		return in.needsOperator()
	}
	return in.continueAndRepair(ctx,
		"resume publishing from this server, and then publish the rows in its tables that are missing from Kafka")
}

// continueAndRepair skips the halt, and works on the possible loss that this records.
func (in *incident) continueAndRepair(ctx context.Context, plan string) error {
	before := in.status
	if err := in.confirmAndSkipHalt(ctx, plan); err != nil {
		return err
	}
	restored := func(p problem.Problem) bool { return p.Code == problem.ServerRestored }
	if p, found := findProblem(in.status, restored); found {
		in.next = &sequel{problem: p}
	}

	return in.repairNewLoss(ctx, before)
}

// fixCopy takes another server for the replacement of the original. Only the operator knows that it is not a copy.
func (in *incident) fixCopy(ctx context.Context) error {
	if !in.named() {
		return in.needsOperator()
	}

	in.say("Continue only if this server replaces the original server. A copy must not publish to the same Kafka "+
		"cluster as the original; kafka.brokers is %s.", strings.Join(in.Config.Kafka.Brokers, ","))
	return in.fixPurge(ctx)
}

// skippable is false too while a skip would lose the only copy of waiting rows.
func (in *incident) skippable() bool {
	return in.status.Halt != nil && in.status.Halt.Position != "" && !in.holdsOnlyCopy()
}

func (in *incident) holdsOnlyCopy() bool {
	_, listed := findProblem(in.status, func(p problem.Problem) bool { return p.Code == problem.OnlyCopy })
	return listed
}

// skipHalt returns once the relay has gone on, or has met another problem that stops it.
func (in *incident) skipHalt(ctx context.Context) error {
	position := in.status.Halt.Position
	if err := in.Relay.Skip(position); err != nil {
		return err
	}
	defer in.Operator.ShowProgress(waitingForRelay)()
	for {
		if err := in.refresh(ctx); err != nil {
			return err
		}
		st := in.status
		passed := st.Halt == nil || st.Halt.Position != position
		if passed && st.Cause != relay.CauseStarting {
			return nil
		}
	}
}

// refresh asks for the status again, after a short pause.
func (in *incident) refresh(ctx context.Context) error {
	if err := backoff.Sleep(ctx, statusPause); err != nil {
		return err
	}
	st, err := in.Relay.Status()
	if err == nil {
		in.status = st
	}
	return err
}

// repairNewLoss continues with the possible loss that a skip has recorded, if there is one.
func (in *incident) repairNewLoss(ctx context.Context, before *relay.Status) error {
	for _, l := range in.status.PossibleLosses {
		known := slices.ContainsFunc(before.PossibleLosses, func(old relay.PossibleLoss) bool { return old.ID == l.ID })
		if !known && l.Reason != loss.Audit && l.Reason != loss.Unaudited {
			in.problem = l.Problem()
			return in.repairLoss(ctx)
		}
	}
	return nil
}
