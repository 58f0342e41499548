package fix

import (
	"context"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/backoff"
)

// A poison row can become publishable without being changed, for example after its topic's size limit was raised. This
// file makes a halted relay retry the row. The request returns before the outcome is known, so fix then polls the
// relay's status until the row is published or the relay has halted again.

// confirmAndRetry asks the operator to confirm, and then makes the relay retry the row of its halt. It returns nil if
// the relay is no longer halted at that row. Otherwise the problem stays open.
func (c *poisonRun) confirmAndRetry(ctx context.Context, halt *status.Halt) error {
	plan := "retry the row with the rules that the relay is currently using" + c.stallDuplicatesWarning()
	if rejectedByKafka(halt) {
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

// retryHalt makes the relay retry the row of its halt, and waits for the outcome. advanced is false if the relay has
// halted at the same row again.
//
// A rule can reject a row while earlier rows are still in flight. If Kafka then rejects one of those rows, the relay
// moves its halt to that row. So retryHalt waits for the earlier rows too, before it compares the positions.
func (pr *problemRun) retryHalt(ctx context.Context, halt *status.Halt) (advanced bool, _ error) {
	if err := pr.Relay.Retry(halt.Position); err != nil {
		return false, err
	}

	err := pr.awaitRow(ctx, halt)
	if err == nil {
		err = pr.awaitEarlierRows(ctx)
	}
	return pr.status.Halt == nil || pr.status.Halt.Position != halt.Position, err
}

// awaitRow waits until the relay has published the row of a halt, or has halted again, and returns nil in both cases.
// If another problem blocks publishing for too long, it returns an error that keeps the problem open. To wait for an
// arbitrary transaction, callers pass a status.Halt that has only a GTID.
func (pr *problemRun) awaitRow(ctx context.Context, halt *status.Halt) error {
	defer pr.Operator.ShowProgress(waitingForRelay)()
	row := &retriedRow{problemRun: pr, halt: halt}
	// unblocked is when the relay was last seen without a problem that stops some or all publishing (Problem.Blocks).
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

// blockedTimeout returns how long awaitRow tolerates a problem p that blocks publishing. Normally that is
// checkpointDelay, the time that the relay may need to save a checkpoint. Three situations are a normal part of a
// retry, and get at least earlierRowsTimeout (30 seconds):
//   - Kafka has rejected a row, which looks like a stall until the relay halts.
//   - The new session is still starting.
//   - The relay is catching up on the topics that are not stalled.
func (pr *problemRun) blockedTimeout(p problem.Problem) time.Duration {
	halting := p.Code == problem.TopicStalled && p.Reason == "poison"
	if halting || pr.status.Cause == status.CauseStarting || pr.otherTopicsAreBusy() {
		return max(earlierRowsTimeout, pr.checkpointDelay())
	}
	return pr.checkpointDelay()
}

// retriedRow checks whether the row of a halt has been published after a retry.
type retriedRow struct {
	*problemRun

	halt    *status.Halt
	lookups int // how often the row was found to be still in flight; determines the next pause
}

// isPublished reports whether the relay has published the row. For a row from the binlog, the checkpoint shows that. A
// row that the relay has read from its table has no GTID, and has to be looked up.
func (row *retriedRow) isPublished(ctx context.Context) (bool, error) {
	wanted, parseErr := gtid.Parse(row.halt.GTID)
	// The checkpoint includes a transaction only after Kafka has acknowledged all of its records.
	if stored, err := gtid.ParseSet(row.status.Checkpoint.GTIDSet); err == nil && parseErr == nil {
		return stored.Contains(wanted), nil
	}

	waits, err := row.isInFlight(ctx)
	return !waits, err
}

// isInFlight reports whether a row that the relay has read from its table is still waiting to be published. Each lookup
// is a comparison with Kafka, so after a positive result the function pauses, and longer each time.
func (row *retriedRow) isInFlight(ctx context.Context) (bool, error) {
	// A row without an id cannot be looked up. Assume that it is in flight for as long as the relay is busy.
	if row.halt.ID == "" {
		return !row.status.CaughtUp || row.status.Sink.InFlightRecords > 0 || row.status.Snapshot != nil, nil
	}

	q := haltedRowRequest(row.halt)
	q.Halted.Since = row.halt.Since // only a record from this retry matters, so older records are not read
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
