package fix

import (
	"context"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/status"
)

// One faulty deploy can write thousands of poison rows, and each of them would halt the relay. This file resolves all
// those halts with one permit. First, fix reads ahead in the binlog and looks each poison row up in its table. The
// result is "the count" (permit.Count). fix then sends the counted rows to the relay as a permit, and the relay
// publishes each corrected row in place of its INSERT. Finally, fix verifies how far the relay has got.
//
// This works for rows that are rejected by a rule, a schema or a size limit. A permit discards the rows on it that are
// still poison or were deleted, so it lists such rows only with --give-up --all.
//
// A row is "waiting" if the relay has not moved past it. The first waiting row need not be the halt's row: see
// Count.FirstWaitingIndex.

const (
	// maxComparedIDs limits the number of ids in the SQL statement of one comparison.
	maxComparedIDs = 10_000
	// maxUnusedPermits is the number of permits that may have no effect before fix handles the rows one at a time.
	// Without a limit, fix would never end if the relay kept halting at a row that a permit lists.
	maxUnusedPermits = 2
)

// permitState is the part of a poisonRun that keeps track of permits.
type permitState struct {
	count                *permit.Count // nil until the rows are counted, and again after each permit
	countErr             error         // why the count failed; fix does not count again after that
	unusedPermits        int           // the number of permits that the relay has not used
	resumesEarlierPermit bool          // a permit from an earlier run has already covered some of the rows
	uncountedHalts       int           // the number of halts that no permit could resolve

	// published has the corrected rows that the relay has published during this run, so that none is counted twice.
	published map[permit.Insert]bool
	// deliveredRows has the rows in published, and also the permits' AlreadyPublished rows. discardedRows has the rows
	// that the relay has discarded.
	deliveredRows, discardedRows permit.Rows
}

// indexOfHaltedRow returns the index of a halt's row in c.count.Rows. It counts the poison rows first, unless the
// existing count reaches that row.
//
// It returns -1 if no permit can resolve the halt. That is the case if Kafka has rejected the row for a reason other
// than its size, which a count cannot predict, or if the relay has read the row from its table, where a retry will read
// it again. It is also the case after the count has failed, or after too many unused permits.
func (c *poisonRun) indexOfHaltedRow(ctx context.Context, halt *status.Halt) int {
	id, err := gtid.Parse(halt.GTID)
	if err != nil || c.countErr != nil || c.unusedPermits == maxUnusedPermits {
		return -1
	}

	// Through has the transactions that the count has searched. If the halt's transaction is newer, count again.
	if c.count == nil || !c.count.Through.Contains(id) {
		defer c.Operator.ShowProgress("counting the bad rows that follow the halt")()
		if c.count, c.countErr = c.Source.CountPoisonRows(ctx); c.countErr != nil {
			return -1
		}
	}

	at := c.count.Rows.Index(halt.Position)
	// The count has not predicted this halt, or has predicted it for another reason than the relay reports.
	if at < 0 || string(c.count.Rows[at].Reason) != halt.PoisonReason {
		return -1
	}
	return at
}

// publishWithPermit sends the relay a permit that starts at the row of its halt, and reports whether it has done so. It
// waits until the relay has moved past the permit's rows or has halted again. Without --all, the permit ends before the
// first row that is not corrected.
func (c *poisonRun) publishWithPermit(ctx context.Context, halt *status.Halt) (bool, error) {
	// Plan. at is the index of the halt's row, and first is that of the first waiting row.
	at := c.indexOfHaltedRow(ctx, halt)
	if at < 0 {
		return false, ctx.Err()
	}
	first := c.count.FirstWaitingIndex(at)
	c.printCount(c.count, first, "cannot be published as inserted")
	// Without --all, a permit would end at or before the halt's row, so it could not resolve the halt.
	if len(c.count.Rows[first:at+1].Lost()) > 0 && !c.All {
		return false, nil
	}

	if err := c.checkCorrectedInKafka(ctx, first); err != nil {
		return false, err
	}

	// Confirm. ahead has the permit's rows from first on. It is never empty, because the check above ensures that it
	// includes the halt's row. The permit also lists the corrected rows before first, which the relay reads again if a
	// stall has kept its checkpoint back. correctionsConfirmed means that the operator has agreed at an earlier halt to
	// publish all later corrected rows.
	granted, ahead := c.count.BuildPermit(first, c.All)
	if !c.correctionsConfirmed {
		plan := describePermitPlan(ahead, c.count.Rows[first+len(ahead):]) + c.stallDuplicatesWarning()
		if rejectedByKafka(halt) {
			plan += "; " + duplicatesWarning + " once"
		}
		if err := c.confirm(ctx, "%s", plan); err != nil {
			return false, err
		}
	}

	// Publish and verify. The count is out of date afterwards.
	defer func() { c.count = nil }()
	if err := c.Relay.Permit(halt.Position, granted); err != nil {
		return false, err
	}
	err := c.verifyPermit(ctx, halt, ahead)
	if ctx.Err() != nil {
		c.printf("The relay will continue with this plan even though fix was interrupted.")
	}
	return true, err
}

