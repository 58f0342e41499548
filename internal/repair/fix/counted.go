package fix

import (
	"context"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/badrows"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay"
)

// This file ends the halts of all rows that a rule or a schema rejects, with one permit for the relay.

const (
	// maxCompared bounds the ids in the SQL of one comparison.
	maxCompared = 10_000
	// maxUnused is how many permits may end nothing before a run takes the rows one by one. Release 0.7.0 ignores them.
	maxUnused = 2
)

// counting is the part of a run that uses permits.
type counting struct {
	count     *badrows.Count // nil before the first, and after a permit
	countErr  error
	unused    int  // permits
	resumes   bool // an earlier permit has published rows of this incident
	uncounted int  // halts

	published map[badrows.Insert]bool // by the relay, during this run
	delivered badrows.Rows
}

// countedAt returns the index of a halt's row in c.count, or -1 if no permit can end that halt. Kafka's refusals are
// not counted, and neither are rows from a table, which a retry reads again.
func (c *corrections) countedAt(ctx context.Context, halt *relay.HaltStatus) int {
	id, err := gtid.Parse(halt.GTID)
	if err != nil || c.countErr != nil || c.unused == maxUnused {
		return -1
	}

	if c.count == nil || !c.count.Through.Contains(id) {
		defer c.Operator.ShowProgress("counting the bad rows after the halt")()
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
	c.sayCount(at)
	if c.count.Rows[at].State.IsLost() && !c.GiveUp {
		return false, nil
	}

	if err := c.consultKafka(ctx, at); err != nil {
		return false, err
	}
	permit, ahead := c.count.Permit(at, c.GiveUp)
	if !c.agreed {
		if err := c.agree(ctx, "%s", planOf(ahead, c.count.Rows[at+len(ahead):])); err != nil {
			return false, err
		}
	}

	defer func() { c.count = nil }()
	if err := c.Relay.Permit(halt.Position, permit); err != nil {
		return false, err
	}
	err := c.follow(ctx, halt, ahead)
	if ctx.Err() != nil {
		c.say("The relay goes on with that plan.")
	}
	return true, err
}

// consultKafka finds the corrected rows that replay has already published. It refuses a row whose new topic does not
// exist, since the relay would stall with that version even if the row is corrected again.
//
// A record from an earlier permit does not count. After a crash the relay repeats the earlier rows of its key, so it
// has to repeat that one too.
func (c *corrections) consultKafka(ctx context.Context, at int) error {
	rows := c.count.Rows
	found, _ := c.compareCounted(ctx, rows[at:].In(badrows.Corrected), false) // a permit needs no Read on the topics

	for i := at; i < len(rows); i++ {
		switch f, compared := found[rows[i].Insert]; {
		case f.NoTopic:
			why := fmt.Sprintf("the corrected row %s of %s is for topic %s, which does not exist", f.ID, f.Table, f.Topic)
			steps := problem.Hint("create that topic, or correct the row again")
			return staysOpen(why, append(steps, c.halt().Steps...)...)
		case compared && f.Status == verify.Delivered && !f.Relayed && !c.count.Resumes:
			rows[i].State = badrows.Sent
		}
	}
	return ctx.Err()
}

// compareCounted returns what Kafka has of some corrected rows, also with an error. It may mark them, but never
// publishes one.
func (c *corrections) compareCounted(
	ctx context.Context, rows badrows.Rows, marks bool,
) (map[badrows.Insert]verify.Finding, error) {
	found := map[badrows.Insert]verify.Finding{}
	for some := range slices.Chunk(rows, maxCompared) {
		inserts := map[rowID]badrows.Insert{}
		for _, r := range some {
			if r.Key == "" || len(loss.Values(r.Key)) == 1 { // a finding spells a longer key otherwise
				inserts[newRowID(r.Table, loss.Values(r.ID)[0])] = r.Insert
			}
		}

		q := namedRequest(some.ByTable()...)
		q.PastInserts, q.Marks, q.List = true, marks, verify.Statuses()
		q.Halted.Since = time.UnixMicro(some[0].CommitMicros)
		r, err := c.compare(ctx, q)
		if err != nil {
			return found, err
		}

		err = r.Each(ctx, func(f verify.Finding) error {
			if insert, named := inserts[newRowID(f.Table, f.ID)]; named {
				found[insert] = f
			}
			return nil
		})
		if err == nil && marks {
			err = c.mark(ctx, r)
		}
		r.Close()
		if err != nil {
			return found, err
		}
	}
	return found, nil
}

// follow waits until the relay is done with the rows of a permit, and settles those that it has passed.
func (c *corrections) follow(ctx context.Context, from *relay.HaltStatus, rows badrows.Rows) error {
	stopped := c.awaitRow(ctx, &relay.HaltStatus{GTID: rows[len(rows)-1].GTID})
	if stopped == nil {
		stopped = c.awaitEarlierRows(ctx)
	}
	if halt := c.status.Halt; halt != nil && halt.Position == from.Position {
		c.unused++
		return stopped
	}
	c.result.GaveUp = c.result.GaveUp || len(rows.In(badrows.StillBad, badrows.Gone)) > 0
	c.haltedSince(time.UnixMicro(rows[0].CommitMicros))
	c.resumes = c.resumes || c.count.Resumes

	found, err := c.compareCounted(ctx, rows.In(badrows.Corrected, badrows.Sent), true)
	if err != nil && ctx.Err() == nil {
		c.say("Warning: cannot read back or mark the corrected rows: %v.", err)
	}

	if err := c.refresh(ctx); err != nil { // a halt is shown before the position is stored
		return err
	}

	var published badrows.Rows
	passed := c.passedOf(rows)
	for i, r := range rows {
		f, compared := found[r.Insert]
		delivered := i < passed || compared && f.Status == verify.Delivered
		if r.State == badrows.Corrected && delivered && !c.published[r.Insert] {
			c.published[r.Insert] = true
			published = append(published, r)
		}
	}
	c.sayPassed(published, rows[:passed].In(badrows.StillBad, badrows.Gone))

	c.result.Published += int64(len(published))
	c.delivered = slices.Concat(c.delivered, published, rows.In(badrows.Sent))
	c.only = outboxread.NewNamed(c.delivered.ByTable()...)
	if len(published) == len(rows.In(badrows.Corrected)) && isOpen(stopped) {
		return nil // another topic's stall keeps the checkpoint back
	}
	return stopped
}

// passedOf returns how many of some rows the relay is known to have passed.
func (c *corrections) passedOf(rows badrows.Rows) (n int) {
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

func (c *corrections) sayPassed(published, dropped badrows.Rows) {
	switch len(published) {
	case 0:
	case 1:
		c.say("Published the corrected row %s of %s.", published[0].ID, published[0].Table)
	default:
		c.say("Published %s.", quote.Count(len(published), "corrected row"))
	}
	if len(dropped) > 0 {
		c.say("Dropped %s; the relay's log has the ids.", quote.Count(len(dropped), "row"))
	}
	if len(dropped.In(badrows.StillBad)) > 0 {
		c.say("The rows that are still bad stay in their tables until you delete them.")
	}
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
		return staysOpen("the relay has not passed the first row, and its log says why", c.halt().Steps...)
	}

	why := "--all takes only rows of the binlog that a rule or a schema rejects"
	if c.countErr != nil {
		why = fmt.Sprintf("the bad rows cannot be counted: %v", c.countErr)
	}
	return staysOpen("nothing was given up: "+why, slices.Concat(c.stepsForAll(&halt), c.halt().Steps)...)
}
