package fix

import (
	"context"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/router"
)

// This file ends the lists of changed rows that corrections leave behind.

// backlogTimeout is how long the relay may take to read and store the UPDATEs that were made before a run.
const backlogTimeout = 10 * time.Second

// closeListsOfCorrected follows the publishing of skipped rows or dead letters. The UPDATE that has corrected them lists
// them as changed, but only once the relay has read it. So call it before rows are taken off that list by their ids.
func (pr *problemRun) closeListsOfCorrected(ctx context.Context) {
	if pr.result.Published == 0 {
		return
	}

	_ = pr.awaitBacklogBriefly(ctx) // the next fix closes what is listed later
	if c, err := pr.Source.Checkpoint(ctx); err == nil {
		pr.closeLongChangedLists(ctx, c, false)
	}
}

func (pr *problemRun) awaitBacklogBriefly(ctx context.Context) error {
	waiting, cancel := context.WithTimeout(ctx, backlogTimeout)
	defer cancel()
	if err := pr.awaitBacklog(waiting); waiting.Err() == nil {
		return err
	}
	return ctx.Err()
}

// closeLongChangedLists closes the lists of changed rows that lack ids, and that this run may have published. resumes is
// set if it has finished the work of an earlier run.
func (pr *problemRun) closeLongChangedLists(ctx context.Context, c *checkpoint.Checkpoint, resumes bool) {
	for _, list := range c.Filled {
		enough := resumes || pr.result.Published >= list.Unlisted
		if enough && pr.isLongListRepaired(ctx, &list, correctedRow) {
			_ = pr.Relay.Dismiss(ctx, list.ID())
		}
	}
}

// isLongListRepaired reports whether n has changed rows whose ids are not stored, and commands have published all of n's
// rows. Unless the checksum of the trail identifies them, every row that could be one of them needs a proof. Deleted
// rows cannot be compared, so commands must also have published at least as many rows as n counts.
func (pr *problemRun) isLongListRepaired(ctx context.Context, list *rowlist.TableRows, kind rowKind) bool {
	table, err := router.ParseTableName(list.Table)
	if err != nil || list.Unlisted == 0 {
		return false
	}
	r, err := pr.compare(ctx, verify.Request{
		Selection: outboxread.Selection{Table: table}, From: verify.FromTable, ListedStatuses: verify.Statuses(),
	})
	if err != nil {
		return false
	}
	defer r.Close()

	var repairedCount int64
	var unlisted unlistedCandidates
	listedVerified := true
	err = r.Each(ctx, func(f verify.Finding) error {
		switch state := deliveryStates[f.Status][kind]; {
		case list.IDs[f.ListedID()] > 0:
			listedVerified = listedVerified && state.allowsClosing()
		case list.MayBeUnlisted(f.ListedID()):
			unlisted.add(&f, state)
		default:
			return nil
		}
		if isRepaired(&f) {
			repairedCount++
		}
		return nil
	})

	unlistedVerified := len(unlisted.missing)+len(unlisted.ambiguous) == 0 || list.Trail.IsOf(unlisted.repaired)
	enough := max(repairedCount, pr.result.Published) >= list.Count() // the cleanup may have deleted this run's rows
	return err == nil && len(r.Totals().IncompleteReasons) == 0 && listedVerified && unlistedVerified && enough
}

// wasRepairedAndDeleted reports whether commands have published all of n's changed rows, although the cleanup has deleted
// some since. The binlog still connects those with their records.
func (pr *problemRun) wasRepairedAndDeleted(ctx context.Context, list *rowlist.TableRows) bool {
	if list.Unlisted > 0 || !pr.deletesRows() {
		return false
	}

	q := requestByIDs(list.Rows())
	kept, err := pr.compareAndSummarize(ctx, q)
	if rows := kept.totals.Rows; err != nil || rows >= list.Count() || int64(len(kept.repairedIDs)) < rows {
		return false
	}

	q.From = verify.FromAuto
	all, err := pr.compareAndSummarize(ctx, q)
	return err == nil && allDelivered(&all.totals) && len(all.relayed) == 0
}
