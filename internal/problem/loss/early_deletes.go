package loss

import (
	"maps"
	"strings"
	"time"
)

const (
	// earlyDeleteLifetime is how long a deletion counts as the application's habit. An operator may delete a row once.
	earlyDeleteLifetime = 30 * 24 * time.Hour
	// EarlyDeleteInterval is the least time between two notes of one table, since each causes a save.
	EarlyDeleteInterval  = 24 * time.Hour
	maxEarlyDeleteTables = 100
	otherTables          = ""
)

// EarlyDeletes has the tables in which someone has deleted a row without waiting for the relay, each with the time of
// a recent deletion. It is immutable.
type EarlyDeletes map[string]time.Time

// With returns d with another deletion.
func (d EarlyDeletes) With(table string, at time.Time) EarlyDeletes {
	if _, known := d[table]; !known && len(d) >= maxEarlyDeleteTables {
		table = otherTables
	}
	if last, known := d[table]; known && at.Sub(last) < EarlyDeleteInterval {
		return d
	}
	with := EarlyDeletes{table: at.UTC()}
	for name, last := range d {
		if name != table && at.Sub(last) < earlyDeleteLifetime {
			with[name] = last
		}
	}
	return with
}

// In reports whether rows of a table may have been deleted early since a time. An empty name stands for any table.
func (d EarlyDeletes) In(table string, since time.Time) bool {
	for name, last := range d {
		named := table == "" || name == otherTables || strings.EqualFold(name, table)
		if named && since.Sub(last) < earlyDeleteLifetime {
			return true
		}
	}
	return false
}

// Equal reports whether both have the same entries.
func (d EarlyDeletes) Equal(other EarlyDeletes) bool {
	return maps.EqualFunc(d, other, time.Time.Equal)
}
