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

// listing is one of the checkpoint's lists of rows.
type listing struct {
	of func(*checkpoint.Checkpoint) rowlist.List
	// given completes "give up", and needsID says why a fix of all problems leaves the rows alone.
	given, needsID string
	// inserted is set if the INSERT has the values that Kafka lacks, and not an UPDATE.
	inserted bool
}

var (
	skippedRows = listing{
		of:      func(c *checkpoint.Checkpoint) rowlist.List { return c.Skipped },
		needsID: leftOutOnPurpose, inserted: true,
	}
	filledRows = listing{
		of:    func(c *checkpoint.Checkpoint) rowlist.List { return c.Filled },
		given: "the changed rows will not be published", needsID: "the rows may have been erased or backfilled on purpose",
	}
	updatedRows = listing{
		of:    func(c *checkpoint.Checkpoint) rowlist.List { return c.Updated },
		given: "the updates will not be published", needsID: "consumers may already have received these rows with " +
			"different values",
	}
)

// notice returns the problem's entry in a list, or nil.
func (in *incident) notice(ctx context.Context, l listing) (*rowlist.TableRows, error) {
	c, err := in.Source.Checkpoint(ctx)
	if err != nil {
		return nil, err
	}
	for _, n := range l.of(c) {
		if rowlist.SameTableRows(n.ID(), in.problem.ID) {
			return &n, nil
		}
	}
	return nil, nil
}

func (in *incident) fixSkipped(ctx context.Context) error {
	defer in.settleCorrected(ctx)

	err := in.fixListed(ctx, skippedRows)
	if err != nil && in.GiveUp && !isOpen(err) { // dismiss needs no access to the table or the topics
		const discard = "to discard all of the skipped rows, even corrected ones, run"
		dismiss := in.Complete("outbox-relay dismiss " + quote.Shell(in.problem.ID))
		return problem.Wrap(err, problem.Run(problem.GiveUp, discard, dismiss))
	}
	return err
}

func (in *incident) fixFilled(ctx context.Context) error { return in.fixListed(ctx, filledRows) }

// fixListed publishes the rows that are missing from Kafka, with their current values. With --give-up it still
// publishes the skipped rows that were corrected, but no changed rows.
func (in *incident) fixListed(ctx context.Context, l listing) error {
	if in.GiveUp && !l.inserted {
		return in.conclude(ctx, in.givenUp(l))
	}

	n, err := in.notice(ctx, l)
	if n == nil {
		return err
	}
	if !l.inserted && (in.publishedUnlisted(ctx, n, changedRow) || in.publishedAndDeleted(ctx, n)) {
		return in.conclude(ctx, doubt{})
	}
	if !in.named() { // an earlier fix may have published them, and have been interrupted
		if ids, _ := in.publishedByCommand(ctx, n, verify.HaltedAt{}); int64(len(ids)) < n.Count() {
			return in.needsID(l.needsID)
		}
		return in.conclude(ctx, doubt{})
	}

	var listed, unlisted doubt
	if len(n.IDs) > 0 {
		if listed, err = in.repairListed(ctx, l, n); err != nil {
			return err
		}
	}
	if n.Unlisted > 0 {
		if unlisted, err = in.repairUnlisted(ctx, n); err != nil {
			return err
		}
	}

	return in.conclude(ctx, listed.and(unlisted))
}

func (in *incident) givenUp(l listing) doubt {
	return doubt{why: l.given + "; the problem lists " + quote.Count(in.problem.Rows.Count, "row")}
}

func (in *incident) repairListed(ctx context.Context, l listing, n *rowlist.TableRows) (doubt, error) {
	q := namedRequest(n.Rows())
	q.DetectsChangedRows = l.inserted
	found, err := in.repair(ctx, q)
	gone := found.totals.Rows < int64(len(n.IDs))
	goneOrReused := gone || len(found.relayed) > 0
	switch {
	case err != nil, found.poison && !goneOrReused:
		return found.doubt, err
	case l.inserted && goneOrReused && !in.Config.Source.Polls():
		relayed := found.relayed
		q.From = verify.FromAuto // only the binlog has a deleted row
		if found, err = in.repair(ctx, q); err != nil || !found.none() || found.readBinlogSince(n.Since) {
			return found.doubt, err
		}
		return in.doubtOfReuse(ctx, relayed)
	case !found.none() || len(found.relayed) == 0:
		return found.doubt, nil
	}
	return in.doubtOfUpdated(ctx, n, found.relayed)
}

