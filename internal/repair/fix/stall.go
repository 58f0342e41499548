package fix

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/permit"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/quote"
)

// A row that names a wrong topic, such as "oder" for "order", stalls that topic. Correcting the row in its table does
// not help by itself, because the relay is waiting with the original INSERT. So fix makes the relay skip the topic,
// publishes the corrected rows from their tables, and closes the list of skipped rows that the skip has created. The
// relay stores that list without help from fix, so an interrupted fix leaves no skipped row unreported.
//
// Unlike at a halt, fix publishes the corrected rows itself. Having the relay publish them would not restore the order,
// because later rows have already reached the right topic.
//
// In poll mode, the relay reads corrected rows by itself after a restart, so fix acts only with --give-up.

const stallNeedsID = "fix works on a stalled topic only if you give it the problem's id"

// leaveStallsOpen reports a group of stalled topics, and returns whether st still lists any of them. A group arises
// only in a run without an id, which changes no stall. The operator is shown the group once, but each topic has a
// result of its own.
func (j *Job) leaveStallsOpen(st *status.Status, group []problem.Problem) (open bool, _ error) {
	selected := map[string]bool{}
	for _, p := range group {
		selected[p.ID] = true
	}
	group = slices.DeleteFunc(slices.Clone(st.Problems), func(p problem.Problem) bool { return !selected[p.ID] })
	if len(group) == 0 {
		return false, nil
	}

	summary := problem.Summary(group)
	j.Operator.ShowProblem(summary)
	j.Operator.Say("The stalls stay open: " + stallNeedsID + ".")
	j.Operator.ShowSteps(summary.Steps.Shown())

	for _, p := range group {
		r := Result{
			Source: j.Config.Name, ID: p.ID, Code: p.Code, DryRun: j.DryRun, Why: stallNeedsID, Steps: p.Steps.Shown(),
		}
		if err := j.Operator.Report(r, nil); err != nil {
			return true, err
		}
	}
	return true, nil
}

