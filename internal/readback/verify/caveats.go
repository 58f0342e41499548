package verify

import (
	"fmt"
	"slices"

	"outbox-relay/internal/support/quote"
)

// A report that counts no missing rows is misleading if some rows could not be examined, for example because the binlog
// was purged. This file collects those qualifications while a comparison runs, and run.join copies them into the
// Report. There are three kinds:
//   - A note is only information for the operator.
//   - An incomplete report may not cover all of the selected rows. The verify command then exits with code 6.
//   - A premature report was made while it is not known whether the relay will still publish some rows.

// caveats collects the notes and qualifications of one comparison.
type caveats struct {
	*runParams

	notes             []string // for the operator, without duplicates
	incompleteReasons []string // the notes that markIncomplete has added
	incomplete        bool     // some selected rows could not be examined
	// whyProgressUnknown says why rows in flight cannot be told from lost rows, and is empty if they can. If it is set, a
	// row without a record is reported as unknown instead of missing.
	whyProgressUnknown string
	relayHalts         bool // the relay will halt before it has published all rows in flight
}

// addNote adds a note, unless the same text was added before.
func (c *caveats) addNote(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(c.notes, text) {
		c.notes = append(c.notes, text)
	}
}

// markIncomplete marks the report as incomplete, and adds the reason both as a note and to incompleteReasons.
func (c *caveats) markIncomplete(format string, args ...any) {
	c.markDeletedUnchecked(format, args...)
	if text := fmt.Sprintf(format, args...); !slices.Contains(c.incompleteReasons, text) {
		c.incompleteReasons = append(c.incompleteReasons, text)
	}
}

// markDeletedUnchecked marks the report as incomplete because deleted rows may exist that no readable binlog contains.
// The reason is only added as a note. It stays out of incompleteReasons, because fix has another way to rule out
// deleted rows (Report.UnverifiedTables).
func (c *caveats) markDeletedUnchecked(format string, args ...any) {
	c.addNote(format, args...)
	c.incomplete = true
}

// prematureReason returns the value of Report.PrematureReason if the relay's state is the cause, and otherwise "".
func (c *caveats) prematureReason() string {
	if c.relayHalts {
		return "the relay halts before it reaches all of the rows"
	}
	return c.whyProgressUnknown
}

// warnIfRelayHalts takes the expected records of a row that the relay has not published yet. If the row is a poison row
// that will halt the relay, the report is marked as incomplete. Only the first such row is reported.
func (c *caveats) warnIfRelayHalts(d *expectedSet) {
	// The relay will apply today's rules to the row, so a record that is poison under earlier rules does not count. The
	// poison policy of the row's rule must be to halt.
	if !c.relayHalts && d.routing.has(isPoison) && !d.routing.has(usesEarlierRules) && c.HaltsOnPoison(int(d.rec.Rule)) {
		c.relayHalts = true
		c.markIncomplete(`the relay halts at %s id %s, a %s; that row and all later rows wait until you resolve the halt; `+
			`see "outbox-relay status"`,
			d.rec.Table, d.id, d.detail)
	}
}

// warnAboutPartition applies when the request checks whether a MySQL table partition can be dropped. It reports the
// unpublished rows that would be lost with the partition. counts has the number of rows of each status.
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

// warnAboutUnmatchedIDs marks the report as incomplete if the request lists more ids than the number of rows found.
// found is that number of rows.
func (c *caveats) warnAboutUnmatchedIDs(found int64) {
	if absent := c.request.IDs.Count() - found; absent > 0 {
		c.markIncomplete("%d of the ids match no row that was read", absent)
	}
}

// warnAboutOlderRows reports the absent rows that are older than the stored rule history, or older than the relay's
// first start. The relay was not meant to publish the latter, so they make the report incomplete only if their table
// partition is to be dropped.
func (c *caveats) warnAboutOlderRows(counts map[Status]int64) {
	const remedy = "; to publish such rows, use --strict with --repair"
	if n := counts[BeforeHistory]; n > 0 {
		c.markIncomplete("%s older than the stored rules, and may have been published in a different form"+remedy, rowsAre(n))
	}

	switch n := counts[BeforeStart]; {
	case n == 0, c.isTrace():
		// A trace shows the status of each row anyway.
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