// firstOversizedRow applies to a halt at a row that is too large. It returns the first waiting row, up to the halt's
// row, that is uncorrected or deleted and therefore prevents a permit. It returns nil if there is no such row, or if
// the halt has another cause. It also returns nil after a permit was sent, because that clears the count.
func (c *poisonRun) firstOversizedRow(halt *status.Halt) *permit.Row {
	if c.count == nil {
		return nil
	}
	at := c.count.Rows.Index(halt.Position)
	if at < 0 || c.count.Rows[at].Reason != poison.TooLarge {
		return nil
	}

	if lost := c.count.Rows[c.count.FirstWaitingIndex(at) : at+1].Lost(); len(lost) > 0 {
		return &lost[0]
	}
	return nil
}

// checkCorrectedInKafka compares the corrected rows of the count with Kafka, starting at the index at. A row that
// replay has already published gets the state AlreadyPublished, so that the relay does not duplicate it. If a corrected
// row would go to a topic that does not exist, the problem stays open. The relay would stall with that version of the
// row, even if the operator corrected the row again.
//
// A record from an earlier permit does not count as published. After a crash, the relay publishes the earlier rows of
// the same key again, so it has to publish the corrected row again too in order to keep the key's order.
func (c *poisonRun) checkCorrectedInKafka(ctx context.Context, at int) error {
	rows := c.count.Rows

	// Errors are ignored, because a permit should also work for a user who may not read the topics.
	found, _ := c.compareCorrectedRows(ctx, rows[at:].In(permit.Corrected), compareOnly)

	for i := at; i < len(rows); i++ {
		switch finding, compared := found[rows[i].Insert]; {
		case finding.NoTopic:
			return missingTopicError(&rows[i], &finding, c.currentHalt().Steps)
		// isRepaired accepts a record from fix, replay, verify --repair or a permit. It rejects a record that the relay
		// published normally, which may belong to a newer row with the same id. ResumesPermit means that an earlier permit
		// covered transactions after the checkpoint, so the record may be from that permit.
		case compared && isRepaired(&finding) && !c.count.ResumesPermit:
			rows[i].State = permit.AlreadyPublished
		}
	}
	return ctx.Err()
}

// verifyPermit waits until the relay has handled the rows of a permit, or has stopped. It then verifies and marks the
// corrected rows, and records which rows were published and which were discarded. from is the halt at which the permit
// was sent. rows must be a contiguous part of c.count.Rows, and must not be empty. A nil result does not mean that all
// rows were handled, because a new halt is not an error.
func (c *poisonRun) verifyPermit(ctx context.Context, from *status.Halt, rows permit.Rows) error {
	// Wait until the relay has published the transaction of the permit's last row, or has halted again. After a new halt,
	// also wait for the records that are still in flight. stopped is the error of a wait that failed or timed out. It is
	// returned only later, because the relay may have handled some of the rows, and those must still be recorded.
	stopped := c.awaitRow(ctx, &status.Halt{GTID: rows[len(rows)-1].GTID})
	if stopped == nil {
		stopped = c.awaitEarlierRows(ctx)
	}
	if c.permitWasUnused(from, rows) {
		c.unusedPermits++
		return stopped
	}
	c.awaitOtherPartitions(ctx, rows[len(rows)-1].GTID)

	c.result.GaveUp = c.result.GaveUp || len(rows.Lost()) > 0
	c.trackEarliestCommit(time.UnixMicro(rows[0].CommitMicros))
	c.resumesEarlierPermit = c.resumesEarlierPermit || c.count.ResumesPermit

	// Compare and mark the corrected rows. Marking is postponed if a later skip of a stalled topic would make the relay
	// read the rows again, because the relay would halt at a row that has changed since the permit was made.
	found, err := c.compareCorrectedRows(ctx, rows.In(permit.Corrected, permit.AlreadyPublished),
		!c.skipRereadsPermitRows(ctx))
	if err != nil && ctx.Err() == nil {
		c.printf("Warning: could not verify the delivery of the corrected rows, or could not mark them: %v.", err)
	}

	// The relay reports a halt before it has stored its position, so fetch the status once more.
	if err := c.refreshStatus(ctx); err != nil {
		return err
	}

	// A corrected row counts as published if the relay has moved past it, or if its record was found in Kafka.
	var published permit.Rows
	processed := c.countProcessed(rows)
	for i, r := range rows {
		finding, compared := found[r.Insert]
		delivered := i < processed || compared && finding.Status == verify.Delivered
		if r.State == permit.Corrected && delivered && !c.published[r.Insert] {
			c.published[r.Insert] = true
			published = append(published, r)
		}
	}
	c.printPublishedAndDiscarded(published, rows[:processed].Lost())

	c.rememberPublished(published)
	c.discardedRows = append(c.discardedRows, rows[:processed].Lost()...)
	c.result.Published += int64(len(published))
	c.addDiscarded(int64(len(rows[:processed].Lost())))
	c.deliveredRows = slices.Concat(c.deliveredRows, published, rows.In(permit.AlreadyPublished))
	// cleanupRows limits the leftover rows that fix may delete at the end of its run.
	c.cleanupRows = outboxread.NewIDSelection(c.deliveredRows.ByTable()...)

	// An openError in stopped means that a wait has timed out. If every corrected row has arrived nevertheless, the wait
	// failed only because a stall of another topic keeps the checkpoint from advancing.
	if len(published) == len(rows.In(permit.Corrected)) && isOpenError(stopped) {
		return nil
	}
	return stopped
}

