package fix

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/internal/poisonrows"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay"
)

// Rows that name a wrong topic stall it, and correcting them in their table does not change their INSERTs. So fix skips
// the topic, publishes the table's rows, and closes the list that the skip has made. If it is interrupted, that list
// has the rows. A permit would need a halt, and could not restore the order: later rows have reached the right topic.

// fixStall ends a stall whose rows are all corrected, or under --give-up drops the others. Often the topic is right,
// and only has to be created. So it counts before it skips, and a fix of all problems leaves stalls alone.
func (in *incident) fixStall(ctx context.Context) error {
	switch {
	case !in.topicSkippable(), in.status.Snapshot != nil:
		return in.needsOperator()
	case !in.named():
		return staysOpen("fix works on a stalled topic only if you give it the problem's id", in.problem.Steps.Shown()...)
	case in.status.Halt != nil && !in.haltAwaitsStall(), !in.status.PausedSince.IsZero():
		return staysOpen("the relay cannot reread the waiting rows while it is halted or paused",
			in.againAfter("resolve the halt or resume the relay first")...)
	case in.Config.Source.Polls() && in.GiveUp:
		return in.giveUpPolled(ctx)
	case in.Config.Source.Polls(): // a restart reads the corrections
		return in.needsOperator()
	}

	count, err := in.countStalled(ctx)
	if err != nil {
		return err
	}

	before, err := in.confirmTopicSkip(ctx, planOfStall(count))
	if err != nil {
		return err
	}
	deferred := in.deferredCorrections(ctx)
	if err := in.takeLateCorrections(ctx, count.Rows); err != nil {
		return err
	}

	if err := in.skipTopic(ctx, before, &poisonrows.Permit{Rows: count.Rows, Through: count.Through}); err != nil {
		return err
	}

	corrected := count.Rows.In(poisonrows.Corrected)
	in.only = outboxread.NewIDSelection(slices.Concat(corrected, deferred).ByTable()...)
	left, err := in.repairStalled(ctx, corrected)

	if err == nil && left.none() {
		err = in.unlistStalled(ctx, before, count.Rows)
	}
	if err == nil && len(deferred) > 0 {
		err = in.markDeferred(ctx, deferred)
	}
	in.settleCorrected(ctx)
	return cmp.Or(err, in.noteRestOfStall(ctx, before, left))
}

// giveUpPolled has a polling relay read the waiting rows again. It publishes the corrected ones, and skips the others.
func (in *incident) giveUpPolled(ctx context.Context) error {
	waiting := in.problem.Rows.Count
	plan := "permanently discard " + quote.Count(waiting, "waiting row") + ", except any that you have corrected"

	before, err := in.confirmTopicSkip(ctx, plan)
	if err != nil {
		return err
	}
	if err := in.refresh(ctx); err != nil {
		return err
	}
	if now, _ := findAgain(in.status, in.problem); now.Rows.Count > waiting {
		return in.keepsGainingRows()
	}

	if err := in.skipTopic(ctx, before, nil); err != nil {
		return err
	}

	c, err := in.Source.Checkpoint(ctx)
	if err != nil {
		return err
	}
	planned := skippedCount(c)-skippedCount(before) <= waiting
	for _, n := range newSkippedLists(before, c) {
		if planned && slices.Equal(n.Reasons, []rowlist.Reason{"topic_skipped"}) {
			err = errors.Join(err, in.Relay.Dismiss(ctx, n.ID()))
			in.noteDiscarded(n.Count())
		}
	}
	return cmp.Or(err, in.noteRestOfStall(ctx, before, doubt{}))
}

// topicSkippable reports whether the relay offers to skip the problem's topic. It does not during an outage, or while
// it holds the only copy of waiting rows.
func (in *incident) topicSkippable() bool {
	return in.status.Stall != nil && slices.ContainsFunc(in.status.Stall.Topics, func(t relay.StalledTopic) bool {
		return t.Topic == in.problem.Topic && t.SkipCommand != ""
	})
}

// countStalled returns the waiting rows, if a skip would lose none that the operator has not given up.
func (in *incident) countStalled(ctx context.Context) (*poisonrows.Count, error) {
	done := in.Operator.ShowProgress("counting the waiting rows")
	count, err := in.Source.CountStalled(ctx, in.problem.Topic)
	done()
	if err != nil {
		return nil, fmt.Errorf("cannot count the waiting rows: %w", err)
	}

	count.Rows = slices.DeleteFunc(count.Rows, in.isAfterHalt)
	switch {
	case len(count.Rows) == 0: // they are a snapshot's, or the file has other rules than the relay
		return nil, in.needsOperator()
	case len(count.Rows.In(poisonrows.Corrected)) == 0 && !in.GiveUp:
		return nil, staysOpen("none of the waiting rows has been corrected to use another topic",
			in.problem.Steps.Shown()...)
	}

	in.sayCount(count, 0, "waiting for topic "+in.problem.Topic)
	if lost := len(count.Rows.Lost()); lost > 0 && !in.GiveUp {
		why := "nothing was changed, because " + quote.Counted(lost, "waiting row is", "waiting rows are") +
			" not corrected"
		return nil, staysOpen(why, in.problem.Steps.Shown()...)
	}

	corrected := count.Rows.In(poisonrows.Corrected)
	found, err := in.compareCounted(ctx, corrected, false)
	for _, row := range corrected {
		if f := found[row.Insert]; f.NoTopic {
			return nil, lacksTopic(&row, &f, problem.Steps{in.step(problem.Publish, "then run", "")})
		}
	}
	return count, err
}

// takeLateCorrections spares the rows that were corrected while the plan waited for consent.
func (in *incident) takeLateCorrections(ctx context.Context, rows poisonrows.Rows) error {
	if len(rows.In(poisonrows.StillPoison)) == 0 {
		return nil
	}
	now, err := in.Source.CountStalled(ctx, in.problem.Topic)
	if err != nil {
		return err
	}

	for i, r := range now.Rows[:min(len(now.Rows), len(rows))] {
		if r.Insert == rows[i].Insert && r.State == poisonrows.Corrected {
			rows[i] = r
		}
	}
	return nil
}

func (in *incident) keepsGainingRows() error {
	return staysOpen("more rows are now waiting for the topic",
		in.againAfter("stop the application from writing such rows, and correct the existing ones")...)
}

func planOfStall(count *poisonrows.Count) string {
	parts := []string{"stop waiting for that topic"}
	if n := len(count.Rows.In(poisonrows.Corrected)); n > 0 {
		parts = append(parts, "publish "+quote.Count(n, "corrected row")+
			", which will arrive after any newer rows with the same keys")
	}
	if n := len(count.Rows.Lost()); n > 0 {
		parts = append(parts, "permanently discard "+quote.Count(n, "row"))
	}
	if count.HasMore {
		parts = append(parts, "list the remaining waiting rows, which fix has not counted, as skipped")
	}
	return strings.Join(parts, "; ")
}

// repairStalled publishes the corrected rows that Kafka lacks.
func (in *incident) repairStalled(ctx context.Context, rows poisonrows.Rows) (left doubt, _ error) {
	for some := range slices.Chunk(rows, maxCompared) {
		found, err := in.repair(ctx, countedRequest(some))
		if err != nil {
			return left, err
		}

		if len(found.repaired) == len(some) { // then a doubt is about other rows, such as a halt's
			in.noteStoodIn(some)
			continue
		}
		if len(found.relayed) > 0 {
			left = left.and(doubt{why: "a newer row has reused the id " + found.relayed[0].ID})
		}
		left = left.and(found.doubt)
	}
	return left, nil
}
