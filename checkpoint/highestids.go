package checkpoint

import (
	"cmp"
	"maps"
	"slices"
)

// maxHighestIDs bounds HighestIDs, because each save stores them.
const maxHighestIDs = 32

// HighestIDs has the highest id of the tables that were written last, by their names. It is kept for MySQL 5.7, which
// forgets its AUTO_INCREMENT counters at a restart.
type HighestIDs map[string]HighestID

// HighestID is the highest id that one binlog file has for a table.
type HighestID struct {
	ID   uint64 `json:"id"`
	File string `json:"file"`
	// CommitMicros is when the table's last row in that file committed.
	CommitMicros int64 `json:"commit_micros"`
}

// Add records a row. If it is the table's first in a later file and its id is not the highest, Add returns the highest
// one so far. That is rare without a restart: a transaction must have been open while the binlog rotated.
func (h HighestIDs) Add(table string, row HighestID) (before HighestID, wentBack bool) {
	before, known := h[table]
	switch {
	case !known && len(h) >= maxHighestIDs:
		delete(h, slices.MinFunc(slices.Collect(maps.Keys(h)), func(a, b string) int {
			return cmp.Compare(h[a].CommitMicros, h[b].CommitMicros)
		}))
	case row.File != before.File && row.CommitMicros < before.CommitMicros: // it is read again
		return before, false
	case row.File == before.File && row.ID > before.ID/2: // a much lower id follows a TRUNCATE
		row.ID = max(row.ID, before.ID)
	}
	h[table] = row
	return before, known && row.File != before.File && row.ID <= before.ID
}
