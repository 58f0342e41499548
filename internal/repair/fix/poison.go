package fix

import (
	"context"
	"maps"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/poisonrows"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay"
)

// The INSERT of a row that was corrected in its table stays poison. Where no permit of counted.go can pass it, fix
// publishes the table's row while the relay is still halted, which keeps the order of its key, and then skips the
// INSERT. If it is interrupted in between, the next run finds the record and only skips.

// earlierRowsTimeout is how long Kafka may take for the rows before a halt.
const earlierRowsTimeout = 30 * time.Second

// duplicatesWarning is the price of a new session after Kafka has refused a row.
const duplicatesWarning = "later rows that already reached other partitions will be duplicated"

// resolvePoisonRow publishes a poison row that can now be published, or discards the row with --give-up.
func (pr *problemRun) resolvePoisonRow(ctx context.Context) error {
	if err := pr.checkHaltSkippable(); err != nil {
		return err
	}
	if pr.GiveUp && !pr.All {
		return newPoisonRun(pr).giveUpRow(ctx)
	}
	return newPoisonRun(pr).publishPoisonRows(ctx)
}

// publishPoisonRows ends the halt, and the following ones at rows that were corrected too.
func (c *poisonRun) publishPoisonRows(ctx context.Context) error {
	before, err := c.Source.Checkpoint(ctx)
	if err != nil {
		before = new(checkpoint.Checkpoint) // a retry needs no privileges
	}

	publish := c.publishHaltByHalt
	if c.All {
		publish = c.giveUpAll
	}
	if err := publish(ctx); err != nil {
		return err
	}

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

	return c.closeAndVerifyCorrected(ctx, before)
}

