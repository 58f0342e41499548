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

// correctionsWait is how long the relay may take to read and store the UPDATEs that were made before a run.
const correctionsWait = 10 * time.Second

// settleCorrected follows the publishing of skipped rows or dead letters. The UPDATE that has corrected them lists
// them as changed, but only once the relay has read it. So call it before rows are taken off that list by their ids.
func (in *incident) settleCorrected(ctx context.Context) {
	if in.result.Published == 0 {
		return
	}

	_ = in.awaitBacklogBriefly(ctx) // the next fix closes what is listed later
	if c, err := in.Source.Checkpoint(ctx); err == nil {
		in.settleUnlisted(ctx, c, false)
	}
}

func (in *incident) awaitBacklogBriefly(ctx context.Context) error {
	waiting, cancel := context.WithTimeout(ctx, correctionsWait)
	defer cancel()
	if err := in.awaitBacklog(waiting); waiting.Err() == nil {
		return err
	}
	return ctx.Err()
}

// settleUnlisted closes the lists of changed rows that lack ids, and that this run may have published. resumes is
// set if it has finished the work of an earlier run.
func (in *incident) settleUnlisted(ctx context.Context, c *checkpoint.Checkpoint, resumes bool) {
	for _, n := range c.Filled {
		enough := resumes || in.result.Published >= n.Unlisted
		if enough && in.publishedUnlisted(ctx, &n, correctedRow) {
			_ = in.Relay.Dismiss(ctx, n.ID())
		}
	}
}

// publishedUnlisted reports whether n has changed rows whose ids are not stored, and commands have published all of n's
// rows. Unless the checksum of the trail identifies them, every row that could be one of them needs a proof. Deleted
// rows cannot be compared, so commands must also have published at least as many rows as n counts.
func (in *incident) publishedUnlisted(ctx context.Context, n *rowlist.TableRows, kind subject) bool {
	table, err := router.ParseTableName(n.Table)
	if err != nil || n.Unlisted == 0 {
		return false
	}
	r, err := in.compare(ctx, verify.Request{
		Selection: outboxread.Selection{Table: table}, From: verify.FromTable, ListedStatuses: verify.Statuses(),
	})
	if err != nil {
		return false
	}
	defer r.Close()

	var byCommands int64
	var unlisted search
	listedProven := true
	err = r.Each(ctx, func(f verify.Finding) error {
		switch p := proofs[f.Status][kind]; {
		case n.IDs[f.ListedID()] > 0:
			listedProven = listedProven && p.closes()
		case n.MayBeUnlisted(f.ListedID()):
			unlisted.add(&f, p)
		default:
			return nil
		}
		if byCommand(&f) {
			byCommands++
		}
		return nil
	})

	unlistedProven := len(unlisted.absent)+len(unlisted.unsure) == 0 || n.Trail.IsOf(unlisted.repaired)
	enough := max(byCommands, in.result.Published) >= n.Count() // the cleanup may have deleted this run's rows
	return err == nil && len(r.Totals().IncompleteReasons) == 0 && listedProven && unlistedProven && enough
}

// publishedAndDeleted reports whether commands have published all of n's changed rows, although the cleanup has deleted
// some since. The binlog still connects those with their records.
func (in *incident) publishedAndDeleted(ctx context.Context, n *rowlist.TableRows) bool {
	if n.Unlisted > 0 || !in.deletesRows() {
		return false
	}

	q := namedRequest(n.Rows())
	kept, err := in.look(ctx, q)
	if rows := kept.totals.Rows; err != nil || rows >= n.Count() || int64(len(kept.repaired)) < rows {
		return false
	}

	q.From = verify.FromAuto
	all, err := in.look(ctx, q)
	return err == nil && allDelivered(&all.totals) && len(all.relayed) == 0
}
