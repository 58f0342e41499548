package fix

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/command/verify"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/loss"
	"outbox-relay/relay"
)

const waitingForRelay = "waiting for the relay to continue"

// fixHalt publishes a poison row that can now be published, or skips a halt under --give-up. Every other way out needs
// a restart.
func (in *incident) fixHalt(ctx context.Context) error {
	switch {
	case !in.skippable():
		return in.needsOperator()
	case in.problem.Code == problem.PoisonRow && !in.GiveUp:
		return in.fixPoison(ctx)
	case !in.GiveUp:
		return in.needsOperator()
	}
	if err := in.agree(ctx, "%s", in.status.Halt.Effect); err != nil {
		return err
	}
	before := in.status
	if err := in.skipHalt(ctx); err != nil {
		return err
	}
	in.result.GaveUp = true
	if p, found := in.newLoss(before); found {
		in.problem = p
		return in.repairLoss(ctx)
	}
	if in.problem.Code != problem.PoisonRow {
		return nil
	}
	// The row is now listed as skipped, unless it has joined earlier ones, which nobody has given up.
	rows := in.problem.Rows
	isRow := func(p problem.Problem) bool {
		return p.Code == problem.RowsSkipped && p.Rows.Table == rows.Table && p.Rows.Count == 1 &&
			!slices.ContainsFunc(before.Problems, func(old problem.Problem) bool { return old.ID == p.ID })
	}
	for deadline := time.Now().Add(in.settling()); time.Now().Before(deadline); {
		if p, found := findProblem(in.status, isRow); found {
			return in.dismiss(ctx, p.ID)
		}
		if err := in.refresh(ctx); err != nil {
			return err
		}
	}
	return nil
}

// fixPoison publishes a row that was corrected in its table, whose INSERT stays poison. It tries any other row again.
func (in *incident) fixPoison(ctx context.Context) error {
	halt := *in.status.Halt
	if halt.GTID == "" || halt.ID == "" { // a row from a table is read again, and one without an id cannot be found
		return in.retryRow(ctx)
	}
	if !in.isCorrected(ctx, &halt) {
		return in.retryRow(ctx)
	}
	return in.publishCorrected(ctx, &halt)
}

// isCorrected is false too if the row cannot be looked up. A retry needs no privileges for that.
func (in *incident) isCorrected(ctx context.Context, halt *relay.HaltStatus) bool {
	r, err := in.compare(ctx, requestOf(halt))
	if err != nil {
		return false
	}
	defer r.Close()
	return r.Corrected(halt.Table, halt.ID)
}

// publishCorrected skips the INSERT of a halt, and publishes its row from the table. If it is interrupted in between,
// the row is listed as skipped.
func (in *incident) publishCorrected(ctx context.Context, halt *relay.HaltStatus) error {
	err := in.agree(ctx, "continue after the inserted values, and then publish the corrected row from its table")
	if err == nil {
		err = in.skipHalt(ctx)
	}
	if err == nil {
		err = in.awaitRow(ctx, halt)
	}
	if err != nil {
		return err
	}
	doubt, err := in.repair(ctx, requestOf(halt))
	if err != nil {
		return err
	}
	if in.result.Published == 0 || doubt != "" {
		see := in.Complete("outbox-relay status")
		return staysOpen(cmp.Or(doubt, "the row is skipped, but not yet published"),
			problem.Run(problem.Find, "it is now listed as a skipped row; see", see))
	}
	SettleSkipped(ctx, in.Relay, in.Source)
	return nil
}

// requestOf compares the row of a halt.
func requestOf(halt *relay.HaltStatus) verify.Request {
	return namedRequest(loss.Rows{Table: halt.Table, IDs: loss.NewIDs(loss.ID(halt.ID))})
}

// retryRow returns nil once the relay has published the row of its halt.
func (in *incident) retryRow(ctx context.Context) error {
	halt := *in.status.Halt
	if err := in.agree(ctx, "try the row again, with the rules that the relay is running"); err != nil {
		return err
	}
	if err := in.Relay.Retry(halt.Position); err != nil {
		return err
	}
	if err := in.awaitRow(ctx, &halt); err != nil {
		return err
	}
	if p, again := findProblem(in.status, func(p problem.Problem) bool { return p.ID == in.problem.ID }); again {
		return staysOpen("the row still cannot be published", p.Steps...)
	}
	return nil
}

