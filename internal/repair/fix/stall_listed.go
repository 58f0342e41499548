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
	for _, n := range c.Skipped {
		rows += n.Count()
	}
	return rows
}

// newSkippedLists returns the lists of skipped rows whose tables had no such list before.
func newSkippedLists(before, after *checkpoint.Checkpoint) rowlist.List {
	existed := func(n rowlist.TableRows) bool { return before.Skipped.Of(n.Table) != nil }
	return slices.DeleteFunc(slices.Clone(after.Skipped), existed)
}

// confirmTopicSkip asks the operator to confirm the plan, and returns the checkpoint from before the skip.
func (in *incident) confirmTopicSkip(ctx context.Context, plan string) (*checkpoint.Checkpoint, error) {
	before, err := in.Source.Checkpoint(ctx)
	if err != nil {
		return nil, err
	}
	return before, in.agree(ctx, "%s", plan)
}

// skipTopic skips the stalled topic, and returns once the relay has listed the rows or gets no further. counted is nil
// in poll mode. The skip itself stays in the checkpoint for as long as another stall keeps that back.
func (in *incident) skipTopic(ctx context.Context, before *checkpoint.Checkpoint, counted *poisonrows.Permit) error {
	if err := in.Relay.SkipTopic(in.problem.Topic, counted); err != nil {
		return err
	}
	if counted == nil { // the relay has listed the rows, and stores the list with its next checkpoint
		return backoff.Sleep(ctx, in.settling())
	}

	defer in.Operator.ShowProgress(waitingForRelay)()
	rows := skippedCount(before) + int64(len(counted.Rows))
	ofTopic := func(s checkpoint.TopicSkip) bool { return s.Topic == in.problem.Topic }

	for busy := time.Now(); time.Since(busy) < earlierRowsWait+in.settling(); {
		c, err := in.Source.Checkpoint(ctx)
		if err = cmp.Or(err, in.refresh(ctx)); err != nil {
			return err
		}
		if skippedCount(c) >= rows || !slices.ContainsFunc(c.TopicSkips, ofTopic) {
			break
		}

		st := in.status
		if isCatchingUp := st.Source.Connected && !st.CaughtUp && st.Halt == nil && st.Stall == nil; isCatchingUp {
			busy = time.Now()
		}
	}
	return nil
}

// unlistStalled closes each list of skipped rows that has only counted ones. Those are published or given up.
func (in *incident) unlistStalled(ctx context.Context, before *checkpoint.Checkpoint, rows poisonrows.Rows) error {
	c, err := in.Source.Checkpoint(ctx)
	if err != nil {
		return err
	}

	var dropped poisonrows.Rows
	for _, n := range newSkippedLists(before, c) {
		ofOther := func(r poisonrows.Row) bool { return !strings.EqualFold(r.Table, n.Table) }
		own := slices.DeleteFunc(slices.Clone(rows), ofOther)
		var ids []string
		for _, r := range own {
			ids = append(ids, r.ListedID())
		}

		// Rows without any key cannot be compared with the list, and get here only with --give-up.
		discardsAll := slices.Contains(ids, "") && n.Count() == int64(len(ids))
		if !listsOnly(&n, ids) && !discardsAll {
			continue
		}
		if err := in.Relay.Dismiss(ctx, n.ID()); err != nil {
			return err
		}
		dropped = append(dropped, own[:n.Count()].Lost()...)
	}

	in.noteDiscarded(int64(len(dropped)))
	in.sayPassed(nil, dropped)
	return nil
}

// listsOnly reports whether a new list has only rows with the given ids, which are in the order of their skipping. The
// list may end early, because release 0.8.0 skips only the rows that it has read.
func listsOnly(n *rowlist.TableRows, ids []string) bool {
	if n.Count() > int64(len(ids)) {
		return false
	}

	var unlisted []string
	listed := maps.Clone(n.IDs)
	for _, id := range ids[:n.Count()] {
		if listed[id] == 0 {
			unlisted = append(unlisted, id)
		}
		delete(listed, id)
	}
	if int64(len(unlisted)) != n.Unlisted {
		return false
	}
	return len(unlisted) == 0 || n.Trail.IsOf(unlisted)
}

// noteRestOfStall shows what the skip has left: further waiting rows, or a list of skipped ones.
func (in *incident) noteRestOfStall(ctx context.Context, before *checkpoint.Checkpoint, left doubt) error {
	in.endListed(ctx)
	if err := in.refresh(ctx); err != nil {
		return err
	}
	if in.topicSkippable() {
		return in.keepsGainingRows()
	}

	p, grown := findProblem(in.status, func(p problem.Problem) bool {
		earlier := before.Skipped.Of(p.Rows.Table)
		return p.Code == problem.RowsSkipped && (earlier == nil || p.Rows.Count > earlier.Count())
	})
	switch {
	case grown:
		in.next = &sequel{p, cmp.Or(left.why, "this problem also lists rows that fix had not counted, "+
			"so none of its rows were discarded")}
	case !left.none():
		return staysOpen(left.why, in.statusStep("the relay will list those rows as skipped; to see them, run"))
	case in.status.Halt != nil:
		in.next = &sequel{problem: in.halt()}
	}
	return nil
}
