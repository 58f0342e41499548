package fix

import (
	"context"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/poisonrows"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/relay"
)

// This file ends the halts of all rows that a rule, a schema or a size limit rejects, with one permit for the relay.

const (
	// maxComparedIDs bounds the ids in the SQL of one comparison.
	maxComparedIDs = 10_000
	// maxUnusedPermits is how many permits may end nothing before a run takes the rows one by one. Release 0.7.0 ignores them.
	maxUnusedPermits = 2
)

// permitState is the part of a run that uses permits.
type permitState struct {
	count                *poisonrows.Count // nil before the first, and after a permit
	countErr             error
	unusedPermits        int  // permits
	resumesEarlierPermit bool // an earlier permit has published rows of this incident
	uncountedHalts       int  // halts

	published                    map[poisonrows.Insert]bool // by the relay, during this run
	deliveredRows, discardedRows poisonrows.Rows
}

// indexOfHaltedRow returns the index of a halt's row in c.count, or -1 if no permit can end that halt. Kafka's other refusals
// are not counted, and neither are rows from a table, which a retry reads again.
func (c *poisonRun) indexOfHaltedRow(ctx context.Context, halt *relay.HaltStatus) int {
	id, err := gtid.Parse(halt.GTID)
	if err != nil || c.countErr != nil || c.unusedPermits == maxUnusedPermits {
		return -1
	}

	if c.count == nil || !c.count.Through.Contains(id) {
		defer c.Operator.ShowProgress("counting the bad rows that follow the halt")()
		if c.count, c.countErr = c.Source.CountPoisonRows(ctx); c.countErr != nil {
			return -1
		}
	}

	at := c.count.Rows.Index(halt.Position)
	if at < 0 || string(c.count.Rows[at].Reason) != halt.PoisonReason {
		return -1
	}
	return at
}

// publishWithPermit gives the relay a permit from the row of its halt on, and reports whether it has. The relay has then
// passed those rows, or has halted again.
func (c *poisonRun) publishWithPermit(ctx context.Context, halt *relay.HaltStatus) (bool, error) {
	at := c.indexOfHaltedRow(ctx, halt)
	if at < 0 {
		return false, ctx.Err()
	}
	first := c.count.FirstWaitingIndex(at)
	c.printCount(c.count, first, "cannot be published as inserted")
	if len(c.count.Rows[first:at+1].Lost()) > 0 && !c.All {
		return false, nil
	}

	if err := c.checkCorrectedInKafka(ctx, first); err != nil {
		return false, err
	}
	permit, ahead := c.count.BuildPermit(first, c.All)
	if !c.correctionsConfirmed {
		plan := describePermitPlan(ahead, c.count.Rows[first+len(ahead):]) + c.stallDuplicatesWarning()
		if problem.TopicCanHelp(halt.PoisonReason) {
			plan += "; " + duplicatesWarning + " once"
		}
		if err := c.confirm(ctx, "%s", plan); err != nil {
			return false, err
		}
	}

	defer func() { c.count = nil }()
	if err := c.Relay.Permit(halt.Position, permit); err != nil {
		return false, err
	}
	err := c.verifyPermit(ctx, halt, ahead)
	if ctx.Err() != nil {
		c.printf("The relay will continue with this plan even though fix was interrupted.")
	}
	return true, err
}

// firstOversizedRow returns the first row that keeps a permit from ending a halt at an oversized row, or nil.
func (c *poisonRun) firstOversizedRow(halt *relay.HaltStatus) *poisonrows.Row {
	if c.count == nil {
		return nil
	}
	at := c.count.Rows.Index(halt.Position)
	if at < 0 || c.count.Rows[at].Reason != poisonrows.TooLarge {
		return nil
	}

	if lost := c.count.Rows[c.count.FirstWaitingIndex(at) : at+1].Lost(); len(lost) > 0 {
		return &lost[0]
	}
	return nil
}

// checkCorrectedInKafka finds the corrected rows that replay has already published. It refuses a row whose new topic does not
// exist, since the relay would stall with that version even if the row is corrected again.
//
// A record from an earlier permit does not count. After a crash the relay repeats the earlier rows of its key, so it
// has to repeat that one too.
func (c *poisonRun) checkCorrectedInKafka(ctx context.Context, at int) error {
	rows := c.count.Rows
	found, _ := c.compareCorrectedRows(ctx, rows[at:].In(poisonrows.Corrected), false) // a permit needs no Read on the topics

	for i := at; i < len(rows); i++ {
		switch f, compared := found[rows[i].Insert]; {
		case f.NoTopic:
			return missingTopicError(&rows[i], &f, c.currentHalt().Steps)
		case compared && isRepaired(&f) && !c.count.ResumesPermit:
			rows[i].State = poisonrows.AlreadyPublished
		}
	}
	return ctx.Err()
}

