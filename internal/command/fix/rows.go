package fix

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/command/outboxread"
	"outbox-relay/internal/command/verify"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/loss"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/support/updated"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// shownRows is how many rows a plan or a doubt names.
const shownRows = 5

// deliberate are the possible losses whose rows the operator may have meant to leave out.
var deliberate = []loss.Reason{loss.StartLatest, loss.Skipped, loss.UnwatchedTable, loss.KafkaCluster}

const leftOutOnPurpose = "its rows may have been left out on purpose"

func (in *incident) fixLoss(ctx context.Context) error {
	switch {
	case !slices.Contains(deliberate, loss.Reason(in.problem.Reason)):
	case in.GiveUp:
		return in.conclude(ctx, "Kafka may lack its rows")
	case !in.named():
		return in.needsID(leftOutOnPurpose)
	}
	return in.repairLoss(ctx)
}

func (in *incident) repairLoss(ctx context.Context) error {
	l, err := verify.FindLoss(ctx, in.Source.Checkpoint, in.problem.ID)
	if err != nil {
		return err
	}
	compared := time.Now()
	doubt, err := in.repair(ctx, verify.RequestOf(l))
	if err != nil {
		return err
	}
	err = in.conclude(ctx, doubt)
	if err == nil {
		in.settleUnaudited(ctx, compared)
	}
	// The audit may have found the same rows since.
	if (err == nil || in.result.Published > 0) && in.problem.Reason != string(loss.Audit) {
		in.settleAudited(ctx)
	}
	return err
}

// settleUnaudited dismisses the audit's doubts that are part of a loss which fix has closed. It has compared the rows
// up to a time.
func (in *incident) settleUnaudited(ctx context.Context, compared time.Time) {
	c, err := in.Source.Checkpoint(ctx)
	if err != nil {
		return // they stay listed
	}
	closed := loss.Loss{Reason: loss.Reason(in.problem.Reason), From: in.problem.Rows.From, To: in.problem.Rows.To}
	for _, l := range c.Losses {
		if l.Reason == loss.Unaudited && closed.Explains(l) && l.EndedBefore(compared.Add(time.Second)) { // To is rounded up
			_ = in.dismiss(ctx, l.ID)
		}
	}
}

func (in *incident) fixUnknown(ctx context.Context) error {
	if in.problem.Reason != "" { // a table that the audit does not cover
		return in.needsOperator()
	}
	since := loss.Loss{From: in.problem.Rows.From}.Since()
	doubt, err := in.repair(ctx, verify.Request{Selection: outboxread.Selection{Since: since}, From: verify.FromAuto})
	if err != nil {
		return err
	}
	return in.conclude(ctx, doubt)
}

func (in *incident) fixSkipped(ctx context.Context) error {
	return in.fixListed(ctx, "skipped", leftOutOnPurpose, func(c *checkpoint.Checkpoint) updated.List { return c.Skipped })
}

func (in *incident) fixFilled(ctx context.Context) error {
	return in.fixListed(ctx, "changed", "its rows may have been erased or backfilled on purpose",
		func(c *checkpoint.Checkpoint) updated.List { return c.Filled })
}

// fixListed publishes the rows of one of the checkpoint's lists. why says why that needs the problem's id.
func (in *incident) fixListed(
	ctx context.Context, adjective, why string, listOf func(*checkpoint.Checkpoint) updated.List,
) error {
	switch {
	case in.GiveUp:
		return in.conclude(ctx, "the "+adjective+" rows are not published")
	case !in.named():
		return in.needsID(why)
	}
	c, err := in.Source.Checkpoint(ctx)
	if err != nil {
		return err
	}
	list := listOf(c)
	i := slices.IndexFunc(list, func(n updated.Notice) bool { return updated.SameNotice(n.ID(), in.problem.ID) })
	if i < 0 {
		return nil
	}
	n := &list[i]
	var doubt string
	if len(n.IDs) > 0 {
		if doubt, err = in.repair(ctx, namedRequest(n.Rows())); err != nil {
			return err
		}
	}
	if doubt == "" && n.Unlisted > 0 {
		if doubt, err = in.repairUnlisted(ctx, n); err != nil {
			return err
		}
		if doubt != "" && len(n.IDs) > 0 && in.result.Published > 0 {
			_ = in.dismiss(ctx, n.ListedID()) // otherwise they are only counted for longer
		}
	}
	return in.conclude(ctx, doubt)
}