// publishHaltByHalt takes the halts in turn, until one is at a row that is not corrected.
func (c *poisonRun) publishHaltByHalt(ctx context.Context) error {
	start := c.status.Halt.Position
	for halts := 0; ; halts++ {
		if err := c.awaitEarlierRows(ctx); err != nil {
			return err
		}
		if c.currentHalt().Code != problem.PoisonRow || !c.canSkipHalt() {
			return nil
		}

		halt := *c.status.Halt
		advanced, err := c.publishWithPermit(ctx, &halt)
		if row := c.firstOversizedRow(&halt); err == nil && row != nil { // a retry would only repeat the other partitions
			if halt.Position != start {
				return nil
			}
			return staysOpen(whyTooLarge(row), c.haltSteps()...)
		}
		if err == nil && !advanced {
			c.suggestBulkSteps(ctx, &halt)
			advanced, err = c.publishCorrectedRow(ctx, &halt)
		}
		if err == nil && !advanced {
			if halts > 0 && halt.Position != start { // the relay has just tried it
				return nil
			}
			err = c.confirmAndRetry(ctx, &halt)
		}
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

// awaitSkipped returns once the relay has met a skipped row again, or has halted. Only then does it list the row.
func (pr *problemRun) awaitSkipped(ctx context.Context, halt *relay.HaltStatus) error {
	ofRow := func(s checkpoint.Skip) bool { return s.Position == halt.Position }
	for deadline := time.Now().Add(earlierRowsTimeout); pr.status.Halt == nil && time.Now().Before(deadline); {
		c, err := pr.Source.Checkpoint(ctx)
		if err != nil || !slices.ContainsFunc(c.Skips, ofRow) {
			return nil
		}
		if err := pr.refreshStatus(ctx); err != nil {
			return err
		}
	}
	return nil // if it is listed later, the next fix closes that
}

// awaitEarlierRows returns once Kafka has the rows before a halt that a rule has caused. If Kafka refuses one of them,
// the relay halts at that row instead. It does not wait for those that a stall holds.
func (pr *problemRun) awaitEarlierRows(ctx context.Context) error {
	for deadline := time.Now().Add(earlierRowsTimeout); ; {
		halt := pr.status.Halt
		if pr.currentHalt().Code != problem.PoisonRow || problem.TopicCanHelp(halt.PoisonReason) || !pr.hasRecordsInFlight() {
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

// poisonRun are the rows that one run has published in place of their INSERTs.
type poisonRun struct {
	*problemRun
	permitState

	correctedIDs         map[string][]string // by table
	correctionsConfirmed bool
	halted               verify.HaltedAt // since the earliest of their commits
	compareErr           error           // of the comparison of the latest halt's row
}

func newPoisonRun(pr *problemRun) *poisonRun {
	c := &poisonRun{problemRun: pr, correctedIDs: map[string][]string{}}
	c.published = map[poisonrows.Insert]bool{}
	return c
}

// whyHalted returns why, unless the row may have been corrected after all.
func (c *poisonRun) whyHalted(why string) string {
	if c.compareErr == nil {
		return why
	}
	return "the relay is halted at a row that cannot be published as it was inserted, and the search for a corrected " +
		"version failed: " + c.compareErr.Error()
}

// findCorrectedRow returns the comparison of a halt's row if that was corrected, and otherwise nil. The caller closes it.
// sent is set if a command has published the row already.
func (c *poisonRun) findCorrectedRow(ctx context.Context, halt *relay.HaltStatus) (_ Comparison, sent bool, _ error) {
	if halt.GTID == "" || halt.ID == "" { // a row from a table is read again, and one without an id cannot be found
		return nil, false, nil
	}

	q := haltedRowRequest(halt)
	q.DetectsChangedRows, q.PreparesMarking, q.ListedStatuses = true, true, verify.Statuses()
	q.Halted.GTID = halt.GTID
	r, err := c.compare(ctx, q)
	if err != nil {
		return nil, false, err
	}

	found, err := summarize(ctx, r)
	sent = len(found.repairedIDs) == 1
	corrected := sent || found.totals.Repairable > 0
	if err != nil || found.totals.Rows != 1 || !corrected {
		r.Close()
		return nil, false, err
	}
	return r, sent, nil
}

// publishCorrectedRow ends a halt if its row was corrected, and reports whether it was.
func (c *poisonRun) publishCorrectedRow(ctx context.Context, halt *relay.HaltStatus) (bool, error) {
	r, sent, err := c.findCorrectedRow(ctx, halt)
	c.compareErr = err
	if r == nil {
		return false, ctx.Err() // a retry needs none of the privileges of a comparison
	}
	defer r.Close()

	overtakes := !problem.TopicCanHelp(halt.PoisonReason) && c.status.Sink.InFlightRecords > 0
	if overtakes {
		return false, c.earlierRowsError()
	}

	if !c.correctionsConfirmed {
		plan := "publish the corrected row from its table, skip the version that was inserted, " +
			"and do the same for each later row that you have corrected"
		if problem.TopicCanHelp(halt.PoisonReason) {
			plan = "if Kafka still rejects the row as it was inserted, " + plan + "; each time, " + duplicatesWarning
		}
		if err := c.confirm(ctx, "%s", plan); err != nil {
			return false, err
		}
		c.correctionsConfirmed = true
		// If the topic was changed as well, a skip would publish the inserted values after the corrected ones.
		if problem.TopicCanHelp(halt.PoisonReason) {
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
		n, rejected, err := c.publishRows(ctx, r)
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

	c.trackEarliestCommit(r.Totals().HaltedSince)
	c.correctedIDs[halt.Table] = append(c.correctedIDs[halt.Table], loss.ID(halt.ID))
	return true, c.skipHalt(ctx)
}

// trackEarliestCommit notes the commit time of a row, before the row itself.
func (c *poisonRun) trackEarliestCommit(t time.Time) {
	if len(c.correctedIDs)+len(c.deliveredRows) == 0 || t.Before(c.halted.Since) {
		c.halted.Since = t
	}
}

// currentHalt returns the relay's present halt.
func (pr *problemRun) currentHalt() problem.Problem {
	p, _ := findProblem(pr.status, func(p problem.Problem) bool { return slices.Contains(problem.Halts, p.Code) })
	return p
}

// closeAndVerifyCorrected takes the corrected rows off the list of skipped rows, and reads them back. before is the checkpoint from
// before the first skip.
func (c *poisonRun) closeAndVerifyCorrected(ctx context.Context, before *checkpoint.Checkpoint) error {
	if c.resumesEarlierPermit { // nothing names the earlier rows
		c.halted, c.cleanupRows = verify.HaltedAt{}, nil
	}

	after, err := c.Source.Checkpoint(ctx)
	if err != nil || len(after.Skipped)+len(after.Filled) == 0 {
		return nil // they stay listed
	}
	c.closeLongChangedLists(ctx, after, c.resumesEarlierPermit)
	done := c.Operator.ShowProgress("")
	c.dismissCorrectedRows(ctx, before, after)
	done()

	var rows []loss.Rows
	for _, table := range slices.Sorted(maps.Keys(c.correctedIDs)) {
		rows = append(rows, loss.Rows{Table: table, IDs: loss.NewIDs(c.correctedIDs[table]...)})
		// A long list stores only a checksum of its later ids, so those rows can only be closed together.
		n := after.Skipped.Of(table)
		isNewLongList := n != nil && n.Unlisted > 0 && before.Skipped.Of(table) == nil
		if isNewLongList && containsOnlyIDs(n, c.correctedIDs[table]) {
			_ = c.dismiss(ctx, n.ID())
		}
	}
	if len(rows) == 0 {
		return nil
	}

	q := requestByIDs(rows...)
	q.Halted, c.cleanupRows = c.halted, q.IDs
	found, err := c.publishAndVerify(ctx, q)
	if err == nil && found.hasPoisonRows {
		return staysOpen(found.why, c.statusStep("the halt is resolved; to see what remains to be done, run"))
	}
	return err
}

// dismissCorrectedRows is dismissRepairedRows for the rows of this run's halts. The records of other rows may be much older.
func (c *poisonRun) dismissCorrectedRows(ctx context.Context, before, after *checkpoint.Checkpoint) {
	for _, n := range skippedAndFilledLists(after) {
		own := n
		own.IDs = maps.Clone(n.IDs)
		for _, earlier := range skippedAndFilledLists(before) {
			for id := range earlier.IDs {
				ofThisRun := slices.Contains(c.correctedIDs[n.Table], id) || c.publishedFromTable[listedRowID(n.Table, loss.ID(n.Key...), id)]
				if earlier.Table == n.Table && !ofThisRun {
					delete(own.IDs, id)
				}
			}
		}

		ids, _ := c.repairedListedIDs(ctx, &own, c.halted)
		if len(ids) < len(n.IDs) && c.wasRepairedAndDeleted(ctx, &n) {
			ids = slices.Collect(maps.Keys(n.IDs))
		}
		dismissRows(ctx, c.Relay, &n, c.appendDiscardedIDs(&n, ids))
	}
}

// awaitBacklog returns once the relay has stored a position after all that is committed now, or has stopped again.
func (pr *problemRun) awaitBacklog(ctx context.Context) error {
	if pr.Config.Source.Polls() { // it reads corrected rows as they are now
		return nil
	}
	defer pr.Operator.ShowProgress(waitingForRelay)()
	committed, _ := pr.Source.Executed(ctx) // without it, the relay must get idle
	var idle time.Time
	for {
		st := pr.status
		stored, err := gtid.ParseSet(st.Checkpoint.GTIDSet)
		_, blocked := findProblem(st, func(p problem.Problem) bool { return p.Blocks })
		storedAll := err == nil && committed != nil && stored.ContainsSet(committed)
		switch {
		case st.Halt != nil, storedAll:
			return nil
		case !blocked && (!st.CaughtUp || st.Sink.InFlightRecords > 0):
			idle = time.Time{}
		case idle.IsZero():
			idle = time.Now()
		case time.Since(idle) > pr.checkpointDelay(), !blocked && st.Checkpoint.SavedAt.After(idle):
			return nil // a checkpoint on the source never contains its own save
		}
		if err := pr.refreshStatus(ctx); err != nil {
			return err
		}
	}
}

// haltedRowRequest compares the row of a halt.
func haltedRowRequest(halt *relay.HaltStatus) verify.Request {
	return requestByIDs(loss.Rows{Table: halt.Table, IDs: loss.NewIDs(loss.ID(halt.ID))})
}
