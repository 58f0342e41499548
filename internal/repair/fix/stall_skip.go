package fix

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/support/backoff"
)

// To resolve a stall, fix makes the relay skip the stalled topic (see stall.go). The relay then records the dropped
// rows in its checkpoint, in one list of skipped rows for each table. This file sends the skip, waits for those lists,
// and closes them once fix has published or discarded their rows.
//
// Closing a list discards whatever is on it. So a list is closed only if it did not exist before the skip, and contains
// only rows of the plan. Those are the waiting rows that fix has read from the binlog and counted for the operator. The
// plan has them in commit order, each as corrected, still poison or gone from its table.

// skippedCount returns the total number of rows in the checkpoint's lists of skipped rows.
func skippedCount(c *checkpoint.Checkpoint) (rows int64) {
	for _, list := range c.Skipped {
		rows += list.Count()
	}
	return rows
}

// newSkippedLists returns the lists of skipped rows in after whose tables had no such list in before.
func newSkippedLists(before, after *checkpoint.Checkpoint) rowlist.List {
	existed := func(list rowlist.TableRows) bool { return before.Skipped.Of(list.Table) != nil }
	return slices.DeleteFunc(slices.Clone(after.Skipped), existed)
}

// confirmTopicSkip asks the operator to confirm the plan, and returns the checkpoint from before the skip.
func (pr *problemRun) confirmTopicSkip(ctx context.Context, plan string) (*checkpoint.Checkpoint, error) {
	before, err := pr.Source.Checkpoint(ctx)
	if err != nil {
		return nil, err
	}
	return before, pr.confirm(ctx, "%s", plan)
}

// skipTopic makes the relay skip the stalled topic. It returns once the relay has listed the rows as skipped, or has
// stopped making progress. A timeout is no error, because the later steps look at the lists that exist by then. counted
// has the rows of the plan, which tell the relay how far to skip. It is nil in poll mode.
func (pr *problemRun) skipTopic(ctx context.Context, before *checkpoint.Checkpoint, counted *permit.Permit) error {
	if err := pr.Relay.SkipTopic(pr.problem.Topic, counted); err != nil {
		return err
	}
	// In poll mode, the relay lists the rows at once, and stores the list with its next checkpoint.
	if counted == nil {
		return backoff.Sleep(ctx, pr.checkpointDelay())
	}

	defer pr.Operator.ShowProgress(waitingForRelay)()
	// rows is the total that the lists will have once the relay has skipped every counted row.
	rows := skippedCount(before) + int64(len(counted.Rows))
	ofTopic := func(s checkpoint.TopicSkip) bool { return s.Topic == pr.problem.Topic }

	// busy is when the wait began, or when the relay was last seen catching up. refreshStatus pauses in each iteration.
	for busy := time.Now(); time.Since(busy) < earlierRowsTimeout+pr.checkpointDelay(); {
		c, err := pr.Source.Checkpoint(ctx)
		if err = cmp.Or(err, pr.refreshStatus(ctx)); err != nil {
			return err
		}

		// The relay removes the skip from the checkpoint when it has moved past the rows. Another stall can delay that
		// indefinitely, so it is also enough that the expected number of rows is listed.
		if skippedCount(c) >= rows || !slices.ContainsFunc(c.TopicSkips, ofTopic) {
			break
		}

		// The timeout does not run while the relay is catching up.
		st := pr.status
		if isCatchingUp := st.Source.Connected && !st.CaughtUp && st.Halt == nil && st.Stall == nil; isCatchingUp {
			busy = time.Now()
		}
	}
	return nil
}