// resolveStalledTopic resolves topic_stalled if all waiting rows have been corrected. With --give-up, it discards the
// uncorrected rows. Often the topic's name is right and the topic only has to be created, in which case a skip would be
// a mistake. So fix requires the problem's id, and examines the waiting rows before it skips them.
func (pr *problemRun) resolveStalledTopic(ctx context.Context) error {
	switch {
	// During a snapshot, waiting rows may have been read from their tables, and fix would not find those in the binlog.
	case !pr.canSkipTopic(), pr.status.Snapshot != nil:
		return pr.leaveToOperator()
	case !pr.chosenByID():
		return staysOpen(stallNeedsID, pr.problem.Steps.Shown()...)
	// If the relay is also halted, the halt is resolved first. With exactly-once delivery (haltAwaitsStall), the order is
	// reversed: to leave the halt, the relay must commit its Kafka transaction, which it cannot do during the stall.
	case pr.status.Halt != nil && !pr.haltAwaitsStall(), !pr.status.PausedSince.IsZero():
		return staysOpen("the relay cannot reread the waiting rows while it is halted or paused",
			pr.rerunSteps("resolve the halt or resume the relay first")...)
	case pr.Config.Source.Polls() && pr.GiveUp:
		return pr.giveUpPolledStall(ctx)
	case pr.Config.Source.Polls():
		return pr.leaveToOperator()
	}

	// The status no longer shows a snapshot that has been read to its end, even if its rows still wait. The plan would not
	// count those rows, but the skip would drop them.
	switch c, err := pr.Source.Checkpoint(ctx); {
	case err != nil:
		return err
	case c.Snapshot.Reading():
		return pr.leaveToOperator()
	}

	// Plan.
	if note := otherStallsNote(pr.status, pr.problem.Topic); note != "" {
		pr.Operator.Say(note)
	}
	count, err := pr.planStall(ctx)
	if err != nil {
		return err
	}

	// Confirm. Nothing has been changed so far. before is the checkpoint from before the skip, by which the later steps
	// tell which row lists are new.
	before, err := pr.confirmTopicSkip(ctx, describeStallPlan(count))
	if err != nil {
		return err
	}

	// An earlier fix may have resolved a halt during this stall, and left its corrected poison rows unmarked: the skip
	// makes the relay read those rows again, and it would halt if they had changed. deferred has those rows. They are
	// found by reading the binlog from the checkpoint, so this must happen before the skip advances the checkpoint.
	deferred := pr.rowsWithDeferredCleanup(ctx)
	if err := pr.includeNewlyCorrected(ctx, count.Rows); err != nil {
		return err
	}

	// Skip. The type Permit only carries the count here, so that the skip includes counted rows that the relay has not
	// read yet. The relay skips the topic's rows in Through, the server's GTID set when the counting ended. From Rows it
	// takes the last commit time, so that it does not skip a later transaction that reuses one of those GTIDs.
	//
	// skipTopic returns nil even if its wait for the lists times out. Rows that are listed later stay on an open list.
	if err := pr.skipTopic(ctx, before, &permit.Permit{Rows: count.Rows, Through: count.Through}); err != nil {
		return err
	}

	corrected := count.Rows.In(permit.Corrected)
	// Publish and verify. Once the problem is resolved, fix deletes the delivered rows that are due (cleanUp). cleanupRows
	// restricts that deletion to the corrected and the deferred rows.
	pr.cleanupRows = outboxread.NewIDSelection(slices.Concat(corrected, deferred).ByTable()...)
	risk, err := pr.publishStalledRows(ctx, corrected)

	// Close. closeStallLists closes a new list of skipped rows only if all its rows are in the plan, and thereby discards
	// the uncorrected rows. Any other list stays open.
	//
	// The deferred rows are marked afterwards, once the checkpoint has moved past them. They were published before this
	// run, so risk does not concern them.
	if err == nil && risk.isZero() {
		err = pr.closeStallLists(ctx, before, count.Rows)
	}
	if err == nil && len(deferred) > 0 {
		err = pr.markDeferred(ctx, deferred)
	}
	// The last two calls run even after an error, because some rows may have been published. The operator's UPDATEs may
	// have put the corrected rows on lists of updated rows. closeListsOfCorrected closes those lists that have too many
	// rows to store every id. It must see them unchanged, so it runs before reportStallRemainder, which removes the
	// published rows from all other lists by id, and then reports a continuing stall, a grown list or the risk.
	pr.closeListsOfCorrected(ctx)
	return cmp.Or(err, pr.reportStallRemainder(ctx, before, risk))
}

// otherStallsNote warns that the work on one topic leaves the other topics stalled, or returns "" if there are none.
// The operator may have taken the problem's id from a summary of all those topics.
func otherStallsNote(st *status.Status, topic string) string {
	if st.Stall == nil || len(st.Stall.Topics) < 2 {
		return ""
	}
	return "This run works only on topic " + topic + ". " + quote.Counted(len(st.Stall.Topics)-1,
		"other topic stays", "other topics stay") + ` stalled, and "outbox-relay status" has the steps for the rest.`
}

