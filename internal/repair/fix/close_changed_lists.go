package fix

import (
	"context"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/router"
)

// When an operator corrects poison rows with an UPDATE, the relay may put those rows on a list of changed rows (the
// problem rows_filled). Once fix has published the corrected rows, that list is a false alarm, and this file closes it.
//
// close_related.go removes rows from a list by their ids. This file handles the two cases in which that is not enough:
// a long list, which does not store the ids of its later rows, and a list whose rows the cleanup has already deleted.

// backlogTimeout is how long fix waits for the relay to read the UPDATEs that were made before the run, and to store
// the resulting lists.
const backlogTimeout = 10 * time.Second

// closeListsOfCorrected closes the long lists of changed rows after this run has published corrected rows. It first
// waits for the relay to read the correcting UPDATEs, because the rows are not listed before that. Call it before rows
// are removed from those lists by their ids.
func (pr *problemRun) closeListsOfCorrected(ctx context.Context) {
	if pr.result.Published == 0 {
		return
	}

	_ = pr.awaitBacklogBriefly(ctx) // if rows are listed later, the next run of fix closes their list
	if c, err := pr.Source.Checkpoint(ctx); err == nil {
		const resumesEarlierRun = false
		pr.closeLongChangedLists(ctx, c, resumesEarlierRun)
	}
}

// awaitBacklogBriefly waits for at most backlogTimeout until the relay has caught up with the binlog. Reaching the
// timeout is not an error.
func (pr *problemRun) awaitBacklogBriefly(ctx context.Context) error {
	waiting, cancel := context.WithTimeout(ctx, backlogTimeout)
	defer cancel()
	if err := pr.awaitBacklog(waiting); waiting.Err() == nil {
		return err
	}
	return ctx.Err()
}

// closeLongChangedLists closes each list of changed rows in c that has unlisted rows and is completely repaired. The
// check reads the whole table, so it is made only if this run has published at least as many rows as are unlisted.
// resumes waives that condition. It is set if this run has finished the work of an earlier run.
func (pr *problemRun) closeLongChangedLists(ctx context.Context, c *checkpoint.Checkpoint, resumes bool) {
	// c.Filled has the lists of rows_filled. A list that cannot be dismissed simply stays open.
	for _, list := range c.Filled {
		enough := resumes || pr.result.Published >= list.Unlisted
		if enough && pr.isLongListRepaired(ctx, &list, correctedRow) {
			_ = pr.Relay.Dismiss(ctx, list.ID())
		}
	}
}

// isLongListRepaired reports whether a list of changed rows has unlisted rows, and all of its rows are repaired. It
// compares the whole table with Kafka. Three conditions must hold:
//   - Every row whose id the list stores has an acceptable status.
//   - Every row that could be an unlisted row has an acceptable status, or the repaired rows match the checksum.
//   - At least as many rows were repaired as the list counts. This covers deleted rows, which cannot be compared.
//
// A status is acceptable (allowsClosing) if the row needs no more work here: it is Delivered, Compacted, Ignored or
// DeadLettered. kind is changedRow or correctedRow, and selects a column of the table deliveryStates. For correctedRow,
// Skipped is acceptable too, because the operator has discarded that row or the list of skipped rows reports it.
func (pr *problemRun) isLongListRepaired(ctx context.Context, list *rowlist.TableRows, kind rowKind) bool {
	table, err := router.ParseTableName(list.Table)
	if err != nil || list.Unlisted == 0 {
		return false
	}

	r, err := pr.compare(ctx, verify.Request{
		Table: table, From: verify.FromTable, ListedStatuses: verify.Statuses(),
	})
	if err != nil {
		return false
	}
	defer r.Close()

	var repairedCount int64
	var unlisted unlistedCandidates
	listedVerified := true
	err = r.Each(ctx, func(f verify.Finding) error {
		// Divide the table's rows into those whose ids the list stores, those that could be unlisted rows because their ids
		// are in the range of Trail (or the range is unknown), and those that have nothing to do with the list.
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

	// unlisted.add has put the repaired candidates in repaired, and those without an acceptable status in missing or
	// ambiguous. If the ids in repaired match the checksum (Trail.IsOf), they are exactly the unlisted rows, and the other
	// candidates do not matter.
	unlistedVerified := len(unlisted.missing)+len(unlisted.ambiguous) == 0 || list.Trail.IsOf(unlisted.repaired)
	enough := max(repairedCount, pr.result.Published) >= list.Count() // the cleanup may have deleted this run's rows
	// Besides the three conditions, the comparison must not report any rows that it was unable to examine.
	return err == nil && len(r.Totals().IncompleteReasons) == 0 && listedVerified && unlistedVerified && enough
}

// wasRepairedAndDeleted reports whether all rows of a list of changed rows were repaired, and the cleanup has since
// deleted some of them. The list must store all of its ids.
func (pr *problemRun) wasRepairedAndDeleted(ctx context.Context, list *rowlist.TableRows) bool {
	// deletesRows is true only in binlog mode with action: delete. The check below needs the binlog, and an id for each
	// row.
	if list.Unlisted > 0 || !pr.deletesRows() {
		return false
	}

	// Some rows must be gone from the table, and the rows that remain must all be repaired.
	q := requestByIDs(list.Rows())
	kept, err := pr.compareAndSummarize(ctx, q)
	if rows := kept.totals.Rows; err != nil || rows >= list.Count() || int64(len(kept.repairedIDs)) < rows {
		return false
	}

	// The binlog still has the deleted rows, so a comparison that includes the binlog can find their records. Every row
	// must be delivered, and none by the relay itself (all.publishedByRelay): the relay does not publish UPDATEs, so its
	// record does not show that the changed values are in Kafka.
	q.From = verify.FromAuto
	all, err := pr.compareAndSummarize(ctx, q)
	return err == nil && allDelivered(&all.totals) && len(all.publishedByRelay) == 0
}