// permitWasUnused reports whether the relay has halted again without using the permit for rows. The relay is then
// either at the same halt as before (from), or at any of the permit's oversized rows, because Kafka may reject those in
// any order.
func (c *poisonRun) permitWasUnused(from *status.Halt, rows permit.Rows) bool {
	halt := c.status.Halt
	if halt == nil {
		return false
	}
	at := rows.Index(halt.Position)
	refused := at >= 0 && rows[at].Reason == poison.TooLarge
	return refused || halt.Position == from.Position
}

// awaitOtherPartitions waits briefly for the checkpoint to include a transaction, if the relay has halted because Kafka
// rejected a row. The relay reports such a halt while earlier rows are still in flight to other partitions. The wait is
// limited, because the checkpoint will never include the transaction if the rejected row is part of it. An error only
// ends the wait: verifyPermit fetches the status again, and counts only the rows that are known to be handled.
func (c *poisonRun) awaitOtherPartitions(ctx context.Context, transaction string) {
	id, _ := gtid.Parse(transaction)
	for deadline := time.Now().Add(c.checkpointDelay()); time.Now().Before(deadline); {
		refused := c.status.Halt != nil && rejectedByKafka(c.status.Halt)
		stored, err := gtid.ParseSet(c.status.Checkpoint.GTIDSet)
		if !refused || err != nil || stored.Contains(id) || c.refreshStatus(ctx) != nil {
			return
		}
	}
}

// appendDiscardedIDs appends to ids the rows of the list n that this run has discarded. A discarded row is on the list
// of changed rows if the operator has updated it, but the update did not make it publishable.
func (c *poisonRun) appendDiscardedIDs(n *rowlist.TableRows, ids []string) []string {
	for _, r := range c.discardedRows {
		if r.Table == n.Table && n.IDs[r.ID] > 0 && !slices.Contains(ids, r.ID) {
			ids = append(ids, r.ID)
		}
	}
	return ids
}

// countProcessed returns how many of a permit's rows, from the first on, the relay is known to have moved past.
func (c *poisonRun) countProcessed(rows permit.Rows) (n int) {
	// If the relay has halted at a counted row and no topic is stalled, it has handled all rows before that row.
	if halt := c.status.Halt; halt != nil && c.status.Stall == nil {
		if at := c.count.Rows.Index(halt.Position); at >= 0 {
			// at is an index into the whole count, of which rows is a contiguous part. Convert it to a number of those rows.
			return min(max(at-c.count.Rows.Index(rows[0].Position()), 0), len(rows))
		}
	}

	// Otherwise, rely on the transactions that the checkpoint includes.
	stored, err := gtid.ParseSet(c.status.Checkpoint.GTIDSet)
	for ; err == nil && n < len(rows); n++ {
		if id, err := gtid.Parse(rows[n].GTID); err != nil || !stored.Contains(id) {
			break
		}
	}
	return n
}

// giveUpAll implements --give-up --all, which publishes the corrected rows and discards the other poison rows. It sends
// only one permit, from one count, so it cannot discard a row that the operator has not seen in the plan.
func (c *poisonRun) giveUpAll(ctx context.Context) error {
	halt := *c.status.Halt
	permitted, err := c.publishWithPermit(ctx, &halt)
	switch {
	case err != nil:
		return err
	// The permit was sent, and the relay has used it. In the next case, it was sent but had no effect.
	case permitted && c.unusedPermits == 0:
		return c.awaitBacklog(ctx)
	case permitted:
		return staysOpen("the relay has not moved past the first bad row; the reason is in the relay's log",
			c.currentHalt().Steps...)
	}

	// No permit was possible.
	why := "--all works only for rows read from the binlog that are rejected by a rule or a schema, " +
		"or that exceed a size limit which fix can read"
	if c.countErr != nil {
		why = fmt.Sprintf("the bad rows cannot be counted: %v", c.countErr)
	}
	steps := slices.Concat(c.bulkSteps(&halt), withoutGiveUpAll(c.currentHalt().Steps))
	return staysOpen("no rows were discarded: "+why, steps...)
}
