package fix

import (
	"context"
	"maps"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/quote"
)

// This file resolves a halt at a poison row. Correcting the row in its table is not enough, because the relay reads the
// original INSERT from the binlog. fix tries three methods at each halt, in this order:
//  1. It sends a permit, with which the relay publishes many corrected rows by itself (poison_permit.go).
//  2. It publishes the corrected row from its table, and then makes the relay skip the INSERT. The relay is still
//     halted while the row is published, so the order of the row's key is kept. If fix is interrupted before the skip,
//     the next run finds the record in Kafka and only skips.
//  3. It makes the relay retry the INSERT, in case a rule or a topic has changed (poison_retry.go).
//
// Afterwards, fix removes the published rows from the checkpoint's lists of skipped and changed rows, where the skip
// and the operator's UPDATE have put them.

// earlierRowsTimeout is how long fix waits for Kafka to acknowledge the rows that precede a halt. It also limits other
// waits for the relay.
const earlierRowsTimeout = 30 * time.Second

// duplicatesWarning is added to a plan if Kafka itself has rejected the poison row. Other partitions have accepted
// later rows by then, and the relay's next session publishes those rows again.
const duplicatesWarning = "later rows that already reached other partitions will be duplicated"

// rejectedByKafka reports whether Kafka, and not a rule, has rejected the row of a halt, for example for its size. That
// is taken to be the case whenever a change to the topic could make the row acceptable.
func rejectedByKafka(halt *status.Halt) bool { return problem.TopicCanHelp(halt.PoisonReason) }

// resolvePoisonRow resolves poison_row. It publishes the row if that has become possible, and by default discards
// nothing. With --give-up it discards the row of the halt, and with --give-up --all also the uncorrected rows that
// follow.
func (pr *problemRun) resolvePoisonRow(ctx context.Context) error {
	if err := pr.checkHaltSkippable(); err != nil {
		return err
	}

	if pr.GiveUp && !pr.All {
		return newPoisonRun(pr).giveUpRow(ctx)
	}
	return newPoisonRun(pr).publishPoisonRows(ctx)
}

// publishPoisonRows resolves the current halt, and the following halts for as long as their rows can be published. With
// --give-up --all, it also discards the uncorrected rows.
func (c *poisonRun) publishPoisonRows(ctx context.Context) error {
	// The checkpoint shows which rows were already listed as skipped or changed before this run. Continue without it if it
	// cannot be read, because a retry of the halt needs no privileges.
	before, err := c.Source.Checkpoint(ctx)
	if err != nil {
		before = new(checkpoint.Checkpoint)
	}

	// Plan, confirm and publish.
	publish := c.publishHaltByHalt
	if c.All {
		publish = c.giveUpAll
	}
	if err := publish(ctx); err != nil {
		return err
	}

	// If the relay has halted again, report the new halt as a separate problem.
	switch p := c.currentHalt(); {
	case p.Code == problem.PoisonRow:
		p.Steps = c.haltSteps()
		c.followUp = &followUp{p, c.whyHalted("the relay has halted at another row, which cannot be published as it is")}
		if row := c.firstOversizedRow(c.status.Halt); row != nil {
			c.followUp.why = "the relay has halted at another row, because " + whyTooLarge(row)
		}
	case c.status.Halt != nil:
		c.followUp = &followUp{p, "the relay has halted again"}
	}

	// Verify and close.
	return c.closeAndVerifyCorrected(ctx, before)
}