// giveUpPolledStall implements --give-up for a stall in poll mode. The skip makes the relay read the waiting rows from
// their table again. The relay itself publishes the corrected rows, and lists the others as skipped.
func (pr *problemRun) giveUpPolledStall(ctx context.Context) error {
	waiting := pr.problem.Rows.Count
	plan := "permanently discard " + quote.Count(waiting, "waiting row") + ", except any that you have corrected"

	before, err := pr.confirmTopicSkip(ctx, plan)
	if err != nil {
		return err
	}

	// More rows may have arrived while fix was waiting for the answer, and the operator has not agreed to discard them.
	if err := pr.refreshStatus(ctx); err != nil {
		return err
	}
	if now, _ := findCurrentProblem(pr.status, pr.problem); now.Rows.Count > waiting {
		return pr.stallGrewError()
	}

	// Poll mode has no rows counted from the binlog, so the skip covers the rows that are waiting.
	var noCount *permit.Permit
	if err := pr.skipTopic(ctx, before, noCount); err != nil {
		return err
	}

	// Close the new lists of skipped rows, which discards their rows. The plan has only a number of rows and no ids. So
	// all lists stay open if more rows were skipped than that number, and a list stays open if it has rows that were
	// skipped for another reason.
	c, err := pr.Source.Checkpoint(ctx)
	if err != nil {
		return err
	}
	planned := skippedCount(c)-skippedCount(before) <= waiting
	for _, n := range newSkippedLists(before, c) {
		if planned && slices.Equal(n.Reasons, []rowlist.Reason{"topic_skipped"}) {
			dismissErr := pr.Relay.Dismiss(ctx, n.ID())
			if dismissErr == nil {
				pr.addDiscarded(n.Count())
			}
			err = errors.Join(err, dismissErr)
		}
	}
	return cmp.Or(err, pr.reportStallRemainder(ctx, before, lossRisk{}))
}

// canSkipTopic reports whether the relay offers to skip the problem's topic. The relay does not offer that during a
// Kafka outage, or while its spool has the only copy of the waiting rows.
func (pr *problemRun) canSkipTopic() bool {
	return pr.status.Stall != nil && slices.ContainsFunc(pr.status.Stall.Topics, func(t status.StalledTopic) bool {
		return t.Topic == pr.problem.Topic && t.SkipCommand != ""
	})
}

// planStall reads the waiting rows from the binlog, looks them up in their tables, and prints a summary. It returns an
// error that keeps the problem open if a row is not corrected and --give-up is not set, or if a corrected row would go
// to a topic that does not exist.
func (pr *problemRun) planStall(ctx context.Context) (*permit.Count, error) {
	done := pr.Operator.ShowProgress("counting the waiting rows")
	count, err := pr.Source.CountStalled(ctx, pr.problem.Topic)
	done()
	if err != nil {
		return nil, fmt.Errorf("cannot count the waiting rows: %w", err)
	}

	// A halted relay will not reach the rows after its halt, so they are not part of the plan.
	count.Rows = slices.DeleteFunc(count.Rows, pr.isAfterHalt)
	switch {
	// For example, fix was started with other rules than the relay.
	case len(count.Rows) == 0:
		return nil, pr.leaveToOperator()
	case len(count.Rows.In(permit.Corrected, permit.Gone)) == 0 && !pr.GiveUp:
		return nil, staysOpen("none of the waiting rows has been corrected to use another topic", pr.problem.Steps.Shown()...)
	}

	pr.printCount(count, 0, "waiting for topic "+pr.problem.Topic)
	// Lost returns the rows that are uncorrected or deleted, which the skip would discard.
	if lost := len(count.Rows.Lost()); lost > 0 && !pr.GiveUp {
		why := "nothing was changed, because " + quote.Counted(lost, "waiting row is", "waiting rows are") + " not corrected"
		return nil, staysOpen(why, pr.uncorrectedSteps(count.Rows)...)
	}

	corrected := count.Rows.In(permit.Corrected)
	// Look for corrected rows whose new topic does not exist. Such a row is reported in preference to an error of the
	// comparison.
	found, err := pr.compareCorrectedRows(ctx, corrected, compareOnly)
	for _, row := range corrected {
		if f := found[row.Insert]; f.NoTopic {
			return nil, missingTopicError(&row, &f, problem.Steps{pr.fixStep(problem.Publish, "then run", "")})
		}
	}
	return count, err
}

