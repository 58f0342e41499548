package fix

import (
	"context"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/relay"
)

// This file has the relay try the row of its halt again, and follows that row.

// retryRow returns nil once the relay has published the row of its halt.
func (c *corrections) retryRow(ctx context.Context, halt *relay.HaltStatus) error {
	plan := "retry the row with the rules that the relay is currently using" + c.repeatsInStall()
	if problem.TopicCanHelp(halt.PoisonReason) {
		plan += "; " + repeatsOthers
	}

	if err := c.agree(ctx, "%s", plan); err != nil {
		return err
	}

	if passed, err := c.retry(ctx, halt); err != nil || passed {
		return err
	}
	return staysOpen(c.whyHalted("the row still cannot be published"), c.stepsOfHalt()...)
}

// retry has the relay try the row of its halt again, and reports whether it has got past it.
func (in *incident) retry(ctx context.Context, halt *relay.HaltStatus) (passed bool, _ error) {
	if err := in.Relay.Retry(halt.Position); err != nil {
		return false, err
	}
	err := in.awaitRow(ctx, halt)
	if err == nil {
		err = in.awaitEarlierRows(ctx)
	}
	return in.status.Halt == nil || in.status.Halt.Position != halt.Position, err
}

// awaitRow returns nil once the relay has passed the row of a halt, or has halted again.
func (in *incident) awaitRow(ctx context.Context, halt *relay.HaltStatus) error {
	defer in.Operator.ShowProgress(waitingForRelay)()
	row := &haltedRow{incident: in, halt: halt}
	for unblocked := time.Now(); ; {
		if err := in.refresh(ctx); err != nil || in.status.Halt != nil {
			return err
		}
		if p, blocked := findProblem(in.status, func(p problem.Problem) bool { return p.Blocks }); blocked {
			if time.Since(unblocked) > in.patienceWith(p) {
				return staysOpen("fix cannot confirm that the row was published: "+p.What, p.Steps...)
			}
			continue
		}
		if passed, err := row.passed(ctx); err != nil || passed {
			return err
		}
		unblocked = time.Now()
	}
}

// patienceWith returns how long a problem may block the relay before it counts as more than a moment of the retry. A
// new session has to start, and a refused row stops its partition before the relay halts.
func (in *incident) patienceWith(p problem.Problem) time.Duration {
	halting := p.Code == problem.TopicStalled && p.Reason == "poison"
	if halting || in.status.Cause == relay.CauseStarting || in.busyBesideStall() {
		return max(earlierRowsWait, in.settling())
	}
	return in.settling()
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
	q := requestOf(h.halt)
	q.Halted.Since = h.halt.Since // only a record of this retry matters
	r, err := h.Source.Compare(ctx, q)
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