// publishHaltByHalt resolves one halt after another. It stops when the relay is no longer halted at a poison row, or is
// halted at a row that cannot be published. That row causes an error if fix has retried it without success, or if it is
// the first row and is still too large.
//
// Each iteration handles one halt, with the three methods at the top of this file. advanced is set once the first or
// the second method has dealt with the row. For example, rows 1, 2 and 3 are poison, and the operator has corrected
// rows 1 and 2. A permit covers those two, and the relay halts at row 3. The second iteration finds no correction and
// returns nil, and the caller reports row 3 as a separate problem.
func (c *poisonRun) publishHaltByHalt(ctx context.Context) error {
	start := c.status.Halt.Position
	for halts := 0; ; halts++ {
		if err := c.awaitEarlierRows(ctx); err != nil {
			return err
		}
		// The relay is running, is halted for another reason, or has a halt that cannot be skipped safely.
		if c.currentHalt().Code != problem.PoisonRow || !c.canSkipHalt() {
			return nil
		}

		// First try a permit. publishWithPermit reports whether it has sent one, and waits until the relay has moved past the
		// permit's rows or has halted again. It sends none if the halt's row, or a waiting row before it, is uncorrected or
		// deleted. firstOversizedRow returns that row if the halt's row is too large, and nil after a permit.
		//
		// If there is such a row, stop: a retry would fail again, and would only duplicate the rows in other partitions. That
		// is an error only at the halt at which this run began (start). The caller reports a later halt as a separate
		// problem.
		halt := *c.status.Halt
		advanced, err := c.publishWithPermit(ctx, &halt)
		if row := c.firstOversizedRow(&halt); err == nil && row != nil {
			if halt.Position != start {
				return nil
			}
			return staysOpen(whyTooLarge(row), c.haltSteps()...)
		}

		// Next, try to publish the corrected row from its table.
		if err == nil && !advanced {
			c.suggestBulkSteps(ctx, &halt)
			advanced, err = c.publishCorrectedRow(ctx, &halt)
		}

		// Finally, retry the INSERT. confirmAndRetry returns an error if the relay halts at the same row again, which ends
		// the loop. A retry is pointless at a halt which arose from an earlier iteration, because the relay has just tried
		// the row. In the first iteration, the row is retried even if the halt has moved to an earlier row while
		// awaitEarlierRows was waiting.
		if err == nil && !advanced {
			if halts > 0 && halt.Position != start {
				return nil
			}
			err = c.confirmAndRetry(ctx, &halt)
		}

		// Let the relay catch up, or run into the next poison row.
		if err == nil {
			err = c.awaitBacklog(ctx)
		}
		if err == nil && advanced {
			err = c.awaitSkipped(ctx, &halt)
		}
		if err != nil {
			return err
		}
	}
}

// awaitSkipped waits until the relay has applied the skip of a halt's row, or has halted again. The relay puts the row
// on the list of skipped rows only when it reads the row again, and fix cannot remove the row from that list earlier.
func (pr *problemRun) awaitSkipped(ctx context.Context, halt *status.Halt) error {
	ofRow := func(s checkpoint.Skip) bool { return s.Position == halt.Position }
	for deadline := time.Now().Add(earlierRowsTimeout); pr.status.Halt == nil && time.Now().Before(deadline); {
		c, err := pr.Source.Checkpoint(ctx)
		// The checkpoint keeps a skip only until the relay has moved past the skip's row.
		if err != nil || !slices.ContainsFunc(c.Skips, ofRow) {
			return nil
		}
		if err := pr.refreshStatus(ctx); err != nil {
			return err
		}
	}
	return nil // if the row is listed later, the next run of fix closes that problem
}

// awaitEarlierRows waits until Kafka has acknowledged the rows that precede the halt. A rule rejects a row at once,
// while earlier rows may still be in flight. If Kafka rejects one of those rows, the relay moves its halt to that row.
//
// The function does not wait if Kafka itself has rejected the halt's row, and it does not wait for the held rows of a
// stalled topic.
func (pr *problemRun) awaitEarlierRows(ctx context.Context) error {
	for deadline := time.Now().Add(earlierRowsTimeout); ; {
		halt := pr.status.Halt
		if pr.currentHalt().Code != problem.PoisonRow || rejectedByKafka(halt) || !pr.hasRecordsInFlight() {
			return nil
		}
		if time.Now().After(deadline) {
			return pr.earlierRowsError()
		}
		if err := pr.refreshStatus(ctx); err != nil {
			return err
		}
	}
}

func (pr *problemRun) earlierRowsError() error {
	return staysOpen("Kafka has not yet acknowledged the rows that precede the halt",
		pr.statusStep("to see what is delaying them, run"))
}

// poisonRun is the state of the work on a halt at a poison row, and on the halts that follow it.
type poisonRun struct {
	*problemRun
	permitState

	// correctedIDs has, for each table, the ids of the corrected rows that fix has published without a permit.
	correctedIDs map[string][]string
	// correctionsConfirmed is set once the operator has agreed to publish this and all later corrected rows.
	correctionsConfirmed bool
	// halted has the earliest commit time of the rows that this run has handled. Those rows can have no older record, so
	// comparisons need not read Kafka from before that time.
	halted verify.HaltedAt
	// compareErr is the error from the latest search for a corrected row, or nil.
	compareErr error
}

