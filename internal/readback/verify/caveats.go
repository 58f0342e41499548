package verify

import (
	"fmt"
	"slices"

	"outbox-relay/internal/support/quote"
)

// caveats are what a report says besides its counts: notes for the operator, and why it proves less than was asked.
type caveats struct {
	*runParams

	notes              []string
	incompleteReasons  []string // see Report.Doubts
	incomplete         bool     // some selected rows could not be examined
	whyProgressUnknown string   // why it is not known whether the relay will publish a row
	relayHalts         bool     // the relay cannot pass a row in flight
}

func (c *caveats) addNote(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(c.notes, text) {
		c.notes = append(c.notes, text)
	}
}

// markIncomplete notes why some rows could not be examined.
func (c *caveats) markIncomplete(format string, args ...any) {
	c.markDeletedUnchecked(format, args...)
	if text := fmt.Sprintf(format, args...); !slices.Contains(c.incompleteReasons, text) {
		c.incompleteReasons = append(c.incompleteReasons, text)
	}
}

// markDeletedUnchecked is unproved for rows that are in neither a table nor a binlog that can be read.
func (c *caveats) markDeletedUnchecked(format string, args ...any) {
	c.addNote(format, args...)
	c.incomplete = true
}

// prematureReason returns Report.Premature, as far as the relay is the cause.
func (c *caveats) prematureReason() string {
	if c.relayHalts {
		return "the relay halts before it reaches all of the rows"
	}
	return c.whyProgressUnknown
}

// warnIfRelayHalts notes the first row in flight that the relay cannot pass.
func (c *caveats) warnIfRelayHalts(d *expectedSet) {
	if !c.relayHalts && d.routing.has(isPoison) && !d.routing.has(usesEarlierRules) && c.HaltsOnPoison(int(d.rec.Rule)) {
		c.relayHalts = true
		c.markIncomplete(`the relay halts at %s id %s, a %s; that row and all later rows wait until you resolve the halt; `+
			`see "outbox-relay status"`,
			d.rec.Table, d.id, d.detail)
	}
}

// warnAboutPartition notes the rows that would be lost with their partition.
func (c *caveats) warnAboutPartition(counts map[Status]int64) {
	if c.request.Partition == "" {
		return
	}
	if n := counts[InFlight]; n > 0 {
		c.markIncomplete("%s still in flight", quote.Counted(n, "row of the partition is", "rows of the partition are"))
	}
	if n := counts[Skipped] + counts[DeadLettered]; n > 0 {
		c.markIncomplete("%s failed; publish them, or delete them if you do not need them",
			quote.Counted(n, "row of the partition has", "rows of the partition have"))
	}
	if n := counts[Ignored]; n > 0 {
		c.addNote("%s no rule, and would be dropped without being published",
			quote.Counted(n, "row of the partition matches", "rows of the partition match"))
	}
}

// warnAboutUnmatchedIDs notes the ids that select nothing.
func (c *caveats) warnAboutUnmatchedIDs(found int64) {
	if absent := c.request.IDs.Count() - found; absent > 0 {
		c.markIncomplete("%d of the ids match no row that was read", absent)
	}
}

// warnAboutOlderRows says what became of the rows that the history does not cover.
func (c *caveats) warnAboutOlderRows(counts map[Status]int64) {
	const remedy = "; to publish such rows, use --strict with --repair"
	if n := counts[BeforeHistory]; n > 0 {
		c.markIncomplete("%s older than the stored rules, and may have been published in a different form"+remedy, rowsAre(n))
	}
	switch n := counts[BeforeStart]; {
	case n == 0, c.request.ID != "":
	case c.request.Partition != "":
		c.markIncomplete("%s never published to this cluster by the relay"+remedy,
			quote.Counted(n, "row of the partition was", "rows of the partition were"))
	default:
		c.addNote("%s from before the relay began to publish the table to this cluster"+remedy, rowsAre(n))
	}
}

func rowsAre(n int64) string {
	if n == 1 {
		return "1 row is"
	}
	return fmt.Sprintf("%d rows are", n)
}
