package fix

import (
	"context"
	"slices"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
)

// deliberateLossReasons are the possible losses whose rows the operator may have meant to leave out.
var deliberateLossReasons = []loss.Reason{loss.StartLatest, loss.Skipped, loss.UnwatchedTable, loss.KafkaCluster}

const leftOutOnPurpose = "the rows may have been left out on purpose"

func (pr *problemRun) resolvePossibleLoss(ctx context.Context) error {
	switch {
	case !slices.Contains(deliberateLossReasons, loss.Reason(pr.problem.Reason)):
	case pr.GiveUp:
		return pr.closeProblem(ctx, lossRisk{why: "the rows may be missing from Kafka"})
	case !pr.chosenByID():
		return pr.requireProblemID(leftOutOnPurpose)
	}
	return pr.repairLoss(ctx)
}

func (pr *problemRun) repairLoss(ctx context.Context) error {
	l, err := verify.FindLoss(ctx, pr.Source.Checkpoint, pr.problem.ID)
	if err != nil {
		return staleIDError{err}
	}

	compared := time.Now()
	q := verify.RequestForLoss(l)
	found, err := pr.publishAndVerify(ctx, q)
	// With the binlog, a row that has only reused an id is known by its commit time.
	if err == nil && found.isZero() && len(found.relayed) > 0 && pr.Config.Source.Polls() {
		found.lossRisk, err = pr.reusedIDRisk(ctx, found.relayed)
	}
	if err != nil {
		return err
	}

	// What the audit has found of this loss ends first. Otherwise it would be listed alone for a moment, and page.
	if pr.result.Published > 0 && l.Reason != loss.Audit {
		pr.closeAuditLosses(ctx)
	}

	err = pr.closeProblem(ctx, found.lossRisk)
	if err == nil {
		pr.closeUnauditedLosses(ctx, l, compared)
	} else if !found.isZero() {
		pr.narrowLoss(ctx, l, &found.totals)
	}
	// The audit may have found the same rows since.
	if err == nil && l.Reason != loss.Audit {
		pr.closeAuditLosses(ctx)
	}
	return err
}

// closeUnauditedLosses dismisses the audit's doubts that are part of a loss which fix has closed. Those that ended after the
// rows were compared stay listed.
func (pr *problemRun) closeUnauditedLosses(ctx context.Context, closed loss.Loss, compared time.Time) {
	c, err := pr.Source.Checkpoint(ctx)
	if err != nil {
		return // they stay listed
	}
	for _, l := range c.Losses {
		if l.Reason == loss.Unaudited && closed.Explains(l) && l.EndedBefore(compared.Add(time.Second)) { // To is rounded up
			_ = pr.dismiss(ctx, l.ID)
		}
	}
}

// resolveUnknownRows treats the rows that the audit could not check like the possible loss that they are if rows are deleted.
func (pr *problemRun) resolveUnknownRows(ctx context.Context) error {
	if pr.problem.Reason != "" { // a table that the audit does not cover
		return pr.leaveToOperator()
	}

	unknown := loss.Loss{Reason: loss.Unaudited, From: pr.problem.Rows.From, To: time.Now(), Open: true}
	found, err := pr.publishAndVerify(ctx, verify.RequestForLoss(unknown))
	if err != nil {
		return err
	}

	return pr.closeProblem(ctx, found.lossRisk)
}