func newPoisonRun(pr *problemRun) *poisonRun {
	c := &poisonRun{problemRun: pr, correctedIDs: map[string][]string{}}
	c.published = map[permit.Insert]bool{}
	return c
}

// whyHalted returns the reason to print for a halt that remains. That is why, unless the search for a corrected version
// has failed. The row may then have been corrected after all, so the reason reports that failure instead.
func (c *poisonRun) whyHalted(why string) string {
	if c.compareErr == nil {
		return why
	}
	return "the relay is halted at a row that cannot be published as it was inserted, and the search for a corrected " +
		"version failed: " + c.compareErr.Error()
}

// findCorrectedRow checks whether the row of a halt has been corrected in its table. If so, it returns a comparison of
// that row with Kafka, which the caller must close. Otherwise it returns nil. sent is set if the corrected row has
// already been published, for example by a run of fix that was interrupted.
func (c *poisonRun) findCorrectedRow(ctx context.Context, halt *status.Halt) (_ Comparison, sent bool, _ error) {
	// Without a GTID, the relay has read the row from its table, so a retry will read the corrected version. Without an
	// id, the row cannot be looked up.
	if halt.GTID == "" || halt.ID == "" {
		return nil, false, nil
	}

	q := haltedRowRequest(halt)
	// The relay has not moved past the row, so the row would normally count as in flight. With DetectsChangedRows, it
	// counts as missing if it has changed since its INSERT. Halted.GTID limits the read of Kafka to the time since that
	// INSERT.
	q.DetectsChangedRows, q.PreparesMarking, q.ListedStatuses = true, true, verify.Statuses()
	q.Halted.GTID = halt.GTID
	comparison, err := c.compare(ctx, q)
	if err != nil {
		return nil, false, err
	}

	found, err := summarize(ctx, comparison)
	// The row is corrected if a repair has already published it, or would publish it now. The id must also match exactly
	// one row: otherwise the row is deleted, or fix cannot tell which row caused the halt.
	sent = len(found.repairedIDs) == 1
	corrected := sent || found.totals.Repairable > 0
	if err != nil || found.totals.Rows != 1 || !corrected {
		comparison.Close()
		return nil, false, err
	}
	return comparison, sent, nil
}

// publishCorrectedRow publishes the corrected version of a halt's row from its table, and makes the relay skip the
// INSERT. It reports whether the relay has moved past the row, which means nothing if there is an error. It returns
// false and no error if the row is not corrected, or if that cannot be checked.
func (c *poisonRun) publishCorrectedRow(ctx context.Context, halt *status.Halt) (bool, error) {
	comparison, sent, err := c.findCorrectedRow(ctx, halt)
	c.compareErr = err
	if comparison == nil {
		// A failed comparison is not fatal, because the caller can still retry the halt, which needs fewer privileges.
		return false, ctx.Err()
	}
	defer comparison.Close()

	// The corrected row must not reach Kafka ahead of earlier rows that are still in flight. As in awaitEarlierRows, this
	// is checked only if a rule, and not Kafka, has rejected the row. Here the held rows of a stalled topic count too.
	overtakes := !rejectedByKafka(halt) && c.status.Sink.InFlightRecords > 0
	if overtakes {
		return false, c.earlierRowsError()
	}

	if !c.correctionsConfirmed {
		plan := "publish the corrected row from its table, skip the version that was inserted, " +
			"and do the same for each later row that you have corrected"
		if rejectedByKafka(halt) {
			plan = "if Kafka still rejects the row as it was inserted, " + plan + "; each time, " + duplicatesWarning
		}
		if err := c.confirm(ctx, "%s", plan); err != nil {
			return false, err
		}
		c.correctionsConfirmed = true

		// Kafka has rejected the row, and the operator may have changed the topic as well as the row. A skip applies only if
		// the INSERT fails again, so the relay would then publish the inserted values after the corrected ones. Retry the
		// INSERT first to find out. advanced is false if the relay halts at the same row again. This retry is made at most
		// once in a run, together with the confirmation.
		if rejectedByKafka(halt) {
			advanced, err := c.retryHalt(ctx, halt)
			if err == nil && advanced {
				c.printf("Warning: Kafka has now accepted the row as it was inserted, so your corrections to such rows were not " +
					"published.")
				find := c.CompleteCommand("outbox-relay verify --from table --table " + quote.Shell(halt.Table))
				c.Operator.ShowSteps(problem.Steps{problem.Run(problem.Find,
					"to list those rows and see how to publish them, run", find)})
			}
			if err != nil || advanced {
				return true, err
			}
		}
	}

	if !sent {
		n, rejected, err := c.publishRows(ctx, comparison)
		c.result.Published += n
		switch {
		case err != nil:
			return false, err
		case rejected != nil:
			why := "Kafka also rejects the corrected row " + halt.ID + ": " + rejected.Error()
			return false, &openError{why: why, steps: c.currentHalt().Steps, rejectedPosition: halt.Position}
		case n == 0:
			return false, staysOpen("the row "+halt.ID+" changed while fix was running", c.currentHalt().Steps...)
		}
		c.printf("Published the corrected row %s of %s.", halt.ID, halt.Table)
	}

	// HaltedSince is the commit time of the halt's row. It is zero if unknown, and later comparisons then have no time
	// limit.
	c.trackEarliestCommit(comparison.Totals().HaltedSince)
	c.correctedIDs[halt.Table] = append(c.correctedIDs[halt.Table], loss.ID(halt.ID))
	return true, c.skipHalt(ctx)
}

