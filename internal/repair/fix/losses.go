package fix

import (
	"context"
	"slices"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
)

// deliberate are the possible losses whose rows the operator may have meant to leave out.
var deliberate = []loss.Reason{loss.StartLatest, loss.Skipped, loss.UnwatchedTable, loss.KafkaCluster}

const leftOutOnPurpose = "the rows may have been left out on purpose"

func (in *incident) fixLoss(ctx context.Context) error {
	switch {
	case !slices.Contains(deliberate, loss.Reason(in.problem.Reason)):
	case in.GiveUp:
		return in.conclude(ctx, doubt{why: "the rows may be missing from Kafka"})
	case !in.named():
		return in.needsID(leftOutOnPurpose)
	}
	return in.repairLoss(ctx)
}

func (in *incident) repairLoss(ctx context.Context) error {
	l, err := verify.FindLoss(ctx, in.Source.Checkpoint, in.problem.ID)
	if err != nil {
		return staleID{err}
	}

	compared := time.Now()
	q := verify.RequestForLoss(l)
	found, err := in.repair(ctx, q)
	// With the binlog, a row that has only reused an id is known by its commit time.
	if err == nil && found.none() && len(found.relayed) > 0 && in.Config.Source.Polls() {
		found.doubt, err = in.doubtOfReuse(ctx, found.relayed)
	}
	if err != nil {
		return err
	}

	// What the audit has found of this loss ends first. Otherwise it would be listed alone for a moment, and page.
	if in.result.Published > 0 && l.Reason != loss.Audit {
		in.settleAudited(ctx)
	}

	err = in.conclude(ctx, found.doubt)
	if err == nil {
		in.settleUnaudited(ctx, l, compared)
	} else if !found.none() {
		in.narrow(ctx, l, &found.totals)
	}
	// The audit may have found the same rows since.
	if err == nil && l.Reason != loss.Audit {
		in.settleAudited(ctx)
	}
	return err
}

// settleUnaudited dismisses the audit's doubts that are part of a loss which fix has closed. Those that ended after the
// rows were compared stay listed.
func (in *incident) settleUnaudited(ctx context.Context, closed loss.Loss, compared time.Time) {
	c, err := in.Source.Checkpoint(ctx)
	if err != nil {
		return // they stay listed
	}
	for _, l := range c.Losses {
		if l.Reason == loss.Unaudited && closed.Explains(l) && l.EndedBefore(compared.Add(time.Second)) { // To is rounded up
			_ = in.dismiss(ctx, l.ID)
		}
	}
}

// fixUnknown treats the rows that the audit could not check like the possible loss that they are if rows are deleted.
func (in *incident) fixUnknown(ctx context.Context) error {
	if in.problem.Reason != "" { // a table that the audit does not cover
		return in.needsOperator()
	}

	unknown := loss.Loss{Reason: loss.Unaudited, From: in.problem.Rows.From, To: time.Now(), Open: true}
	found, err := in.repair(ctx, verify.RequestForLoss(unknown))
	if err != nil {
		return err
	}

	return in.conclude(ctx, found.doubt)
}
