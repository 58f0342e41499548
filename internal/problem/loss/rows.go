package loss

import (
	"math"
	"slices"

	"outbox-relay/internal/support/quote"
)

// A possible loss (the type Loss) can identify its rows by id, so that `verify` and `fix` check only those rows. The
// ids are stored in the checkpoint, which must stay small. Dropping an id would hide a missing row, so this file widens
// a set that is too large instead: it fills the gaps between the ids, which shortens their text. For example,
// "1,3,5,900" becomes "1..5,900". A widened set has all the original rows, and also some rows that were never missing.

const (
	// maxStoredIDBytes limits the total length of the ids of all losses in a checkpoint.
	maxStoredIDBytes = 64 << 10
	// maxNamedTables is the largest number of tables for which one loss keeps ids.
	maxNamedTables = 200
	// maxPrintedFlagBytes is the length up to which the ids of a loss are included in a printed command.
	maxPrintedFlagBytes = 500
)

// Rows identifies some rows of one table.
type Rows struct {
	Table string `json:"table"`
	// Key has the names of the columns from which the ids are made. If Key is empty, an id is the value of the column
	// named id. In a table without that column, an id is the value of the single-column primary key, or else the row's
	// position in the binlog.
	Key []string `json:"key,omitempty"`
	IDs IDs      `json:"ids,omitzero"`
	// Wide is set if the exact ids could not be kept. IDs then either includes additional ids between the original ones,
	// or is empty, which means all rows of the table since the loss began.
	Wide bool `json:"wide,omitempty"`
	// Undated is set if the time of at least one row is unknown. If IDs is empty, rows are selected by their time, and
	// Undated makes the selection include the rows that have no time.
	Undated bool `json:"undated,omitempty"`
}

// RepairCommand returns the command that compares these rows with Kafka, and publishes each row whose record is missing
// or different, even if the row was skipped. The command is safe to run twice, and is safe for compacted topics.
func (r Rows) RepairCommand() string {
	return "outbox-relay verify" + r.verifyFlags() + " --from table --strict --repair"
}

// verifyFlags returns the flags that make `verify` select these rows. The result starts with a space.
func (r Rows) verifyFlags() string {
	flags := " --table " + quote.Shell(r.Table)
	if len(r.Key) > 0 {
		flags += " --key " + quote.Shell(ID(r.Key...))
	}
	return flags + " --ids " + quote.Shell(r.IDs.String())
}

// mergeRows combines the rows of two losses, with one element for each table. A loss with an empty list may affect any
// row, so the result is empty if either list is empty. The result is also empty if there are too many tables.
func mergeRows(a, b []Rows) []Rows {
	if len(a) == 0 || len(b) == 0 {
		return nil
	}

	all := slices.Clone(a)
	for _, next := range b {
		i := slices.IndexFunc(all, func(r Rows) bool { return r.Table == next.Table })
		if i < 0 {
			all = append(all, next)
		} else {
			all[i] = all[i].With(next)
		}
	}

	if len(all) > maxNamedTables {
		return nil
	}
	return all
}

// With returns the rows of both r and other, which must be of the same table. The result is widened if its ids are too
// many to store. If either side has no ids, or if their key columns differ, the result is Wide and has no ids.
func (r Rows) With(other Rows) Rows {
	r.Undated = r.Undated || other.Undated
	if r.IDs.IsZero() || other.IDs.IsZero() || !slices.Equal(r.Key, other.Key) {
		return Rows{Table: r.Table, Wide: true, Undated: r.Undated}
	}

	r.IDs = r.IDs.union(other.IDs)
	r.Wide = r.Wide || other.Wide
	return r.widenToFit(maxStoredIDBytes)
}

// widenToFit widens r until the text of its ids has at most size bytes, or until the ids are a single range. Each round
// joins ranges that are about twice as far apart as in the previous round, so the smallest gaps are filled first.
// IDs.Spans has the numeric ids as sorted ranges, and IDs.Texts has all other ids.
func (r Rows) widenToFit(size int) Rows {
	for step := uint64(2); len(r.IDs.String()) > size; step = min(step, math.MaxUint64/2)*2 + 1 {
		// Ids that are not numbers cannot be joined into ranges, so the result must cover all rows of the table.
		if len(r.IDs.Texts) > 0 {
			return Rows{Table: r.Table, Wide: true, Undated: r.Undated}
		}
		if len(r.IDs.Spans) == 1 {
			break
		}

		r.IDs.Spans = joinRanges(r.IDs.Spans, step)
		r.Wide = true
	}
	return r
}

// widenRowsToFit widens the rows of the losses in s, in place, so that their ids fit into a checkpoint. Older losses
// get the available space first. Even when no space is left, each loss may keep maxPrintedFlagBytes, divided among its
// tables, so that a list which is short enough for a printed command stays exact.
func (s List) widenRowsToFit() {
	room := maxStoredIDBytes
	for i := range s {
		rows := slices.Clone(s[i].Rows)
		for n := range rows {
			rows[n] = rows[n].widenToFit(max(room, maxPrintedFlagBytes/len(rows)))
			room -= len(rows[n].IDs.String())
		}
		s[i].Rows = rows
	}
}

// RowsByID returns the Rows of each loss that has any, by the id of the loss. A checkpoint stores them in this form.
func (s List) RowsByID() map[string][]Rows {
	rows := map[string][]Rows{}
	for _, l := range s {
		if len(l.Rows) > 0 {
			rows[l.ID] = l.Rows
		}
	}
	return rows
}
