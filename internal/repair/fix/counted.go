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
	// maxCompared bounds the ids in the SQL of one comparison.
	maxCompared = 10_000
	// maxUnused is how many permits may end nothing before a run takes the rows one by one. Release 0.7.0 ignores them.
	maxUnused = 2
)

// counting is the part of a run that uses permits.
type counting struct {
	count     *poisonrows.Count // nil before the first, and after a permit
	countErr  error
	unused    int  // permits
	resumes   bool // an earlier permit has published rows of this incident
	uncounted int  // halts

	published          map[poisonrows.Insert]bool // by the relay, during this run
	delivered, dropped poisonrows.Rows
}

// countedAt returns the index of a halt's row in c.count, or -1 if no permit can end that halt. Kafka's other refusals
// are not counted, and neither are rows from a table, which a retry reads again.
func (c *corrections) countedAt(ctx context.Context, halt *relay.HaltStatus) int {
	id, err := gtid.Parse(halt.GTID)
	if err != nil || c.countErr != nil || c.unused == maxUnused {
		return -1
	}

	if c.count == nil || !c.count.Through.Contains(id) {
		defer c.Operator.ShowProgress("counting the bad rows that follow the halt")()
		if c.count, c.countErr = c.Source.CountBadRows(ctx); c.countErr != nil {
			return -1
		}
	}

	at := c.count.Rows.Index(halt.Position)
	if at < 0 || string(c.count.Rows[at].Reason) != halt.PoisonReason {
		return -1
	}
	return at
}

// passCounted gives the relay a permit from the row of its halt on, and reports whether it has. The relay has then
// passed those rows, or has halted again.
func (c *corrections) passCounted(ctx context.Context, halt *relay.HaltStatus) (bool, error) {
	at := c.countedAt(ctx, halt)
	if at < 0 {
		return false, ctx.Err()
	}
	first := c.count.FirstWaitingIndex(at)
	c.sayCount(c.count, first, "cannot be published as inserted")
	if len(c.count.Rows[first:at+1].Lost()) > 0 && !c.All {
		return false, nil
	}

	if err := c.consultKafka(ctx, first); err != nil {
		return false, err
	}
	permit, ahead := c.count.BuildPermit(first, c.All)
	if !c.agreed {
		plan := planOf(ahead, c.count.Rows[first+len(ahead):]) + c.repeatsInStall()
		if problem.TopicCanHelp(halt.PoisonReason) {
			plan += "; " + repeatsOthers + " once"
		}
		if err := c.agree(ctx, "%s", plan); err != nil {
			return false, err
		}
	}

	defer func() { c.count = nil }()
	if err := c.Relay.Permit(halt.Position, permit); err != nil {
		return false, err
	}
	err := c.follow(ctx, halt, ahead)
	if ctx.Err() != nil {
		c.say("The relay will continue with this plan even though fix was interrupted.")
	}
	return true, err
}