// uncorrectedSteps returns the steps for waiting rows of which some are not corrected. A deleted row cannot be
// corrected, but the binlog has its INSERT, so replay can send that to another topic. The relay still waits afterwards,
// because it cannot know that the other topic was the right one.
func (pr *problemRun) uncorrectedSteps(rows permit.Rows) problem.Steps {
	steps, gone := pr.problem.Steps.Shown(), rows.In(permit.Gone)
	if len(gone) == 0 {
		return steps
	}

	steps = slices.DeleteFunc(slices.Clone(steps), func(s problem.Step) bool {
		_, runsFix := pr.fixFlagsOf(s)
		return runsFix
	})
	if len(rows.In(permit.StillPoison)) > 0 {
		steps = append(steps, problem.Do("if the rows name a wrong topic, correct those that are still in their table"))
	}

	// Selecting by time keeps the command short, and includes the rows that arrive until the command runs.
	oldest := slices.MinFunc(gone, func(a, b permit.Row) int { return cmp.Compare(a.CommitMicros, b.CommitMicros) })
	since := time.UnixMicro(oldest.CommitMicros).UTC().Format(time.RFC3339Nano)
	replay := "outbox-relay replay --from binlog --since " + since + " --only-topic " + quote.Shell(pr.problem.Topic)
	return append(steps,
		problem.Run(problem.Publish, "deleted rows cannot be corrected; if they name a wrong topic, stop the application "+
			"from writing such rows, and publish them from the binlog to the right topic with",
			pr.CompleteCommand(replay+" --topic <topic>")),
		pr.giveUpStep("then end the wait for topic "+pr.problem.Topic+", which permanently discards any row that is "+
			"neither replayed nor corrected, with"))
}

// includeNewlyCorrected looks the waiting rows up again, and updates in place the elements of rows that have been
// corrected since the plan was made. Otherwise --give-up would discard a row that was corrected while fix was waiting
// for confirmation. It adds no rows, so the plan never discards more than the operator has confirmed.
func (pr *problemRun) includeNewlyCorrected(ctx context.Context, rows permit.Rows) error {
	if len(rows.In(permit.StillPoison)) == 0 {
		return nil
	}

	now, err := pr.Source.CountStalled(ctx, pr.problem.Topic)
	if err != nil {
		return err
	}

	// Both lists are in commit order, so a row normally keeps its index. Comparing the INSERTs makes sure of that.
	for i, r := range now.Rows[:min(len(now.Rows), len(rows))] {
		if r.Insert == rows[i].Insert && r.State == permit.Corrected {
			rows[i] = r
		}
	}
	return nil
}

func (pr *problemRun) stallGrewError() error {
	return staysOpen("more rows are now waiting for the topic",
		pr.rerunSteps("stop the application from writing such rows, and correct the existing ones")...)
}

func describeStallPlan(count *permit.Count) string {
	parts := []string{"stop waiting for that topic"}
	if n := len(count.Rows.In(permit.Corrected)); n > 0 {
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

// publishStalledRows publishes the corrected rows that are missing from Kafka, verifies their delivery, and marks the
// delivered rows. The risk is zero if all of the rows have arrived.
func (pr *problemRun) publishStalledRows(ctx context.Context, rows permit.Rows) (risk lossRisk, _ error) {
	for some := range slices.Chunk(rows, maxComparedIDs) {
		found, err := pr.publishAndVerify(ctx, correctedRowsRequest(some))
		if err != nil {
			return risk, err
		}

		// repairedIDs has the delivered rows that a command such as fix has published. If it has every row of this chunk,
		// none of them can be missing from Kafka, so found.lossRisk is ignored.
		if len(found.repairedIDs) == len(some) {
			// The cleanup may delete these rows before they are removed from a row list, so note that they are published.
			pr.rememberPublished(some)
			continue
		}

		// The relay has skipped these rows, so if it has published a row with one of their ids, that is a different row.
		if len(found.publishedByRelay) > 0 {
			risk = risk.plus(lossRisk{why: "a newer row has reused the id " + found.publishedByRelay[0].ID})
		}
		risk = risk.plus(found.lossRisk)
	}
	return risk, nil
}
