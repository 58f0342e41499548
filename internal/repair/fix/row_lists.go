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

// This file resolves the three problems that the checkpoint stores as row lists:
//   - rows_skipped has rows that the relay has dropped. fix publishes those that are missing from Kafka.
//   - rows_filled has rows that were updated soon after their INSERT. fix publishes those whose current values are
//     missing from Kafka.
//   - rows_updated has rows whose event was written with an UPDATE. fix publishes them even if Kafka has equal records.
//
// The last two have "changed rows", whose UPDATE the relay does not publish.
//
// The hazard is that ids can be reused. If row 7 is skipped, the table is truncated, and the relay publishes a new row
// 7, then the listed row seems to be in Kafka. So a delivered row counts as the listed row only if a repair has
// published it, or if the binlog shows that the id was not reused. Otherwise fix asks the operator.

// rowListKind describes one of the three kinds of row list.
type rowListKind struct {
	// listsIn returns the checkpoint's lists of this kind, one for each table.
	listsIn func(*checkpoint.Checkpoint) rowlist.List
	// discardEffect tells the operator what --give-up means for changed rows. Skipped rows have none, because --give-up
	// first tries to publish them. whyNeedsID explains why fix publishes the rows only if it is given the problem's id.
	discardEffect, whyNeedsID string
	// insertIsMissing is set for skipped rows, whose INSERT was never published. For changed rows, only a later UPDATE is
	// unpublished.
	insertIsMissing bool
}

var (
	skippedRows = rowListKind{
		listsIn:    func(c *checkpoint.Checkpoint) rowlist.List { return c.Skipped },
		whyNeedsID: leftOutOnPurpose, insertIsMissing: true,
	}
	filledRows = rowListKind{
		listsIn:       func(c *checkpoint.Checkpoint) rowlist.List { return c.Filled },
		discardEffect: "the changed rows will not be published",
		whyNeedsID:    "the rows may have been erased or backfilled on purpose",
	}
	updatedRows = rowListKind{
		listsIn:       func(c *checkpoint.Checkpoint) rowlist.List { return c.Updated },
		discardEffect: "the updates will not be published",
		whyNeedsID:    "consumers may already have received these rows with different values",
	}
)

// findRowList returns the problem's row list from the stored checkpoint, or nil if the list is already closed. A list's
// id changes when it gains rows, so the result may have more rows than pr.problem. closeProblem dismisses only
// pr.problem.ID, which does not cover those rows.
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

// resolveSkippedRows resolves rows_skipped. repairRowList performs all five steps, from plan to close. Afterwards, the
// lists of changed rows that the operator's corrections have caused are closed too.
func (pr *problemRun) resolveSkippedRows(ctx context.Context) error {
	defer pr.closeListsOfCorrected(ctx)

	err := pr.repairRowList(ctx, skippedRows)
	// If --give-up has failed with an error, suggest the dismiss command, which needs no access to the table or the
	// topics.
	if err != nil && pr.GiveUp && !isOpenError(err) {
		const discard = "to discard all of the skipped rows, even corrected ones, run"
		dismiss := pr.CompleteCommand("outbox-relay dismiss " + quote.Shell(pr.problem.ID))
		return problem.Wrap(err, problem.Run(problem.GiveUp, discard, dismiss))
	}
	return err
}

// resolveFilledRows resolves rows_filled. repairRowList performs all five steps, from plan to close.
func (pr *problemRun) resolveFilledRows(ctx context.Context) error {
	return pr.repairRowList(ctx, filledRows)
}