// doubtOfUpdated looks for a second INSERT with the id of a row whose current values the relay has published.
func (in *incident) doubtOfUpdated(ctx context.Context, n *rowlist.TableRows, relayed []verify.Finding) (doubt, error) {
	if in.Config.Source.Polls() {
		return in.doubtOfReuse(ctx, relayed)
	}
	q := namedRequest(n.Rows())
	q.From = verify.FromAuto
	found, err := in.look(ctx, q)
	switch more := found.totals.Rows - int64(len(n.IDs)); {
	case err != nil:
		return doubt{}, err
	case more > 0:
		return doubt{why: fmt.Sprintf("%s of %s reused, so some of the updated rows may no longer exist",
			quote.Counted(more, "id", "ids"), n.Table+quote.Plural(more, " was", " were"))}, nil
	case found.readBinlogSince(n.Since):
		return doubt{}, nil
	}
	return in.doubtOfReuse(ctx, relayed)
}

// doubtOfReuse returns the doubt about delivered rows that only their ids connect with the problem, if there are any.
func (in *incident) doubtOfReuse(ctx context.Context, rows []verify.Finding) (doubt, error) {
	if len(rows) == 0 {
		return doubt{}, nil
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
	return in.mayAsk(ctx, why, ofUnpublished, slices.Compact(tables)...)
}

// namedRequest compares rows as their tables have them now, even if they were left out.
func namedRequest(rows ...loss.Rows) verify.Request {
	return verify.Request{
		Selection: outboxread.Selection{IDs: outboxread.NewIDSelection(rows...)}, From: verify.FromTable, Strict: true,
	}
}

// fixUpdated publishes the rows even if Kafka has equal records, since setting a row back to pending asks for that.
func (in *incident) fixUpdated(ctx context.Context) error {
	switch {
	case in.GiveUp:
		return in.conclude(ctx, in.givenUp(updatedRows))
	case !in.named():
		return in.needsID(updatedRows.needsID)
	}

	n, err := in.notice(ctx, updatedRows)
	if n == nil {
		return err
	}
	table, err := router.ParseTableName(n.Table)
	if err != nil || len(n.IDs) == 0 {
		return in.conclude(ctx, doubt{why: "the ids of the rows are not stored"})
	}
	var d doubt
	found, err := in.look(ctx, namedRequest(n.Rows()))
	if err == nil && len(found.relayed) > 0 {
		d, err = in.doubtOfUpdated(ctx, n, found.relayed)
	}
	if err != nil {
		return err
	}
	if onlyNewerRowsLeft := !d.none() && d.ifDeleted == nil && len(found.relayed) == len(n.IDs); onlyNewerRowsLeft {
		return in.conclude(ctx, d.and(doubtOfUnlisted(n)))
	}

	if err := in.agree(ctx, "publish the current values of %s", quote.Count(len(n.IDs), "row")); err != nil {
		return err
	}

	done := in.Operator.ShowProgress("")
	published, whole, err := in.Source.PublishUpdated(ctx, table)
	done()
	in.notePublished(published, "row")
	if err != nil {
		return err
	}

	if !whole {
		d = d.and(doubt{why: "some of the rows could not be published from their table", poison: true})
	}

	if d.none() && n.Unlisted > 0 {
		if err := in.dismiss(ctx, n.ListedID()); err != nil {
			return err
		}
		return staysOpen("the ids of "+quote.Count(n.Unlisted, "row")+" are not stored",
			problem.Run(problem.Find, "to find those rows, run", in.Complete(n.VerifyCommand())),
			in.giveUpStep("to discard them, run"))
	}
	return in.conclude(ctx, d.and(doubtOfUnlisted(n)))
}