// trackEarliestCommit lowers c.halted.Since to the commit time t of a row. Call it before the row is added to
// correctedIDs or deliveredRows, because it recognizes the first row by both being empty.
func (c *poisonRun) trackEarliestCommit(t time.Time) {
	if len(c.correctedIDs)+len(c.deliveredRows) == 0 || t.Before(c.halted.Since) {
		c.halted.Since = t
	}
}

// currentHalt returns the problem that describes the relay's halt, or the zero value if the relay is not halted.
func (pr *problemRun) currentHalt() problem.Problem {
	p, _ := findProblem(pr.status, func(p problem.Problem) bool { return slices.Contains(problem.Halts, p.Code) })
	return p
}

// closeAndVerifyCorrected finishes the work after the halts are resolved. Skipping an INSERT has put its row on the
// list of skipped rows, and the correcting UPDATE may have put the row on the list of changed rows. The function
// removes the published rows from both lists, and verifies their delivery. before is the checkpoint from before the
// first skip.
func (c *poisonRun) closeAndVerifyCorrected(ctx context.Context, before *checkpoint.Checkpoint) error {
	// c.halted limits how far back comparisons read Kafka, and c.cleanupRows limits which leftover rows fix may delete at
	// the end. Remove both limits if an earlier run has published some of the rows, whose ids and times are unknown here.
	if c.resumesEarlierPermit {
		c.halted, c.cleanupRows = verify.HaltedAt{}, nil
	}

	after, err := c.Source.Checkpoint(ctx)
	if err != nil || len(after.Skipped)+len(after.Filled) == 0 {
		return nil // nothing is listed, or else the rows stay listed
	}

	// Close the lists of changed rows that have more rows than ids, and then remove the other rows by their ids.
	c.closeLongChangedLists(ctx, after, c.resumesEarlierPermit)
	done := c.Operator.ShowProgress("")
	c.dismissCorrectedRows(ctx, before, after)
	done()

	var rows []loss.Rows
	for _, table := range slices.Sorted(maps.Keys(c.correctedIDs)) {
		rows = append(rows, loss.Rows{Table: table, IDs: loss.NewIDs(c.correctedIDs[table]...)})

		// A long list stores only a checksum of its later ids (Unlisted counts them), so those rows can only be closed
		// together. That is safe if the list began during this run, and has no rows but those that fix has published.
		n := after.Skipped.Of(table)
		isNewLongList := n != nil && n.Unlisted > 0 && before.Skipped.Of(table) == nil
		if isNewLongList && containsOnlyIDs(n, c.correctedIDs[table]) {
			_ = c.dismiss(ctx, n.ID())
		}
	}
	if len(rows) == 0 {
		return nil
	}

	// Verify the rows that fix has published itself. verifyPermit has already checked the rows of permits.
	q := requestByIDs(rows...)
	q.Halted, c.cleanupRows = c.halted, q.IDs
	found, err := c.publishAndVerify(ctx, q)
	// Only rows that still cannot be published keep the problem open here. Any other risk in found is not reported.
	if err == nil && found.hasPoisonRows {
		return staysOpen(found.why, c.statusStep("the halt is resolved; to see what remains to be done, run"))
	}
	return err
}

