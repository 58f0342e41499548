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

// earlierRowsWait is how long Kafka may take for the rows before a halt.
const earlierRowsWait = 30 * time.Second

// repeatsOthers is the price of a new session after Kafka has refused a row.
const repeatsOthers = "later rows that already reached other partitions will be duplicated"

// fixPoisonRow publishes a poison row that can now be published, or discards the row with --give-up.
func (in *incident) fixPoisonRow(ctx context.Context) error {
	if err := in.checkHaltSkippable(); err != nil {
		return err
	}
	if in.GiveUp && !in.All {
		return newCorrections(in).giveUpRow(ctx)
	}
	return newCorrections(in).fixPoison(ctx)
}

// fixPoison ends the halt, and the following ones at rows that were corrected too.
func (c *corrections) fixPoison(ctx context.Context) error {
	before, err := c.Source.Checkpoint(ctx)
	if err != nil {
		before = new(checkpoint.Checkpoint) // a retry needs no privileges
	}

	end := c.passEach
	if c.All {
		end = c.giveUpCounted
	}
	if err := end(ctx); err != nil {
		return err
	}

	switch p := c.halt(); {
	case p.Code == problem.PoisonRow:
		p.Steps = c.stepsOfHalt()
		c.next = &sequel{p, c.whyHalted("the relay has halted at another row, which cannot be published as it is")}
		if row := c.stillTooLarge(c.status.Halt); row != nil {
			c.next.why = "the relay has halted at another row, because " + whyTooLarge(row)
		}
	case c.status.Halt != nil:
		c.next = &sequel{p, "the relay has halted again"}
	}

	return c.settle(ctx, before)
}

// passEach takes the halts in turn, until one is at a row that is not corrected.
func (c *corrections) passEach(ctx context.Context) error {
	start := c.status.Halt.Position
	for halts := 0; ; halts++ {
		if err := c.awaitEarlierRows(ctx); err != nil {
			return err
		}
		if c.halt().Code != problem.PoisonRow || !c.skippable() {
			return nil
		}

		halt := *c.status.Halt
		passed, err := c.passCounted(ctx, &halt)
		if row := c.stillTooLarge(&halt); err == nil && row != nil { // a retry would only repeat the other partitions
			if halt.Position != start {
				return nil
			}
			return staysOpen(whyTooLarge(row), c.stepsOfHalt()...)
		}
		if err == nil && !passed {
			c.adviseOnMany(ctx, &halt)
			passed, err = c.passCorrected(ctx, &halt)
		}
		if err == nil && !passed {
			if halts > 0 && halt.Position != start { // the relay has just tried it
				return nil
			}
			err = c.retryRow(ctx, &halt)
		}
		if err == nil {
			err = c.awaitBacklog(ctx)
		}
		if err == nil && passed {
			err = c.awaitSkipped(ctx, &halt)
		}
		if err != nil {
			return err
		}
	}
}

// awaitSkipped returns once the relay has met a skipped row again, or has halted. Only then does it list the row.
func (in *incident) awaitSkipped(ctx context.Context, halt *relay.HaltStatus) error {
	ofRow := func(s checkpoint.Skip) bool { return s.Position == halt.Position }
	for deadline := time.Now().Add(earlierRowsWait); in.status.Halt == nil && time.Now().Before(deadline); {
		c, err := in.Source.Checkpoint(ctx)
		if err != nil || !slices.ContainsFunc(c.Skips, ofRow) {
			return nil
		}
		if err := in.refresh(ctx); err != nil {
			return err
		}
	}
	return nil // if it is listed later, the next fix closes that
}

// awaitEarlierRows returns once Kafka has the rows before a halt that a rule has caused. If Kafka refuses one of them,
// the relay halts at that row instead. It does not wait for those that a stall holds.
func (in *incident) awaitEarlierRows(ctx context.Context) error {
	for deadline := time.Now().Add(earlierRowsWait); ; {
		halt := in.status.Halt
		if in.halt().Code != problem.PoisonRow || problem.TopicCanHelp(halt.PoisonReason) || !in.sending() {
			return nil
		}
		if time.Now().After(deadline) {
			return in.lacksEarlierRows()
		}
		if err := in.refresh(ctx); err != nil {
			return err
		}
	}
}