// closeStallLists closes each new list of skipped rows that contains only rows of the plan. The caller must already
// have published the corrected rows among rows. The other rows are reported as discarded. before is the checkpoint from
// before the skip.
func (pr *problemRun) closeStallLists(ctx context.Context, before *checkpoint.Checkpoint, rows permit.Rows) error {
	c, err := pr.Source.Checkpoint(ctx)
	if err != nil {
		return err
	}

	var discarded permit.Rows
	for _, list := range newSkippedLists(before, c) {
		ofOther := func(r permit.Row) bool { return !strings.EqualFold(r.Table, list.Table) }
		own := slices.DeleteFunc(slices.Clone(rows), ofOther)
		var ids []string
		for _, r := range own {
			ids = append(ids, r.ListedID())
		}

		// Row.ListedID is the id under which the relay lists a skipped row. A row without a key has none, so if there is such
		// a row, only the number of rows is compared. Such rows cannot be corrected, so they get here only with --give-up.
		discardsAll := slices.Contains(ids, "") && list.Count() == int64(len(ids))
		if !containsOnlyIDs(&list, ids) && !discardsAll {
			continue
		}

		// The list's id covers only the rows that were checked above. Rows that the relay adds meanwhile stay on the list.
		if err := pr.Relay.Dismiss(ctx, list.ID()); err != nil {
			return err
		}
		// The checks above ensure that the list has the first list.Count() rows of own. Lost selects the uncorrected and the
		// deleted rows among them, which are the ones that closing the list has discarded.
		discarded = append(discarded, own[:list.Count()].Lost()...)
	}

	pr.addDiscarded(int64(len(discarded)))
	pr.printPublishedAndDiscarded(nil, discarded)
	return nil
}

// containsOnlyIDs reports whether a new list of skipped rows contains no rows other than those in ids. ids must be in
// the order in which the relay has skipped the rows. The list may cover only the beginning of ids, because skipTopic
// can time out before the relay has skipped them all.
//
// A list stores only its first ids, in the map IDs, whose values are never 0. For the other rows, it stores their
// number (Unlisted) and a checksum of their ids (Trail). Count is the sum of both kinds. For example, with the ids 1 to
// 150 and a list that stores 1 to 100, the checksum must match 101 to 150. If exactly Unlisted of the first Count ids
// are not stored, then the others account for every stored id, so the list stores no foreign id.
func containsOnlyIDs(list *rowlist.TableRows, ids []string) bool {
	if list.Count() > int64(len(ids)) {
		return false
	}

	var unlisted []string
	listed := maps.Clone(list.IDs)
	for _, id := range ids[:list.Count()] {
		if listed[id] == 0 {
			unlisted = append(unlisted, id)
		}
		delete(listed, id)
	}
	if int64(len(unlisted)) != list.Unlisted {
		return false
	}
	return len(unlisted) == 0 || list.Trail.IsOf(unlisted)
}

// reportStallRemainder checks what is still open after the skip. risk is zero unless corrected rows may not have
// reached Kafka. The first of these cases that applies decides the result:
//  1. New rows are waiting for the topic. The error keeps the problem open.
//  2. A list of skipped rows is new or has grown. It becomes the follow-up problem, and counts as remaining work
//     because the followUp has a reason.
//  3. risk is not zero. The error keeps the problem open.
//  4. The relay is halted. The halt becomes a follow-up without a reason, which is shown only for information.
func (pr *problemRun) reportStallRemainder(ctx context.Context, before *checkpoint.Checkpoint, risk lossRisk) error {
	// First remove the published rows from the lists that closeStallLists has not closed.
	pr.dismissRepairedRows(ctx)
	if err := pr.refreshStatus(ctx); err != nil {
		return err
	}
	// If the relay still offers to skip the topic, rows that the skip did not cover are waiting for it.
	if pr.canSkipTopic() {
		return pr.stallGrewError()
	}

	// Look for a list of skipped rows that is new since the skip, or has more rows than before.
	p, grown := findProblem(pr.status, func(p problem.Problem) bool {
		earlier := before.Skipped.Of(p.Rows.Table)
		return p.Code == problem.RowsSkipped && (earlier == nil || p.Rows.Count > earlier.Count())
	})
	switch {
	case grown:
		pr.followUp = &followUp{p, cmp.Or(risk.why, "this problem also lists rows that fix had not counted, "+
			"so none of its rows were discarded")}
	case !risk.isZero():
		return staysOpen(risk.why, pr.statusStep("the relay will list those rows as skipped; to see them, run"))
	case pr.status.Halt != nil:
		pr.followUp = &followUp{problem: pr.currentHalt()}
	}
	return nil
}