// awaitRow returns nil once the relay has passed the row of a halt, or has halted again.
func (in *incident) awaitRow(ctx context.Context, halt *relay.HaltStatus) error {
	defer in.Operator.ShowProgress(waitingForRelay)()
	row := &haltedRow{incident: in, halt: halt}
	for unblocked := time.Now(); ; {
		if err := in.refresh(ctx); err != nil || in.status.Halt != nil {
			return err
		}
		// The row's partition stops a moment before the relay halts.
		if p, blocked := findProblem(in.status, func(p problem.Problem) bool { return p.Blocks }); blocked {
			if time.Since(unblocked) > in.settling() {
				return staysOpen("the row is not known to be published: "+p.What, p.Steps...)
			}
			continue
		}
		if passed, err := row.passed(ctx); err != nil || passed {
			return err
		}
		unblocked = time.Now()
	}
}

// haltedRow follows the row of a halt after its retry.
type haltedRow struct {
	*incident

	halt    *relay.HaltStatus
	lookups int
}

func (h *haltedRow) passed(ctx context.Context) (bool, error) {
	wanted, notOne := gtid.Parse(h.halt.GTID)
	if stored, err := gtid.ParseSet(h.status.Checkpoint.GTIDSet); err == nil && notOne == nil {
		return stored.Contains(wanted), nil
	}
	waits, err := h.waits(ctx)
	return !waits, err
}

// waits reports whether a row that was read from its table is still on its way. If a lookup shows that, it pauses,
// longer each time.
func (h *haltedRow) waits(ctx context.Context) (bool, error) {
	if h.halt.ID == "" { // it cannot be looked up
		return !h.status.CaughtUp || h.status.Sink.InFlightRecords > 0 || h.status.Snapshot != nil, nil
	}
	r, err := h.Source.Compare(ctx, requestOf(h.halt))
	if err != nil {
		return false, err
	}
	r.Close()
	if r.Totals().Counts[verify.InFlight] == 0 {
		return false, nil
	}
	h.lookups++
	return true, backoff.Sleep(ctx, backoff.Delay(h.lookups, statusPause, 2*time.Second))
}

// settling is how long the relay may take to store what it has just done.
func (in *incident) settling() time.Duration { return 2*in.Config.Checkpoint.Interval + time.Second }

// fixPurge continues after purged binlogs, and publishes their rows from the tables.
func (in *incident) fixPurge(ctx context.Context) error {
	if !in.skippable() {
		return in.needsOperator()
	}
	in.say("A backup of the binlogs is the better way, because it has deleted rows too: see source.binlog_dir.")
	err := in.agree(ctx, "continue after the gap, and then publish those of its rows that are still in the tables")
	if err != nil {
		return err
	}
	before := in.status
	if err := in.skipHalt(ctx); err != nil {
		return err
	}
	p, found := in.newLoss(before)
	if !found {
		return nil
	}
	in.problem = p
	return in.repairLoss(ctx)
}

// fixCopy takes another server for the replacement of the original. Only the operator knows that it is not a copy.
func (in *incident) fixCopy(ctx context.Context) error {
	if !in.named() {
		return in.needsOperator()
	}
	in.say("This is for a server that replaces the original. A copy must not publish to the original's Kafka; "+
		"kafka.brokers is %s.", strings.Join(in.Config.Kafka.Brokers, ","))
	return in.fixPurge(ctx)
}

// skippable is false too while a skip would lose the only copy of waiting rows.
func (in *incident) skippable() bool {
	_, onlyCopy := findProblem(in.status, func(p problem.Problem) bool { return p.Code == problem.OnlyCopy })
	return in.status.Halt != nil && in.status.Halt.Position != "" && !onlyCopy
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

// newLoss returns the possible loss that a skip has recorded.
func (in *incident) newLoss(before *relay.Status) (problem.Problem, bool) {
	for _, l := range in.status.PossibleLosses {
		known := slices.ContainsFunc(before.PossibleLosses, func(old relay.PossibleLoss) bool { return old.ID == l.ID })
		if !known && l.Reason != loss.Audit && l.Reason != loss.Unaudited {
			return l.Problem(), true
		}
	}
	return problem.Problem{}, false
}
