package loss

import (
	"fmt"
	"slices"
	"strings"

	"outbox-relay/internal/support/quote"
)

// When the audit finds rows that are missing from Kafka, it records a possible loss (the type Loss) with their ids.
// `fix` may be able to publish only some of those rows. It then dismisses that part of the loss, so that the problem
// lists only the rows that are still missing.
//
// A dismissal is sent to the relay as a single id, so PartID encodes the part as a string. For example, if the loss
// 1a2b3c4d has the rows 4..9 of shop.outbox, dismissing "1a2b3c4d shop.outbox 4..7" leaves the rows 8 and 9.

// shownItems is the largest number of ids or ranges that describeRemaining lists.
const shownItems = 5

// PartID returns the id that dismisses only the given rows of the loss with lossID. The function ID percent-encodes the
// table name, so a space in the name cannot be mistaken for a separator.
func PartID(lossID string, rows Rows) string {
	return lossID + " " + ID(rows.Table) + " " + rows.IDs.String()
}

// WithoutPart returns the list without the rows that partID, a result of PartID, identifies. The loss keeps its id. The
// boolean result reports whether any rows were removed.
//
// WithoutPart refuses to remove all remaining rows of a loss, because a loss without ids means that any row may be
// missing. It also refuses if the remaining ids would not fit into a checkpoint.
func WithoutPart(s List, partID string) (List, bool) {
	lossID, rest, _ := strings.Cut(partID, " ")
	table, list, _ := strings.Cut(rest, " ")
	ids, err := ParseIDs(list)
	at := slices.IndexFunc(s, func(l Loss) bool { return l.ID == lossID })
	if err != nil || at < 0 || !CanDismissPart(s[at]) {
		return s, false
	}

	var remaining []Rows
	for _, rows := range s[at].Rows {
		if ID(rows.Table) == table {
			rows.IDs = rows.IDs.without(ids)
		}
		if !rows.IDs.IsZero() {
			remaining = append(remaining, rows)
		}
	}
	if len(remaining) == 0 || countRows(remaining) == countRows(s[at].Rows) {
		return s, false
	}

	out := slices.Clone(s)
	out[at].Rows, out[at].Detail = remaining, describeRemaining(remaining)
	if out.storedIDBytes() > maxStoredIDBytes { // removing ids can split a range, which makes the text longer
		return s, false
	}
	return out, true
}

// CanDismissPart reports whether individual rows of l can be dismissed. That requires a loss from the audit that has
// the exact ids of all its missing rows. The ids of a table are not exact if they were widened to include other rows
// (Wide), or if there are none, which stands for all its rows.
func CanDismissPart(l Loss) bool {
	isInexact := func(r Rows) bool { return r.Wide || r.IDs.IsZero() }
	return l.Reason == Audit && len(l.Rows) > 0 && !slices.ContainsFunc(l.Rows, isInexact)
}

// without returns the ids of s that are not in other. Spans has the numeric ids as ranges, and Texts has all other ids.
// other.Absent returns the parts of a range that are not in other.
func (s IDs) without(other IDs) IDs {
	remaining := IDs{Texts: slices.DeleteFunc(slices.Clone(s.Texts), other.Has)}
	for _, idRange := range s.Spans {
		remaining.Spans = append(remaining.Spans, other.Absent(idRange).Spans...)
	}
	return remaining
}

// countRows returns the total number of ids in all the tables.
func countRows(named []Rows) (n int64) {
	for _, rows := range named {
		n += rows.IDs.Count()
	}
	return n
}

// storedIDBytes returns the total length of the ids of all losses, as a checkpoint stores them.
func (s List) storedIDBytes() (size int) {
	for _, l := range s {
		for _, rows := range l.Rows {
			size += len(rows.IDs.String())
		}
	}
	return size
}

// describeRemaining returns the new Detail of a loss after a partial dismissal. The previous Detail cannot be kept,
// because it mentions rows that have since been published.
func describeRemaining(remaining []Rows) string {
	items := strings.Split(remaining[0].IDs.String(), ",")
	shown := strings.Join(items[:min(len(items), shownItems)], ", ")
	if len(items) > shownItems || len(remaining) > 1 {
		shown += " and others"
	}

	return fmt.Sprintf("a repair has left %s that the audit found missing: %s id %.200s",
		quote.Count(countRows(remaining), "row"), remaining[0].Table, shown)
}
