// Package gaps makes sure that no start and no change of rules passes over a row silently.
//
// The relay publishes a row only if the row's table has a rule when the binlog position passes the row, or if a
// snapshot finds the row in its table. A change can break both conditions. For example, an application deletes each
// row at once, and its rule is added five minutes late: the position is past those rows, and the table is empty.
//
// Account is called before every session, and records each such set of rows as a checkpoint.Gap. The relay examines the
// gaps in the background, and Conclude decides whether the evidence closes a gap or opens a possible loss. Both
// functions are pure. DESIGN.md explains why together they cover every row.
package gaps

import (
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/router"
)

const (
	// usualDelay is how long a row may be unpublished without counting as waiting. A rule that is narrowed on a busy
	// table always finds a few such rows, and the operator has asked to ignore them.
	usualDelay = 2 * time.Second
	// usualRestart is the same allowance for the rows that were committed while the relay was not running.
	usualRestart = 2 * time.Minute
)

// Change describes the rules of a session that is about to begin. All lists have tables and patterns.
type Change struct {
	Now       time.Time
	Tables    []string // those that have rules
	Narrowed  []string // those whose rules may ignore rows that the previous rules published
	Snapshots []string // the new ones that ask for a snapshot
	Elsewhere []string // those that other sources of the process publish from the same server
	// Offered are the results of Offers for those other sources.
	Offered []checkpoint.Gap
}

// Plan is what a session must read in addition to the binlog after its checkpoint.
type Plan struct {
	Snapshots []string
	// Inherited are the gaps of the rules that have moved to this source. The session reads their rows from the binlog.
	Inherited []checkpoint.Gap
}

// Added returns those of the tables that are new to c. At a first start, all of them are.
func Added(c *checkpoint.Checkpoint, tables []string) []string {
	if c.Time.IsZero() {
		return tables
	}
	return Outside(tables, c.Tables)
}

// Account updates the gaps, the retired tables and the possible losses of c for a change, and returns what the session
// must read. c.Tables must still have the tables of the previous session.
func Account(c *checkpoint.Checkpoint, change Change) (plan Plan) {
	// A rule can return to this source before the other source has continued it.
	added := Added(c, change.Tables)
	plan.Inherited = Inherited(slices.Concat(change.Offered, c.Gaps), added)
	plan.Snapshots = slices.Clone(change.Snapshots)
	for _, g := range plan.Inherited {
		plan.Snapshots = Outside(plan.Snapshots, g.Tables) // the snapshot would only publish the rows again
	}
	for _, g := range plan.Inherited {
		if g.NeedsSnapshot {
			plan.Snapshots = union(plan.Snapshots, g.Tables)
		}
	}

	moved := Offers(c, change.Tables, change.Elsewhere)
	removed := Outside(c.Tables, change.Tables, change.Elsewhere)
	reviseGaps(c, change)
	c.Gaps = append(c.Gaps, moved...)
	addGap(c, checkpoint.Gap{Cause: checkpoint.GapDeleted, Tables: plan.Snapshots, Until: change.Now.UTC()})

	waiting := checkpoint.Gap{Cause: checkpoint.GapWaiting, Tables: change.Narrowed, Until: waitingUntil(c, change.Now)}
	if c.Polling {
		waiting.Tables = union(waiting.Tables, removed)
	} else {
		retire(c, change, removed)
		waiting.After, waiting.Since = c.GTIDSet.Clone(), sinceOf(c)
		// During a stall, the binlog after the position also has published rows, so an INSERT there proves no loss.
		if c.Stalled != nil {
			waiting.Tables = union(waiting.Tables, removed)
		}
	}
	addGap(c, waiting)
	return plan
}

// Offers returns a gap for each rule that has moved from the source of c to another source, which has yet to continue
// it. tables are the tables of the source of c, and elsewhere those of the other sources. The result is the same before
// and after that source has started with its new rules, so the sources may start in any order.
func Offers(c *checkpoint.Checkpoint, tables, elsewhere []string) (offers []checkpoint.Gap) {
	if c.Polling { // the pending rows wait in their tables, where the other source finds them
		return nil
	}

	for _, g := range c.Gaps {
		if g.Cause == checkpoint.GapMoved && len(Outside(g.Tables, tables)) > 0 && len(Common(g.Tables, elsewhere)) > 0 {
			offers = append(offers, g)
		}
	}
	for _, table := range Outside(Common(c.Tables, elsewhere), tables) {
		offers = append(offers, checkpoint.Gap{
			Cause: checkpoint.GapMoved, Tables: []string{table}, After: c.GTIDSet.Clone(), Since: sinceOf(c),
			Until: c.Time, NeedsSnapshot: len(Common(awaitingSnapshot(c), []string{table})) > 0,
		})
	}
	return offers
}