func (in *incident) lacksEarlierRows() error {
	return staysOpen("Kafka has not yet acknowledged the rows that precede the halt",
		in.statusStep("to see what is delaying them, run"))
}

// corrections are the rows that one run has published in place of their INSERTs.
type corrections struct {
	*incident
	counting

	ids    map[string][]string // by table
	agreed bool
	halted verify.HaltedAt // since the earliest of their commits
	unread error           // of the comparison of the latest halt's row
}

func newCorrections(in *incident) *corrections {
	c := &corrections{incident: in, ids: map[string][]string{}}
	c.published = map[poisonrows.Insert]bool{}
	return c
}

// whyHalted returns why, unless the row may have been corrected after all.
func (c *corrections) whyHalted(why string) string {
	if c.unread == nil {
		return why
	}
	return "the relay is halted at a row that cannot be published as it was inserted, and the search for a corrected " +
		"version failed: " + c.unread.Error()
}

// findCorrection returns the comparison of a halt's row if that was corrected, and otherwise nil. The caller closes it.
// sent is set if a command has published the row already.
func (c *corrections) findCorrection(ctx context.Context, halt *relay.HaltStatus) (_ Comparison, sent bool, _ error) {
	if halt.GTID == "" || halt.ID == "" { // a row from a table is read again, and one without an id cannot be found
		return nil, false, nil
	}

	q := requestOf(halt)
	q.DetectsChangedRows, q.PreparesMarking, q.ListedStatuses = true, true, verify.Statuses()
	q.Halted.GTID = halt.GTID
	r, err := c.compare(ctx, q)
	if err != nil {
		return nil, false, err
	}

	found, err := summarize(ctx, r)
	sent = len(found.repaired) == 1
	corrected := sent || found.totals.Repairable > 0
	if err != nil || found.totals.Rows != 1 || !corrected {
		r.Close()
		return nil, false, err
	}
	return r, sent, nil
}

// passCorrected ends a halt if its row was corrected, and reports whether it was.
func (c *corrections) passCorrected(ctx context.Context, halt *relay.HaltStatus) (bool, error) {
	r, sent, err := c.findCorrection(ctx, halt)
	c.unread = err
	if r == nil {
		return false, ctx.Err() // a retry needs none of the privileges of a comparison
	}
	defer r.Close()

	overtakes := !problem.TopicCanHelp(halt.PoisonReason) && c.status.Sink.InFlightRecords > 0
	if overtakes {
		return false, c.lacksEarlierRows()
	}

	if !c.agreed {
		plan := "publish the corrected row from its table, skip the version that was inserted, " +
			"and do the same for each later row that you have corrected"
		if problem.TopicCanHelp(halt.PoisonReason) {
			plan = "if Kafka still rejects the row as it was inserted, " + plan + "; each time, " + repeatsOthers
		}
		if err := c.agree(ctx, "%s", plan); err != nil {
			return false, err
		}
		c.agreed = true
		// If the topic was changed as well, a skip would publish the inserted values after the corrected ones.
		if problem.TopicCanHelp(halt.PoisonReason) {
			passed, err := c.retry(ctx, halt)
			if err == nil && passed {
				c.say("Warning: Kafka has now accepted the row as it was inserted, so your corrections to such rows were not " +
					"published.")
				find := c.Complete("outbox-relay verify --from table --table " + quote.Shell(halt.Table))
				c.Operator.ShowSteps(problem.Steps{problem.Run(problem.Find,
					"to list those rows and see how to publish them, run", find)})
			}
			if err != nil || passed {
				return true, err
			}
		}
	}

	if !sent {
		n, rejected, err := c.send(ctx, r)
		c.result.Published += n
		switch {
		case err != nil:
			return false, err
		case rejected != nil:
			why := "Kafka also rejects the corrected row " + halt.ID + ": " + rejected.Error()
			return false, &openError{why: why, steps: c.halt().Steps, refused: halt.Position}
		case n == 0:
			return false, staysOpen("the row "+halt.ID+" changed while fix was running", c.halt().Steps...)
		}
		c.say("Published the corrected row %s of %s.", halt.ID, halt.Table)
	}

	c.haltedSince(r.Totals().HaltedSince)
	c.ids[halt.Table] = append(c.ids[halt.Table], loss.ID(halt.ID))
	return true, c.skipHalt(ctx)
}