// stillTooLarge returns the first row that keeps a permit from ending a halt at an oversized row, or nil.
func (c *corrections) stillTooLarge(halt *relay.HaltStatus) *poisonrows.Row {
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

// consultKafka finds the corrected rows that replay has already published. It refuses a row whose new topic does not
// exist, since the relay would stall with that version even if the row is corrected again.
//
// A record from an earlier permit does not count. After a crash the relay repeats the earlier rows of its key, so it
// has to repeat that one too.
func (c *corrections) consultKafka(ctx context.Context, at int) error {
	rows := c.count.Rows
	found, _ := c.compareCounted(ctx, rows[at:].In(poisonrows.Corrected), false) // a permit needs no Read on the topics

	for i := at; i < len(rows); i++ {
		switch f, compared := found[rows[i].Insert]; {
		case f.NoTopic:
			return lacksTopic(&rows[i], &f, c.halt().Steps)
		case compared && byCommand(&f) && !c.count.ResumesPermit:
			rows[i].State = poisonrows.AlreadyPublished
		}
	}
	return ctx.Err()
}

// follow waits until the relay is done with the rows of a permit, and settles those that it has passed.
func (c *corrections) follow(ctx context.Context, from *relay.HaltStatus, rows poisonrows.Rows) error {
	stopped := c.awaitRow(ctx, &relay.HaltStatus{GTID: rows[len(rows)-1].GTID})
	if stopped == nil {
		stopped = c.awaitEarlierRows(ctx)
	}
	if c.isUnused(from, rows) {
		c.unused++
		return stopped
	}
	c.awaitOtherPartitions(ctx, rows[len(rows)-1].GTID)

	c.result.GaveUp = c.result.GaveUp || len(rows.Lost()) > 0
	c.haltedSince(time.UnixMicro(rows[0].CommitMicros))
	c.resumes = c.resumes || c.count.ResumesPermit

	found, err := c.compareCounted(ctx, rows.In(poisonrows.Corrected, poisonrows.AlreadyPublished), !c.rereadsAll(ctx))
	if err != nil && ctx.Err() == nil {
		c.say("Warning: could not verify the delivery of the corrected rows, or could not mark them: %v.", err)
	}

	if err := c.refresh(ctx); err != nil { // a halt is shown before the position is stored
		return err
	}

	var published poisonrows.Rows
	passed := c.passedOf(rows)
	for i, r := range rows {
		f, compared := found[r.Insert]
		delivered := i < passed || compared && f.Status == verify.Delivered
		if r.State == poisonrows.Corrected && delivered && !c.published[r.Insert] {
			c.published[r.Insert] = true
			published = append(published, r)
		}
	}
	c.sayPassed(published, rows[:passed].Lost())

	c.noteStoodIn(published)
	c.dropped = append(c.dropped, rows[:passed].Lost()...)
	c.result.Published += int64(len(published))
	c.noteDiscarded(int64(len(rows[:passed].Lost())))
	c.delivered = slices.Concat(c.delivered, published, rows.In(poisonrows.AlreadyPublished))
	c.only = outboxread.NewIDSelection(c.delivered.ByTable()...)
	if len(published) == len(rows.In(poisonrows.Corrected)) && isOpen(stopped) {
		return nil // another topic's stall keeps the checkpoint back
	}
	return stopped
}

// isUnused reports whether the relay has halted without using a permit. Kafka may then refuse any of its rows first.
func (c *corrections) isUnused(from *relay.HaltStatus, rows poisonrows.Rows) bool {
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
func (c *corrections) awaitOtherPartitions(ctx context.Context, transaction string) {
	id, _ := gtid.Parse(transaction)
	for deadline := time.Now().Add(c.settling()); time.Now().Before(deadline); {
		refused := c.status.Halt != nil && problem.TopicCanHelp(c.status.Halt.PoisonReason)
		stored, err := gtid.ParseSet(c.status.Checkpoint.GTIDSet)
		if !refused || err != nil || stored.Contains(id) || c.refresh(ctx) != nil {
			return
		}
	}
}

// withDropped adds those of a list's ids that this run has given up. A correction that was not enough has listed them.
func (c *corrections) withDropped(n *rowlist.TableRows, ids []string) []string {
	for _, r := range c.dropped {
		if r.Table == n.Table && n.IDs[r.ID] > 0 && !slices.Contains(ids, r.ID) {
			ids = append(ids, r.ID)
		}
	}
	return ids
}

// passedOf returns how many of some rows the relay is known to have passed.
func (c *corrections) passedOf(rows poisonrows.Rows) (n int) {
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

// giveUpCounted implements --give-up --all. It uses one count, so it drops no row that its plan has not had.
func (c *corrections) giveUpCounted(ctx context.Context) error {
	halt := *c.status.Halt
	permitted, err := c.passCounted(ctx, &halt)
	switch {
	case err != nil:
		return err
	case permitted && c.unused == 0:
		return c.awaitBacklog(ctx)
	case permitted:
		return staysOpen("the relay has not moved past the first bad row; the reason is in the relay's log",
			c.halt().Steps...)
	}

	why := "--all works only for rows read from the binlog that are rejected by a rule or a schema, " +
		"or that exceed a size limit which fix can read"
	if c.countErr != nil {
		why = fmt.Sprintf("the bad rows cannot be counted: %v", c.countErr)
	}
	steps := slices.Concat(c.stepsForAll(&halt), withoutGiveUpAll(c.halt().Steps))
	return staysOpen("no rows were discarded: "+why, steps...)
}