// verifyPermit waits until the relay is done with the rows of a permit, and settles those that it has passed.
func (c *poisonRun) verifyPermit(ctx context.Context, from *relay.HaltStatus, rows poisonrows.Rows) error {
	stopped := c.awaitRow(ctx, &relay.HaltStatus{GTID: rows[len(rows)-1].GTID})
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

	found, err := c.compareCorrectedRows(ctx, rows.In(poisonrows.Corrected, poisonrows.AlreadyPublished), !c.skipRereadsPermitRows(ctx))
	if err != nil && ctx.Err() == nil {
		c.printf("Warning: could not verify the delivery of the corrected rows, or could not mark them: %v.", err)
	}

	if err := c.refreshStatus(ctx); err != nil { // a halt is shown before the position is stored
		return err
	}

	var published poisonrows.Rows
	processed := c.countProcessed(rows)
	for i, r := range rows {
		f, compared := found[r.Insert]
		delivered := i < processed || compared && f.Status == verify.Delivered
		if r.State == poisonrows.Corrected && delivered && !c.published[r.Insert] {
			c.published[r.Insert] = true
			published = append(published, r)
		}
	}
	c.printPublishedAndDiscarded(published, rows[:processed].Lost())

	c.rememberPublished(published)
	c.discardedRows = append(c.discardedRows, rows[:processed].Lost()...)
	c.result.Published += int64(len(published))
	c.addDiscarded(int64(len(rows[:processed].Lost())))
	c.deliveredRows = slices.Concat(c.deliveredRows, published, rows.In(poisonrows.AlreadyPublished))
	c.cleanupRows = outboxread.NewIDSelection(c.deliveredRows.ByTable()...)
	if len(published) == len(rows.In(poisonrows.Corrected)) && isOpenError(stopped) {
		return nil // another topic's stall keeps the checkpoint back
	}
	return stopped
}

// permitWasUnused reports whether the relay has halted without using a permit. Kafka may then refuse any of its rows first.
func (c *poisonRun) permitWasUnused(from *relay.HaltStatus, rows poisonrows.Rows) bool {
	halt := c.status.Halt
	if halt == nil {
		return false
	}
	at := rows.Index(halt.Position)
	refused := at >= 0 && rows[at].Reason == poisonrows.TooLarge
	return refused || halt.Position == from.Position
}

// awaitOtherPartitions follows a halt that Kafka has caused, which is shown while earlier rows are still on their way.
// It waits a little for the checkpoint to contain a transaction. It never will if the refused row is part of that.
func (c *poisonRun) awaitOtherPartitions(ctx context.Context, transaction string) {
	id, _ := gtid.Parse(transaction)
	for deadline := time.Now().Add(c.checkpointDelay()); time.Now().Before(deadline); {
		refused := c.status.Halt != nil && problem.TopicCanHelp(c.status.Halt.PoisonReason)
		stored, err := gtid.ParseSet(c.status.Checkpoint.GTIDSet)
		if !refused || err != nil || stored.Contains(id) || c.refreshStatus(ctx) != nil {
			return
		}
	}
}

// appendDiscardedIDs adds those of a list's ids that this run has given up. A correction that was not enough has listed them.
func (c *poisonRun) appendDiscardedIDs(n *rowlist.TableRows, ids []string) []string {
	for _, r := range c.discardedRows {
		if r.Table == n.Table && n.IDs[r.ID] > 0 && !slices.Contains(ids, r.ID) {
			ids = append(ids, r.ID)
		}
	}
	return ids
}

// countProcessed returns how many of some rows the relay is known to have passed.
func (c *poisonRun) countProcessed(rows poisonrows.Rows) (n int) {
	if halt := c.status.Halt; halt != nil && c.status.Stall == nil {
		if at := c.count.Rows.Index(halt.Position); at >= 0 {
			return min(max(at-c.count.Rows.Index(rows[0].Position()), 0), len(rows))
		}
	}

	stored, err := gtid.ParseSet(c.status.Checkpoint.GTIDSet)
	for ; err == nil && n < len(rows); n++ {
		if id, err := gtid.Parse(rows[n].GTID); err != nil || !stored.Contains(id) {
			break
		}
	}
	return n
}

// giveUpAll implements --give-up --all. It uses one count, so it drops no row that its plan has not had.
func (c *poisonRun) giveUpAll(ctx context.Context) error {
	halt := *c.status.Halt
	permitted, err := c.publishWithPermit(ctx, &halt)
	switch {
	case err != nil:
		return err
	case permitted && c.unusedPermits == 0:
		return c.awaitBacklog(ctx)
	case permitted:
		return staysOpen("the relay has not moved past the first bad row; the reason is in the relay's log",
			c.currentHalt().Steps...)
	}

	why := "--all works only for rows read from the binlog that are rejected by a rule or a schema, " +
		"or that exceed a size limit which fix can read"
	if c.countErr != nil {
		why = fmt.Sprintf("the bad rows cannot be counted: %v", c.countErr)
	}
	steps := slices.Concat(c.bulkSteps(&halt), withoutGiveUpAll(c.currentHalt().Steps))
	return staysOpen("no rows were discarded: "+why, steps...)
}