// haltedSince notes the commit time of a row, before the row itself.
func (c *corrections) haltedSince(t time.Time) {
	if len(c.ids)+len(c.delivered) == 0 || t.Before(c.halted.Since) {
		c.halted.Since = t
	}
}

// halt returns the relay's present halt.
func (in *incident) halt() problem.Problem {
	p, _ := findProblem(in.status, func(p problem.Problem) bool { return slices.Contains(problem.Halts, p.Code) })
	return p
}

// settle takes the corrected rows off the list of skipped rows, and reads them back. before is the checkpoint from
// before the first skip.
func (c *corrections) settle(ctx context.Context, before *checkpoint.Checkpoint) error {
	if c.resumes { // nothing names the earlier rows
		c.halted, c.only = verify.HaltedAt{}, nil
	}

	after, err := c.Source.Checkpoint(ctx)
	if err != nil || len(after.Skipped)+len(after.Filled) == 0 {
		return nil // they stay listed
	}
	c.settleUnlisted(ctx, after, c.resumes)
	done := c.Operator.ShowProgress("")
	c.unlist(ctx, before, after)
	done()

	var rows []loss.Rows
	for _, table := range slices.Sorted(maps.Keys(c.ids)) {
		rows = append(rows, loss.Rows{Table: table, IDs: loss.NewIDs(c.ids[table]...)})
		// A long list stores only a checksum of its later ids, so those rows can only be closed together.
		n := after.Skipped.Of(table)
		isNewLongList := n != nil && n.Unlisted > 0 && before.Skipped.Of(table) == nil
		if isNewLongList && listsOnly(n, c.ids[table]) {
			_ = c.dismiss(ctx, n.ID())
		}
	}
	if len(rows) == 0 {
		return nil
	}

	q := namedRequest(rows...)
	q.Halted, c.only = c.halted, q.IDs
	found, err := c.repair(ctx, q)
	if err == nil && found.poison {
		return staysOpen(found.why, c.statusStep("the halt is resolved; to see what remains to be done, run"))
	}
	return err
}

// unlist is endListed for the rows of this run's halts. The records of other rows may be much older.
func (c *corrections) unlist(ctx context.Context, before, after *checkpoint.Checkpoint) {
	for _, n := range listedIn(after) {
		own := n
		own.IDs = maps.Clone(n.IDs)
		for _, earlier := range listedIn(before) {
			for id := range earlier.IDs {
				ofThisRun := slices.Contains(c.ids[n.Table], id) || c.stoodIn[listedRow(n.Table, loss.ID(n.Key...), id)]
				if earlier.Table == n.Table && !ofThisRun {
					delete(own.IDs, id)
				}
			}
		}

		ids, _ := c.publishedByCommand(ctx, &own, c.halted)
		if len(ids) < len(n.IDs) && c.publishedAndDeleted(ctx, &n) {
			ids = slices.Collect(maps.Keys(n.IDs))
		}
		dismissRows(ctx, c.Relay, &n, c.withDropped(&n, ids))
	}
}

// awaitBacklog returns once the relay has stored a position after all that is committed now, or has stopped again.
func (in *incident) awaitBacklog(ctx context.Context) error {
	if in.Config.Source.Polls() { // it reads corrected rows as they are now
		return nil
	}
	defer in.Operator.ShowProgress(waitingForRelay)()
	committed, _ := in.Source.Executed(ctx) // without it, the relay must get idle
	var idle time.Time
	for {
		st := in.status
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
		case time.Since(idle) > in.settling(), !blocked && st.Checkpoint.SavedAt.After(idle):
			return nil // a checkpoint on the source never contains its own save
		}
		if err := in.refresh(ctx); err != nil {
			return err
		}
	}
}

// requestOf compares the row of a halt.
func requestOf(halt *relay.HaltStatus) verify.Request {
	return namedRequest(loss.Rows{Table: halt.Table, IDs: loss.NewIDs(loss.ID(halt.ID))})
}