// fixPending marks the pending rows that Kafka has. The others were left out on purpose, or else are lost.
func (in *incident) fixPending(ctx context.Context) error {
	table, err := router.ParseTableName(in.problem.Rows.Table)
	if err != nil {
		return err
	}
	doubt, err := in.repair(ctx, verify.Request{
		Selection: outboxread.Selection{Table: table}, From: verify.FromTable, OnlyUnmarked: true,
		Strict: in.named() && !in.GiveUp,
	})
	byHand := problem.Do("if consumers do not need those rows, mark or delete them; see docs/run/cleanup.md")
	switch {
	case err != nil:
		return err
	case doubt != "" && !in.named():
		return staysOpen(doubt, in.step(problem.Publish, "to publish them, run", ""), byHand)
	case doubt != "":
		return staysOpen(doubt, byHand)
	case in.DryRun:
		return errDryRun
	}
	Recount(ctx, in.Relay, problem.RowsPending)
	if err := in.refresh(ctx); err != nil {
		return err
	}
	if _, open := findProblem(in.status, func(p problem.Problem) bool { return p.ID == in.problem.ID }); open {
		return staysOpen("rows that the rules have left out are still pending",
			in.step(problem.Publish, "to publish those that the rules match now, run", ""), byHand)
	}
	return nil
}

// namedRequest compares rows as their tables have them now, even if they were left out.
func namedRequest(rows ...loss.Rows) verify.Request {
	return verify.Request{
		Selection: outboxread.Selection{Named: outboxread.NewNamed(rows...)}, From: verify.FromTable, Strict: true,
	}
}

func (in *incident) fixUpdated(ctx context.Context) error {
	switch {
	case in.GiveUp:
		return in.conclude(ctx, "the updates are not published")
	case !in.named():
		return in.needsID("consumers may have seen its rows with other values")
	}
	table, err := router.ParseTableName(in.problem.Rows.Table)
	if err != nil || len(in.problem.Rows.FirstIDs) == 0 {
		return in.conclude(ctx, "the ids of its rows are not stored")
	}
	if err := in.agree(ctx, "publish the current values of %s", quote.Count(in.problem.Rows.Count, "row")); err != nil {
		return err
	}
	done := in.Operator.ShowProgress("")
	published, notices, err := in.Source.PublishUpdated(ctx, table)
	done()
	in.result.Published += published
	in.say("Published %s.", quote.Count(published, "row"))
	for _, n := range notices {
		err = cmp.Or(err, in.dismiss(ctx, n.ListedID()))
	}
	if err == nil {
		err = in.refresh(ctx)
	}
	if err != nil {
		return err
	}
	rest, open := findProblem(in.status, func(p problem.Problem) bool { return updated.SameNotice(p.ID, in.problem.ID) })
	if open {
		return staysOpen(rest.What, rest.Steps...)
	}
	return nil
}

// compare is Source.Compare with a display of progress.
func (in *incident) compare(ctx context.Context, q verify.Request) (Comparison, error) {
	defer in.Operator.ShowProgress("")()
	return in.Source.Compare(ctx, q)
}

