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

// confirmAndRetry returns nil once the relay has published the row of its halt.
func (c *poisonRun) confirmAndRetry(ctx context.Context, halt *relay.HaltStatus) error {
	plan := "retry the row with the rules that the relay is currently using" + c.stallDuplicatesWarning()
	if problem.TopicCanHelp(halt.PoisonReason) {
		plan += "; " + duplicatesWarning
	}

	if err := c.confirm(ctx, "%s", plan); err != nil {
		return err
	}

	if advanced, err := c.retryHalt(ctx, halt); err != nil || advanced {
		return err
	}
	return staysOpen(c.whyHalted("the row still cannot be published"), c.haltSteps()...)
}

// retryHalt has the relay try the row of its halt again, and reports whether it has got past it.
func (pr *problemRun) retryHalt(ctx context.Context, halt *relay.HaltStatus) (advanced bool, _ error) {
	if err := pr.Relay.Retry(halt.Position); err != nil {
		return false, err
	}
	err := pr.awaitRow(ctx, halt)
	if err == nil {
		err = pr.awaitEarlierRows(ctx)
	}
	return pr.status.Halt == nil || pr.status.Halt.Position != halt.Position, err
}

// awaitRow returns nil once the relay has passed the row of a halt, or has halted again.
func (pr *problemRun) awaitRow(ctx context.Context, halt *relay.HaltStatus) error {
	defer pr.Operator.ShowProgress(waitingForRelay)()
	row := &retriedRow{problemRun: pr, halt: halt}
	for unblocked := time.Now(); ; {
		if err := pr.refreshStatus(ctx); err != nil || pr.status.Halt != nil {
			return err
		}
		if p, blocked := findProblem(pr.status, func(p problem.Problem) bool { return p.Blocks }); blocked {
			if time.Since(unblocked) > pr.blockedTimeout(p) {
				return staysOpen("fix cannot confirm that the row was published: "+p.What, p.Steps...)
			}
			continue
		}
		if advanced, err := row.isPublished(ctx); err != nil || advanced {
			return err
		}
		unblocked = time.Now()
	}
}

// blockedTimeout returns how long a problem may block the relay before it counts as more than a moment of the retry. A
// new session has to start, and a refused row stops its partition before the relay halts.
func (pr *problemRun) blockedTimeout(p problem.Problem) time.Duration {
	halting := p.Code == problem.TopicStalled && p.Reason == "poison"
	if halting || pr.status.Cause == relay.CauseStarting || pr.otherTopicsAreBusy() {
		return max(earlierRowsTimeout, pr.checkpointDelay())
	}
	return pr.checkpointDelay()
}

// retriedRow follows the row of a halt after its retry.
type retriedRow struct {
	*problemRun

	halt    *relay.HaltStatus
	lookups int
}

func (row *retriedRow) isPublished(ctx context.Context) (bool, error) {
	wanted, parseErr := gtid.Parse(row.halt.GTID)
	if stored, err := gtid.ParseSet(row.status.Checkpoint.GTIDSet); err == nil && parseErr == nil {
		return stored.Contains(wanted), nil
	}
	waits, err := row.isInFlight(ctx)
	return !waits, err
}

// isInFlight reports whether a row that was read from its table is still on its way. If a lookup shows that, it pauses,
// longer each time.
func (row *retriedRow) isInFlight(ctx context.Context) (bool, error) {
	if row.halt.ID == "" { // it cannot be looked up
		return !row.status.CaughtUp || row.status.Sink.InFlightRecords > 0 || row.status.Snapshot != nil, nil
	}
	q := haltedRowRequest(row.halt)
	q.Halted.Since = row.halt.Since // only a record of this retry matters
	r, err := row.Source.Compare(ctx, q)
	if err != nil {
		return false, err
	}
	r.Close()
	if r.Totals().Counts[verify.InFlight] == 0 {
		return false, nil
	}
	row.lookups++
	return true, backoff.Sleep(ctx, backoff.Delay(row.lookups, statusInterval, 2*time.Second))
}