// Inherited returns the parts of the offers that belong to the added tables.
func Inherited(offers []checkpoint.Gap, added []string) (inherited []checkpoint.Gap) {
	for _, g := range offers {
		if g.Tables = Common(g.Tables, added); g.Cause == checkpoint.GapMoved && len(g.Tables) > 0 {
			inherited = append(inherited, g)
		}
	}
	return inherited
}

// reviseGaps applies a change to the gaps of earlier sessions. It removes the moves, which Offers has carried over.
func reviseGaps(c *checkpoint.Checkpoint, change Change) {
	earlier := c.Gaps
	c.Gaps = nil
	for _, g := range earlier {
		switch g.Cause {
		case checkpoint.GapMoved:
			// The rule has been removed from the other source too, so nobody is going to read the rows.
			if orphans := Outside(g.Tables, change.Tables, change.Elsewhere); len(orphans) > 0 {
				c.Losses = c.Losses.Add(Unwatched(g.Since, orphans...), change.Now)
			}
			continue
		case checkpoint.GapDeleted:
			// An abandoned snapshot is either a possible loss already, or is repeated by the other source.
			g.Tables = Outside(g.Tables, Outside(awaitingSnapshot(c), change.Tables))
		case checkpoint.GapWaiting:
		}
		addGap(c, g)
	}
}

// retire handles the tables that have lost their rules in binlog mode. The reader keeps looking for their INSERTs, and
// the first one becomes a possible loss. A table whose rows were all published causes no loss.
func retire(c *checkpoint.Checkpoint, change Change, removed []string) {
	c.Retired = union(Outside(c.Retired, change.Tables, change.Elsewhere), removed)
	if unread := Outside(awaitingSnapshot(c), change.Tables, change.Elsewhere); len(unread) > 0 {
		c.Losses = c.Losses.Add(Unwatched(time.Time{}, unread...), change.Now)
	}
}

// Unwatched returns the possible loss of the rows that some tables without a rule have received since a time.
func Unwatched(since time.Time, tables ...string) loss.Loss {
	return loss.Loss{
		Reason: loss.UnwatchedTable, From: since, Open: true, Tables: tables,
		Detail: "a table lost its rule before all of its rows were published",
	}
}

// waitingUntil returns the commit time up to which an unpublished row counts as waiting under the previous rules.
// A relay that stops with waiting rows saves its checkpoint, so c.Time is when those rules last ran, unless it crashed.
func waitingUntil(c *checkpoint.Checkpoint, now time.Time) time.Time {
	micros := max(c.Time.Add(-usualDelay).UnixMicro(), now.Add(-usualRestart).UnixMicro())
	if c.Stalled != nil {
		micros = max(micros, c.Stalled.LatestMicros)
	}
	// A checkpoint inside a snapshot records no stall, so any row up to its time may have been read during one.
	if c.Snapshot.Reading() {
		micros = max(micros, c.Time.UnixMicro())
	}
	return time.UnixMicro(micros).UTC()
}

// addGap adds g to c unless g has no rows. Gaps with the same cause are merged, so that the checkpoint stays small.
func addGap(c *checkpoint.Checkpoint, g checkpoint.Gap) {
	if len(g.Tables) == 0 || g.Since.After(g.Until) {
		return
	}

	i := slices.IndexFunc(c.Gaps, func(other checkpoint.Gap) bool { return other.Cause == g.Cause })
	if i < 0 {
		c.Gaps = append(c.Gaps, g)
		return
	}
	earlier := &c.Gaps[i]
	earlier.Tables, earlier.Until = union(earlier.Tables, g.Tables), g.Until
	if earlier.After != nil && g.After != nil { // the checkpoint may have been set back
		earlier.After = gtid.Intersect(earlier.After, g.After)
	}
}

func sinceOf(c *checkpoint.Checkpoint) time.Time { return c.Last.CommitTime().UTC() }

// awaitingSnapshot returns the tables that the snapshot of c has yet to finish.
func awaitingSnapshot(c *checkpoint.Checkpoint) []string {
	_, all := c.Snapshot.Only(func(string) bool { return false })
	return all
}

// Outside returns those of the names that no table or pattern in the lists covers.
func Outside(names []string, lists ...[]string) []string {
	all := slices.Concat(lists...)
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return router.Watches(all, name) })
}

// Common returns the names of each list that the other list covers. For app_%.outbox and app_1.outbox, that is
// app_1.outbox.
func Common(a, b []string) []string {
	within := func(names, list []string) []string {
		return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !router.Watches(list, name) })
	}
	return union(within(a, b), within(b, a))
}

func union(a, b []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}
