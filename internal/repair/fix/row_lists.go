package fix

import (
	"context"
	"fmt"
	"slices"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// This file ends the problems that list rows by their ids. An id can be used again, so a delivered row with that id is
// the listed one only if a command has published it, or if the binlog shows that.

// rowListKind is one of the checkpoint's lists of rows.
type rowListKind struct {
	listsIn func(*checkpoint.Checkpoint) rowlist.List
	// discardEffect completes "give up", and whyNeedsID says why a fix of all problems leaves the rows alone.
	discardEffect, whyNeedsID string
	// insertIsMissing is set if the INSERT has the values that Kafka lacks, and not an UPDATE.
	insertIsMissing bool
}

var (
	skippedRows = rowListKind{
		listsIn:    func(c *checkpoint.Checkpoint) rowlist.List { return c.Skipped },
		whyNeedsID: leftOutOnPurpose, insertIsMissing: true,
	}
	filledRows = rowListKind{
		listsIn:       func(c *checkpoint.Checkpoint) rowlist.List { return c.Filled },
		discardEffect: "the changed rows will not be published", whyNeedsID: "the rows may have been erased or backfilled on purpose",
	}
	updatedRows = rowListKind{
		listsIn:       func(c *checkpoint.Checkpoint) rowlist.List { return c.Updated },
		discardEffect: "the updates will not be published", whyNeedsID: "consumers may already have received these rows with " +
			"different values",
	}
)

// findRowList returns the problem's entry in a list, or nil.
func (pr *problemRun) findRowList(ctx context.Context, kind rowListKind) (*rowlist.TableRows, error) {
	c, err := pr.Source.Checkpoint(ctx)
	if err != nil {
		return nil, err
	}
	for _, list := range kind.listsIn(c) {
		if rowlist.SameTableRows(list.ID(), pr.problem.ID) {
			return &list, nil
		}
	}
	return nil, nil
}

func (pr *problemRun) resolveSkippedRows(ctx context.Context) error {
	defer pr.closeListsOfCorrected(ctx)

	err := pr.repairRowList(ctx, skippedRows)
	if err != nil && pr.GiveUp && !isOpenError(err) { // dismiss needs no access to the table or the topics
		const discard = "to discard all of the skipped rows, even corrected ones, run"
		dismiss := pr.CompleteCommand("outbox-relay dismiss " + quote.Shell(pr.problem.ID))
		return problem.Wrap(err, problem.Run(problem.GiveUp, discard, dismiss))
	}
	return err
}

func (pr *problemRun) resolveFilledRows(ctx context.Context) error {
	return pr.repairRowList(ctx, filledRows)
}

// repairRowList publishes the rows that are missing from Kafka, with their current values. With --give-up it still
// publishes the skipped rows that were corrected, but no changed rows.
func (pr *problemRun) repairRowList(ctx context.Context, kind rowListKind) error {
	if pr.GiveUp && !kind.insertIsMissing {
		return pr.closeProblem(ctx, pr.discardRisk(kind))
	}

	list, err := pr.findRowList(ctx, kind)
	if list == nil {
		return err
	}
	if !kind.insertIsMissing && (pr.isLongListRepaired(ctx, list, changedRow) || pr.wasRepairedAndDeleted(ctx, list)) {
		return pr.closeProblem(ctx, lossRisk{})
	}
	if !pr.chosenByID() { // an earlier fix may have published them, and have been interrupted
		if ids, _ := pr.repairedListedIDs(ctx, list, verify.HaltedAt{}); int64(len(ids)) < list.Count() {
			return pr.requireProblemID(kind.whyNeedsID)
		}
		return pr.closeProblem(ctx, lossRisk{})
	}

	var listed, unlisted lossRisk
	if len(list.IDs) > 0 {
		if listed, err = pr.publishListedRows(ctx, kind, list); err != nil {
			return err
		}
	}
	if list.Unlisted > 0 {
		if unlisted, err = pr.publishUnlistedRows(ctx, list); err != nil {
			return err
		}
	}

	return pr.closeProblem(ctx, listed.plus(unlisted))
}

func (pr *problemRun) discardRisk(kind rowListKind) lossRisk {
	return lossRisk{why: kind.discardEffect + "; the problem lists " + quote.Count(pr.problem.Rows.Count, "row")}
}

func (pr *problemRun) publishListedRows(ctx context.Context, kind rowListKind, list *rowlist.TableRows) (lossRisk, error) {
	q := requestByIDs(list.Rows())
	q.DetectsChangedRows = kind.insertIsMissing
	found, err := pr.publishAndVerify(ctx, q)
	gone := found.totals.Rows < int64(len(list.IDs))
	goneOrReused := gone || len(found.relayed) > 0
	switch {
	case err != nil, found.hasPoisonRows && !goneOrReused:
		return found.lossRisk, err
	case kind.insertIsMissing && goneOrReused && !pr.Config.Source.Polls():
		relayed := found.relayed
		q.From = verify.FromAuto // only the binlog has a deleted row
		if found, err = pr.publishAndVerify(ctx, q); err != nil || !found.isZero() || found.binlogReaches(list.Since) {
			return found.lossRisk, err
		}
		return pr.reusedIDRisk(ctx, relayed)
	case !found.isZero() || len(found.relayed) == 0:
		return found.lossRisk, nil
	}
	return pr.verifyUpdatedRows(ctx, list, found.relayed)
}

// verifyUpdatedRows looks for a second INSERT with the id of a row whose current values the relay has published.
func (pr *problemRun) verifyUpdatedRows(ctx context.Context, list *rowlist.TableRows, relayed []verify.Finding) (lossRisk, error) {
	if pr.Config.Source.Polls() {
		return pr.reusedIDRisk(ctx, relayed)
	}
	q := requestByIDs(list.Rows())
	q.From = verify.FromAuto
	found, err := pr.compareAndSummarize(ctx, q)
	switch more := found.totals.Rows - int64(len(list.IDs)); {
	case err != nil:
		return lossRisk{}, err
	case more > 0:
		return lossRisk{why: fmt.Sprintf("%s of %s reused, so some of the updated rows may no longer exist",
			quote.Counted(more, "id", "ids"), list.Table+quote.Plural(more, " was", " were"))}, nil
	case found.binlogReaches(list.Since):
		return lossRisk{}, nil
	}
	return pr.reusedIDRisk(ctx, relayed)
}

// reusedIDRisk returns the doubt about delivered rows that only their ids connect with the problem, if there are any.
func (pr *problemRun) reusedIDRisk(ctx context.Context, rows []verify.Finding) (lossRisk, error) {
	if len(rows) == 0 {
		return lossRisk{}, nil
	}
	var tables []string
	for _, f := range rows {
		tables = append(tables, f.Table)
	}
	why := fmt.Sprintf("the relay has published a row with the id %s of %s, but that could be a different row if the "+
		"original was deleted and its id was reused", rows[0].ID, rows[0].Table)
	if len(rows) > 1 {
		why += "; the same applies to " + quote.Count(len(rows)-1, "more id")
	}
	return pr.riskWithQuestion(ctx, why, unpublishedDeletedQuestion, slices.Compact(tables)...)
}

// requestByIDs compares rows as their tables have them now, even if they were left out.
func requestByIDs(rows ...loss.Rows) verify.Request {
	return verify.Request{
		Selection: outboxread.Selection{IDs: outboxread.NewIDSelection(rows...)}, From: verify.FromTable, Strict: true,
	}
}

// resolveUpdatedRows publishes the rows even if Kafka has equal records, since setting a row back to pending asks for that.
func (pr *problemRun) resolveUpdatedRows(ctx context.Context) error {
	switch {
	case pr.GiveUp:
		return pr.closeProblem(ctx, pr.discardRisk(updatedRows))
	case !pr.chosenByID():
		return pr.requireProblemID(updatedRows.whyNeedsID)
	}

	list, err := pr.findRowList(ctx, updatedRows)
	if list == nil {
		return err
	}
	table, err := router.ParseTableName(list.Table)
	if err != nil || len(list.IDs) == 0 {
		return pr.closeProblem(ctx, lossRisk{why: "the ids of the rows are not stored"})
	}
	var risk lossRisk
	found, err := pr.compareAndSummarize(ctx, requestByIDs(list.Rows()))
	if err == nil && len(found.relayed) > 0 {
		risk, err = pr.verifyUpdatedRows(ctx, list, found.relayed)
	}
	if err != nil {
		return err
	}
	if onlyNewerRowsLeft := !risk.isZero() && risk.question == nil && len(found.relayed) == len(list.IDs); onlyNewerRowsLeft {
		return pr.closeProblem(ctx, risk.plus(unlistedRowsRisk(list)))
	}

	if err := pr.confirm(ctx, "publish the current values of %s", quote.Count(len(list.IDs), "row")); err != nil {
		return err
	}

	done := pr.Operator.ShowProgress("")
	published, whole, err := pr.Source.PublishUpdated(ctx, table)
	done()
	pr.addPublished(published, "row")
	if err != nil {
		return err
	}

	if !whole {
		risk = risk.plus(lossRisk{why: "some of the rows could not be published from their table", hasPoisonRows: true})
	}

	if risk.isZero() && list.Unlisted > 0 {
		if err := pr.dismiss(ctx, list.ListedID()); err != nil {
			return err
		}
		return staysOpen("the ids of "+quote.Count(list.Unlisted, "row")+" are not stored",
			problem.Run(problem.Find, "to find those rows, run", pr.CompleteCommand(list.VerifyCommand())),
			pr.giveUpStep("to discard them, run"))
	}
	return pr.closeProblem(ctx, risk.plus(unlistedRowsRisk(list)))
}