// dismissCorrectedRows removes the rows that this run has published or discarded from the lists of skipped and changed
// rows. before and after are the checkpoints from the start and the end of the run.
//
// Unlike dismissRepairedRows, it ignores the rows that were listed earlier for other reasons. Their records may be much
// older, so comparing them would read much more of Kafka.
func (c *poisonRun) dismissCorrectedRows(ctx context.Context, before, after *checkpoint.Checkpoint) {
	for _, n := range skippedAndFilledLists(after) {
		// own is the list n without the rows that were already listed before this run, unless this run has published them
		// itself (correctedIDs) or through a permit (publishedFromTable).
		own := n
		own.IDs = maps.Clone(n.IDs)
		for _, earlier := range skippedAndFilledLists(before) {
			for id := range earlier.IDs {
				ofThisRun := slices.Contains(c.correctedIDs[n.Table], id) ||
					c.publishedFromTable[listedRowID(n.Table, loss.ID(n.Key...), id)]
				if earlier.Table == n.Table && !ofThisRun {
					delete(own.IDs, id)
				}
			}
		}

		// ids has the rows of own whose current values fix or another repair has published. After an error, it is empty.
		ids, _ := c.repairedListedIDs(ctx, &own, c.halted)
		// Some rows were not found to be repaired. The cleanup may have deleted them since, so check with the binlog too.
		// wasRepairedAndDeleted is true only if every row of n was repaired, so the rows that own omits can be removed too.
		if len(ids) < len(n.IDs) && c.wasRepairedAndDeleted(ctx, &n) {
			ids = slices.Collect(maps.Keys(n.IDs))
		}
		dismissRows(ctx, c.Relay, &n, c.appendDiscardedIDs(&n, ids))
	}
}

// awaitBacklog waits until the relay's checkpoint includes every transaction that is committed now. It also returns if
// the relay halts, or if the relay has been idle or blocked for long enough to save a checkpoint.
func (pr *problemRun) awaitBacklog(ctx context.Context) error {
	// In poll mode, the relay reads the current values of rows, so there are no old INSERTs or UPDATEs to wait for.
	if pr.Config.Source.Polls() {
		return nil
	}

	defer pr.Operator.ShowProgress(waitingForRelay)()
	committed, _ := pr.Source.Executed(ctx) // if this fails, wait until the relay is idle
	var idle time.Time                      // since when the relay has been idle or blocked; zero while it is busy
	for {
		st := pr.status
		stored, err := gtid.ParseSet(st.Checkpoint.GTIDSet)
		_, blocked := findProblem(st, func(p problem.Problem) bool { return p.Blocks })
		storedAll := err == nil && committed != nil && stored.ContainsSet(committed)
		switch {
		case st.Halt != nil, storedAll:
			return nil
		// No problem has stopped publishing, and the relay is still reading or waiting for acknowledgements, so it is busy.
		case !blocked && (!st.CaughtUp || st.Sink.InFlightRecords > 0):
			idle = time.Time{}
		case idle.IsZero():
			idle = time.Now()
		// The relay has had time to save a checkpoint, or has saved one since it ran out of work.
		case time.Since(idle) > pr.checkpointDelay(), !blocked && st.Checkpoint.SavedAt.After(idle):
			// A checkpoint that is stored in the source database never includes the transaction that saved it, so storedAll may
			// never become true.
			return nil
		}
		if err := pr.refreshStatus(ctx); err != nil {
			return err
		}
	}
}

// haltedRowRequest returns a request that compares the table's version of a halt's row with Kafka.
func haltedRowRequest(halt *status.Halt) verify.Request {
	return requestByIDs(loss.Rows{Table: halt.Table, IDs: loss.NewIDs(loss.ID(halt.ID))})
}