// repair publishes the rows of q that Kafka lacks, and marks those that it has. It returns why Kafka may still lack
// some, or "".
func (in *incident) repair(ctx context.Context, q verify.Request) (doubt string, err error) {
	q.List, q.Marks = unsettled(q), true
	r, err := in.compare(ctx, q)
	if err != nil {
		return "", err
	}
	defer r.Close()
	if r.Totals().Counts[verify.Different] > 0 && !in.named() {
		return "", in.needsID("Kafka has " + quote.Count(r.Totals().Counts[verify.Different], "row") + " with other values")
	}
	var rejected error
	if r.Totals().Repairable > 0 {
		if rejected, err = in.publish(ctx, r); err != nil {
			return "", err
		}
		if r, err = in.compare(ctx, q); err != nil {
			return "", err
		}
		defer r.Close()
	}
	if err := in.mark(ctx, r); err != nil {
		return "", err
	}
	if rejected != nil || r.Totals().Counts[verify.Missing] > 0 || q.Strict && r.Totals().Counts[verify.Skipped] > 0 {
		in.hasPoison = true
	}
	if rejected != nil {
		return "Kafka rejects a row: " + rejected.Error(), nil
	}
	return doubtOf(ctx, r, q)
}

// unsettled returns the statuses that keep a problem open.
func unsettled(q verify.Request) []verify.Status {
	list := []verify.Status{verify.Missing, verify.Different, verify.Unknown, verify.Expired, verify.BeforeHistory}
	if q.Strict || q.OnlyUnmarked {
		list = append(list, verify.Skipped, verify.BeforeStart)
	}
	return list
}

// publish repairs the rows of a report. rejected is set if Kafka has refused some of them for good.
func (in *incident) publish(ctx context.Context, r Comparison) (rejected, err error) {
	if err := r.CheckRepair(); err != nil {
		return nil, err
	}
	keys, err := r.RepairKeys(ctx)
	if err != nil {
		return nil, err
	}
	var ids []string
	err = r.Each(ctx, func(f verify.Finding) error {
		if len(ids) < shownRows && (f.Status == verify.Missing || f.Status == verify.Different) {
			ids = append(ids, fmt.Sprintf("%s id %s is %s", f.Table, f.ID, f.Status))
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	for _, line := range ids {
		in.Operator.Say(line)
	}
	err = in.agree(ctx, "publish %s; %s may get a row out of order",
		quote.Count(r.Totals().Repairable, "row"), quote.Count(keys, "key"))
	if err != nil {
		return nil, err
	}
	done := in.Operator.ShowProgress("")
	n, err := r.Repair(ctx)
	done()
	in.result.Published += n
	in.result.Marked += r.Totals().Marked
	in.say("Published %s.", quote.Count(n, "row"))
	if errors.As(err, new(*relay.Poison)) {
		return err, nil
	}
	return nil, err
}

// mark applies action: mark to the delivered rows that are still pending or failed.
func (in *incident) mark(ctx context.Context, r Comparison) error {
	if r.Markable() == 0 {
		return nil
	}
	if len(in.result.Plan) == 0 {
		if err := in.agree(ctx, "mark %s as published", quote.Count(r.Markable(), "delivered row")); err != nil {
			return err
		}
	}
	done := in.Operator.ShowProgress("")
	n, err := r.MarkDelivered(ctx)
	done()
	in.result.Marked += n
	if err != nil {
		return fmt.Errorf("cannot mark the delivered rows: %w", err)
	}
	in.say("Marked %s as published.", quote.Count(n, "delivered row"))
	return nil
}

// doubtOf says why a report does not prove that Kafka has all rows, or returns "".
func doubtOf(ctx context.Context, r Comparison, q verify.Request) (string, error) {
	var count int64
	var first string
	err := r.Each(ctx, func(f verify.Finding) error {
		count++
		first = cmp.Or(first, fmt.Sprintf("%s id %s (%s: %s)", f.Table, f.ID, f.Status.Words(), f.Detail))
		return nil
	})
	switch {
	case err != nil:
		return "", err
	case count > 0:
		return fmt.Sprintf("Kafka may lack %s, such as %s", quote.Count(count, "row"), first), nil
	case r.Totals().Incomplete && q.Named == nil && len(r.Totals().Doubts) == 0:
		if proven, err := r.SawAllRows(ctx); err != nil || proven {
			return "", err
		}
		return "Kafka has the rows that the tables have, but deleted rows cannot be checked", nil
	case len(r.Totals().Doubts) > 0: // a named row that was not found is one
		return "not all rows can be checked: " + strings.Join(r.Totals().Doubts, "; "), nil
	}
	return "", nil
}