// repairRowList publishes the current values of the rows in a list of skipped or filled rows, and closes the list. With
// --give-up, it still publishes the skipped rows that can be published, but it publishes no filled rows.
func (pr *problemRun) repairRowList(ctx context.Context, kind rowListKind) error {
	if pr.GiveUp && !kind.insertIsMissing {
		return pr.closeProblem(ctx, pr.discardRisk(kind))
	}

	// Plan. If the rows have already been repaired, only the last step remains.
	list, err := pr.findRowList(ctx, kind)
	if list == nil {
		return err
	}
	// Two kinds of lists of changed rows need their own test of whether they are repaired: a list with Unlisted rows, and
	// a list of which the cleanup has deleted some rows. Looking up the stored ids in the table cannot decide for them.
	if !kind.insertIsMissing && (pr.isLongListRepaired(ctx, list, changedRow) || pr.wasRepairedAndDeleted(ctx, list)) {
		return pr.closeProblem(ctx, lossRisk{})
	}
	// Without the problem's id, fix publishes nothing. It still closes the list if all rows are repaired, because an
	// earlier run may have been interrupted after it had published them.
	if !pr.chosenByID() {
		// Only stored ids can be returned, so a list with Unlisted rows always needs the problem's id. After an error, no ids
		// are returned, and the list stays open too.
		if ids, _ := pr.repairedListedIDs(ctx, list, verify.HaltedAt{}); int64(len(ids)) < list.Count() {
			return pr.requireProblemID(kind.whyNeedsID)
		}
		return pr.closeProblem(ctx, lossRisk{})
	}

	// Confirm, publish and verify: first the rows whose ids the list stores, and then the rows that it only counts.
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

	// Close.
	return pr.closeProblem(ctx, listed.plus(unlisted))
}

// discardRisk returns the risk that the operator accepts by closing a list with --give-up.
func (pr *problemRun) discardRisk(kind rowListKind) lossRisk {
	return lossRisk{why: kind.discardEffect + "; the problem lists " + quote.Count(pr.problem.Rows.Count, "row")}
}

// publishListedRows publishes the rows whose ids the list stores, and returns the risk that remains.
//
// It first publishes from the table alone. The first of these cases that applies then gives the result:
//
//  1. Some rows are still poison rows, and none is deleted or may have a reused id. That is the risk. This case comes
//     first to save the search in the binlog, which could add nothing.
//  2. In binlog mode, a skipped row is deleted or may have a reused id. The repair is repeated with the binlog. This
//     precedes case 3, because the binlog can supply a deleted row and so remove the risk.
//  3. There is a risk already, or there is no sign of a reused id. The result of the repair stands.
//  4. All rows seem delivered, but the relay has published some of them. checkReusedIDs decides. This case is reached
//     for filled rows, and for skipped rows in poll mode.
//
// In the example at the top of the file, the new row 7 is in found.publishedByRelay, so case 2 applies. If the binlog
// still has the skipped row 7, the second repair covers that row. Otherwise fix asks the operator.
func (pr *problemRun) publishListedRows(
	ctx context.Context, kind rowListKind, list *rowlist.TableRows,
) (lossRisk, error) {
	q := requestByIDs(list.Rows())
	// The checkpoint may not have moved past a skipped row yet. With this option, a corrected row then counts as missing
	// and is published, instead of counting as in flight.
	q.DetectsChangedRows = kind.insertIsMissing
	found, err := pr.publishAndVerify(ctx, q)

	// If the table has fewer rows than the list has ids, some rows were deleted.
	gone := found.totals.Rows < int64(len(list.IDs))
	goneOrReused := gone || len(found.publishedByRelay) > 0
	switch {
	// Case 1, or an error.
	case err != nil, found.hasPoisonRows && !goneOrReused:
		return found.lossRisk, err
	// Case 2. If the binlog reaches back to the start of the list, the second repair has covered every INSERT with these
	// ids. Otherwise the rows that the relay had published according to the first repair remain in doubt.
	case kind.insertIsMissing && goneOrReused && !pr.Config.Source.Polls():
		relayed := found.publishedByRelay
		q.From = verify.FromAuto
		if found, err = pr.publishAndVerify(ctx, q); err != nil || !found.isZero() || found.binlogReaches(list.Since) {
			return found.lossRisk, err
		}
		return pr.reusedIDRisk(ctx, relayed)
	// Case 3.
	case !found.isZero() || len(found.publishedByRelay) == 0:
		return found.lossRisk, nil
	}
	// Case 4.
	return pr.checkReusedIDs(ctx, list, found.publishedByRelay)
}

