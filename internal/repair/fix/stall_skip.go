package fix

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/poisonrows"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/support/backoff"
)

// This file follows the skip of a topic into the lists of skipped rows, and closes those that it may.

func skippedCount(c *checkpoint.Checkpoint) (rows int64) {
	for _, list := range c.Skipped {
		rows += list.Count()
	}
	return rows
}

// newSkippedLists returns the lists of skipped rows whose tables had no such list before.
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

// skipTopic skips the stalled topic, and returns once the relay has listed the rows or gets no further. counted is nil
// in poll mode. The skip itself stays in the checkpoint for as long as another stall keeps that back.
func (pr *problemRun) skipTopic(ctx context.Context, before *checkpoint.Checkpoint, counted *poisonrows.Permit) error {
	if err := pr.Relay.SkipTopic(pr.problem.Topic, counted); err != nil {
		return err
	}
	if counted == nil { // the relay has listed the rows, and stores the list with its next checkpoint
		return backoff.Sleep(ctx, pr.checkpointDelay())
	}

	defer pr.Operator.ShowProgress(waitingForRelay)()
	rows := skippedCount(before) + int64(len(counted.Rows))
	ofTopic := func(s checkpoint.TopicSkip) bool { return s.Topic == pr.problem.Topic }

	for busy := time.Now(); time.Since(busy) < earlierRowsTimeout+pr.checkpointDelay(); {
		c, err := pr.Source.Checkpoint(ctx)
		if err = cmp.Or(err, pr.refreshStatus(ctx)); err != nil {
			return err
		}
		if skippedCount(c) >= rows || !slices.ContainsFunc(c.TopicSkips, ofTopic) {
			break
		}

		st := pr.status
		if isCatchingUp := st.Source.Connected && !st.CaughtUp && st.Halt == nil && st.Stall == nil; isCatchingUp {
			busy = time.Now()
		}
	}
	return nil
}

// closeStallLists closes each list of skipped rows that has only counted ones. Those are published or given up.
func (pr *problemRun) closeStallLists(ctx context.Context, before *checkpoint.Checkpoint, rows poisonrows.Rows) error {
	c, err := pr.Source.Checkpoint(ctx)
	if err != nil {
		return err
	}

	var discarded poisonrows.Rows
	for _, list := range newSkippedLists(before, c) {
		ofOther := func(r poisonrows.Row) bool { return !strings.EqualFold(r.Table, list.Table) }
		own := slices.DeleteFunc(slices.Clone(rows), ofOther)
		var ids []string
		for _, r := range own {
			ids = append(ids, r.ListedID())
		}

		// Rows without any key cannot be compared with the list, and get here only with --give-up.
		discardsAll := slices.Contains(ids, "") && list.Count() == int64(len(ids))
		if !containsOnlyIDs(&list, ids) && !discardsAll {
			continue
		}
		if err := pr.Relay.Dismiss(ctx, list.ID()); err != nil {
			return err
		}
		discarded = append(discarded, own[:list.Count()].Lost()...)
	}

	pr.addDiscarded(int64(len(discarded)))
	pr.printPublishedAndDiscarded(nil, discarded)
	return nil
}

// containsOnlyIDs reports whether a new list has only rows with the given ids, which are in the order of their skipping. The
// list may end early, because release 0.8.0 skips only the rows that it has read.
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

// reportStallRemainder shows what the skip has left: further waiting rows, or a list of skipped ones.
func (pr *problemRun) reportStallRemainder(ctx context.Context, before *checkpoint.Checkpoint, risk lossRisk) error {
	pr.dismissRepairedRows(ctx)
	if err := pr.refreshStatus(ctx); err != nil {
		return err
	}
	if pr.canSkipTopic() {
		return pr.stallGrewError()
	}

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
