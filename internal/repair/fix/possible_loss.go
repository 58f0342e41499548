package fix

import (
	"context"
	"slices"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/gaps"
)

// This file resolves the problems possible_loss and audit_unknown, which both mean that some committed rows may be
// missing from Kafka. fix compares the rows with Kafka, publishes the missing rows, and closes the problem.
//
// The audit opens possible losses of its own, for rows that it has found missing or could not check. Those can overlap
// the loss that fix is resolving, so fix closes them too where its work has covered their rows.

// deliberateLossReasons are the reasons of the possible losses that an operator causes, for example by skipping
// transactions. The operator may have meant to leave those rows out.
var deliberateLossReasons = []loss.Reason{loss.StartLatest, loss.Skipped, loss.UnwatchedTable, loss.KafkaCluster}

const leftOutOnPurpose = "the rows may have been left out on purpose"

// resolvePossibleLoss resolves possible_loss. repairLoss performs all five steps, from plan to close.
//
// If the operator may have caused the loss on purpose, fix publishes the rows only if it is given the problem's id.
// With --give-up, such a loss is only confirmed and closed, and nothing is published.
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

// repairLoss publishes the missing rows of the possible loss in pr.problem, and closes the loss if it can. It is also
// called after a skipped halt has opened a possible loss.
func (pr *problemRun) repairLoss(ctx context.Context) error {
	l, err := verify.FindLoss(ctx, pr.Source.Checkpoint, pr.problem.ID)
	if err != nil {
		return staleIDError{err}
	}

	if err := pr.requireRules(ctx, l); err != nil {
		return err
	}

	// Plan, confirm, publish and verify.
	compared := time.Now()
	q := verify.RequestForLoss(l)
	found, err := pr.publishAndVerify(ctx, q)

	// found.publishedByRelay has the delivered rows that the relay, and not a command, has published. Such a row may be a
	// newer row with the id of a lost row. In binlog mode, the comparison tells the two apart by their commit times. Poll
	// mode has no commit times, so reused ids are a risk even if the comparison has found no other (isZero).
	if err == nil && found.isZero() && len(found.publishedByRelay) > 0 && pr.Config.Source.Polls() {
		found.lossRisk, err = pr.reusedIDRisk(ctx, found.publishedByRelay)
	}
	if err != nil {
		return err
	}

	// The audit may have reported some of the same rows as a loss of its own, which is listed under this loss. Close the
	// audit's loss first. Otherwise it would be listed on its own for a moment, and trigger an alert.
	if pr.result.Published > 0 && l.Reason != loss.Audit {
		pr.closeAuditLosses(ctx)
	}

	// Close. If the loss has to stay open, at least remove the repaired rows from it.
	err = pr.closeProblem(ctx, found.lossRisk)
	if err == nil {
		pr.closeUnauditedLosses(ctx, l, compared)
	} else if !found.isZero() {
		pr.narrowLoss(ctx, l, &found.totals)
	}

	// The audit may have reported the same rows again in the meantime.
	if err == nil && l.Reason != loss.Audit {
		pr.closeAuditLosses(ctx)
	}
	return err
}

// requireRules keeps the loss of a table that has lost its rule open until the rule is back. The relay reports such a
// table only once, so its later rows would go missing silently. And in poll mode, a comparison leaves the pending rows
// to the poller, so it would find nothing missing.
func (pr *problemRun) requireRules(ctx context.Context, l loss.Loss) error {
	if l.Reason != loss.UnwatchedTable || !l.Open {
		return nil
	}

	c, err := pr.Source.Checkpoint(ctx) // the file may have a rule that the relay has not loaded
	if err != nil {
		return err
	}
	for _, name := range gaps.Outside(l.Tables, c.Tables) {
		// A pattern need not come back if each of its tables has another rule.
		tables, err := pr.Source.Tables(ctx, name)
		if err != nil {
			return err
		}
		if len(tables) == 0 { // the account may be unable to see them
			tables = []string{name}
		}
		if left := gaps.Outside(tables, c.Tables); len(left) > 0 {
			return staysOpen("the relay has no rule for table "+quote.Terminal(left[0])+", so it does not publish its rows",
				pr.problem.Steps.Shown()...)
		}
	}
	return nil
}

// closeUnauditedLosses dismisses the losses with the reason "unaudited" (rows that the audit could not check) that are
// covered by the loss which fix has just closed. compared is the time at which fix began to compare the rows. A loss
// that ends after that time stays open, because fix may not have seen all of its rows.
func (pr *problemRun) closeUnauditedLosses(ctx context.Context, closed loss.Loss, compared time.Time) {
	c, err := pr.Source.Checkpoint(ctx)
	if err != nil {
		return // the losses stay open
	}

	for _, l := range c.Losses {
		// Explains is true if the closed loss means that binlogs are gone, and l begins within its period. The end of a loss
		// is rounded up to a whole second, so allow one second more.
		if l.Reason == loss.Unaudited && closed.Explains(l) && l.EndedBefore(compared.Add(time.Second)) {
			_ = pr.dismiss(ctx, l.ID)
		}
	}
}

// resolveUnknownRows resolves audit_unknown, which reports rows that the audit could not check. It treats those rows as
// a possible loss that lasts from the first unknown row until now.
func (pr *problemRun) resolveUnknownRows(ctx context.Context) error {
	// A problem with a reason is about a table that the audit does not cover, which publishing cannot change.
	if pr.problem.Reason != "" {
		return pr.leaveToOperator()
	}

	// Plan, confirm, publish and verify. This loss is never stored, and only selects the rows to compare. Open means that
	// rows after To may be missing too.
	unknown := loss.Loss{Reason: loss.Unaudited, From: pr.problem.Rows.From, To: time.Now(), Open: true}
	found, err := pr.publishAndVerify(ctx, verify.RequestForLoss(unknown))
	if err != nil {
		return err
	}

	// Close.
	return pr.closeProblem(ctx, found.lossRisk)
}