// checkReusedIDs returns the risk that ids of a list were reused. It publishes nothing. relayed has the listed rows
// whose current values the relay has published by itself, which is also what a newer row with the same id would look
// like. The function searches the binlog for a second INSERT with a listed id. In poll mode, or if the binlog does not
// reach back to the start of the list, the operator has to be asked.
func (pr *problemRun) checkReusedIDs(
	ctx context.Context, list *rowlist.TableRows, relayed []verify.Finding,
) (lossRisk, error) {
	if pr.Config.Source.Polls() {
		return pr.reusedIDRisk(ctx, relayed)
	}

	q := requestByIDs(list.Rows())
	q.From = verify.FromAuto
	found, err := pr.compareAndSummarize(ctx, q)
	switch more := found.totals.Rows - int64(len(list.IDs)); {
	case err != nil:
		return lossRisk{}, err
	// A row that is in both its table and the binlog counts once. So if there are more rows than the list has ids, some id
	// was inserted twice. This risk has no question, so only --give-up closes the list.
	case more > 0:
		return lossRisk{why: fmt.Sprintf("%s of %s reused, so some of the updated rows may no longer exist",
			quote.Counted(more, "id", "ids"), list.Table+quote.Plural(more, " was", " were"))}, nil
	case found.binlogReaches(list.Since):
		return lossRisk{}, nil
	}
	return pr.reusedIDRisk(ctx, relayed)
}

// reusedIDRisk returns the risk that delivered rows are not the problem's rows, but newer rows with the same ids. The
// operator can rule that out by stating that no unpublished rows were deleted. riskWithQuestion omits that question if
// the relay has seen such a deletion since the problem began. The risk is zero if rows is empty.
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

// requestByIDs returns a request that compares the table's versions of the given rows with Kafka. The request is
// strict, so a row counts as missing even if the relay has left it out on purpose.
func requestByIDs(rows ...loss.Rows) verify.Request {
	return verify.Request{
		IDs: outboxread.NewIDSelection(rows...), From: verify.FromTable, Strict: true,
	}
}

// resolveUpdatedRows resolves rows_updated by publishing the current values of the listed rows. It publishes a row even
// if Kafka has an equal record, because setting a row back to pending is a request to publish it again.
func (pr *problemRun) resolveUpdatedRows(ctx context.Context) error {
	switch {
	case pr.GiveUp:
		return pr.closeProblem(ctx, pr.discardRisk(updatedRows))
	case !pr.chosenByID():
		return pr.requireProblemID(updatedRows.whyNeedsID)
	}

	// Plan, and check whether any of the ids has been reused.
	list, err := pr.findRowList(ctx, updatedRows)
	if list == nil {
		return err
	}
	table, err := router.ParseTableName(list.Table)
	// The list that collects the rows of many tables has no table name. Without a table or ids, nothing can be published.
	if err != nil || len(list.IDs) == 0 {
		return pr.closeProblem(ctx, lossRisk{why: "the ids of the rows are not stored"})
	}

	var risk lossRisk
	found, err := pr.compareAndSummarize(ctx, requestByIDs(list.Rows()))
	if err == nil && len(found.publishedByRelay) > 0 {
		risk, err = pr.checkReusedIDs(ctx, list, found.publishedByRelay)
	}
	if err != nil {
		return err
	}

	// A risk without a question is one that the operator cannot rule out: ids are known to be reused, or the relay has
	// seen rows being deleted. If the relay has also published every listed id, the table is taken to have only newer
	// rows, and there is nothing to publish.
	onlyNewerRowsLeft := !risk.isZero() && risk.question == nil && len(found.publishedByRelay) == len(list.IDs)
	if onlyNewerRowsLeft {
		return pr.closeProblem(ctx, risk.plus(unlistedRowsRisk(list)))
	}

	// Confirm.
	if err := pr.confirm(ctx, "publish the current values of %s", quote.Count(len(list.IDs), "row")); err != nil {
		return err
	}

	// Publish.
	done := pr.Operator.ShowProgress("")
	published, whole, err := pr.Source.PublishUpdated(ctx, table)
	done()
	pr.addPublished(published, "row")
	if err != nil {
		return err
	}

	// Verify. Kafka may have had equal records before, so a comparison would prove nothing. fix relies on Kafka's
	// acknowledgements instead: whole is false if some rows could not be published. plus keeps a question only if both
	// risks have it, so the operator's answer about reused ids cannot close the list then.
	if !whole {
		risk = risk.plus(lossRisk{why: "some of the rows could not be published from their table", hasPoisonRows: true})
	}

	// Close. If the list also counts rows without storing their ids, close only the part that was published. Dismissing
	// ListedID removes the rows with stored ids, and keeps the Unlisted rows.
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
