package loss

import (
	"math"
	"slices"

	"outbox-relay/internal/support/quote"
)

const (
	// maxStoredIDBytes bounds the ids of all losses in a checkpoint, in bytes.
	maxStoredIDBytes = 64 << 10
	// maxNamedTables is how many tables' rows a loss can name.
	maxNamedTables = 200
	// maxPrintedFlagBytes is the length in bytes up to which a command lists the ids of a loss.
	maxPrintedFlagBytes = 500
)

// Rows names rows of one table.
type Rows struct {
	Table string `json:"table"`
	// Key are the columns of the ids. Without it, an id is the column id, or else a primary key of one column, or else
	// the row's position in the binlog.
	Key []string `json:"key,omitempty"`
	IDs IDs      `json:"ids,omitzero"`
	// Wide is set if the ids were too many to keep. IDs then has others between them, or is empty and stands for all rows
	// since the loss began.
	Wide bool `json:"wide,omitempty"`
	// Undated is set if one of the rows has no time.
	Undated bool `json:"undated,omitempty"`
}

// RepairCommand returns the command that publishes those of the rows that are missing or different in Kafka, even if
// they were skipped. It is safe to run twice, and on compacted topics.
func (r Rows) RepairCommand() string {
	return "outbox-relay verify" + r.verifyFlags() + " --from table --strict --repair"
}

func (r Rows) verifyFlags() string {
	flags := " --table " + quote.Shell(r.Table)
	if len(r.Key) > 0 {
		flags += " --key " + quote.Shell(ID(r.Key...))
	}
	return flags + " --ids " + quote.Shell(r.IDs.String())
}

// mergeRows returns the rows of both lists. An empty list stands for any rows.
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

// With returns the rows of r and other, which are of the same table. It widens them if they are too many to store.
func (r Rows) With(other Rows) Rows {
	r.Undated = r.Undated || other.Undated
	if r.IDs.IsZero() || other.IDs.IsZero() || !slices.Equal(r.Key, other.Key) {
		return Rows{Table: r.Table, Wide: true, Undated: r.Undated}
	}
	r.IDs = r.IDs.union(other.IDs)
	r.Wide = r.Wide || other.Wide
	return r.widenToFit(maxStoredIDBytes)
}

// widenToFit widens r until its ids fit into some bytes, or are one span. The smallest gaps close first.
func (r Rows) widenToFit(size int) Rows {
	for step := uint64(2); len(r.IDs.String()) > size; step = min(step, math.MaxUint64/2)*2 + 1 {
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

// widenRowsToFit widens the rows that do not fit into a checkpoint. Those that a command can list are always kept.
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

// RowsByID returns the rows of the losses that name theirs.
func (s List) RowsByID() map[string][]Rows {
	rows := map[string][]Rows{}
	for _, l := range s {
		if len(l.Rows) > 0 {
			rows[l.ID] = l.Rows
		}
	}
	return rows
}
