package loss

import (
	"fmt"
	"slices"
	"strings"

	"outbox-relay/internal/support/quote"
)

// shownItems is how many ids or ranges of a table the detail of a narrowed loss lists.
const shownItems = 5

// PartID returns the id by which some of a loss's rows are dismissed.
func PartID(lossID string, rows Rows) string {
	return lossID + " " + ID(rows.Table) + " " + rows.IDs.String()
}

// WithoutPart returns the list without the rows of a PartID, and reports whether it had any. Their loss keeps its id.
// It also keeps its last rows, because a loss that names none stands for all.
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
	if out.storedIDBytes() > maxStoredIDBytes { // a range with holes is longer
		return s, false
	}
	return out, true
}

// CanDismissPart reports whether l names exactly the rows that the audit has found missing.
func CanDismissPart(l Loss) bool {
	isInexact := func(r Rows) bool { return r.Wide || r.IDs.IsZero() }
	return l.Reason == Audit && len(l.Rows) > 0 && !slices.ContainsFunc(l.Rows, isInexact)
}

func (s IDs) without(other IDs) IDs {
	remaining := IDs{Texts: slices.DeleteFunc(slices.Clone(s.Texts), other.Has)}
	for _, idRange := range s.Spans {
		remaining.Spans = append(remaining.Spans, other.Absent(idRange).Spans...)
	}
	return remaining
}

func countRows(named []Rows) (n int64) {
	for _, rows := range named {
		n += rows.IDs.Count()
	}
	return n
}

// storedIDBytes returns how many bytes the ids of all losses take.
func (s List) storedIDBytes() (size int) {
	for _, l := range s {
		for _, rows := range l.Rows {
			size += len(rows.IDs.String())
		}
	}
	return size
}

// describeRemaining returns the detail of a narrowed loss. The earlier one names rows that Kafka has now.
func describeRemaining(remaining []Rows) string {
	items := strings.Split(remaining[0].IDs.String(), ",")
	shown := strings.Join(items[:min(len(items), shownItems)], ", ")
	if len(items) > shownItems || len(remaining) > 1 {
		shown += " and others"
	}

	return fmt.Sprintf("a repair has left %s that the audit found missing: %s id %.200s",
		quote.Count(countRows(remaining), "row"), remaining[0].Table, shown)
}
