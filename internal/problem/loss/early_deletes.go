package loss

import (
	"maps"
	"strings"
	"time"
)

// Some applications delete outbox rows without waiting for the relay to publish them. We call that an early deletion.
// It matters after unread binlogs were purged, because `fix` can then recover rows only from their table. If the table
// has early deletions, a missing id may be a lost row, and `fix` must not treat it as a rolled-back INSERT.
//
// The package rowdiff detects early deletions in the binlog. This file has the record of them that the checkpoint
// keeps.

const (
	// earlyDeleteLifetime is how long after an early deletion the application is assumed to still delete rows early. The
	// assumption expires, because the deletion may have been a single action by an operator.
	earlyDeleteLifetime = 30 * 24 * time.Hour
	// EarlyDeleteInterval is the minimum time between two recorded deletions in one table. Each recorded deletion causes a
	// save of the checkpoint.
	EarlyDeleteInterval = 24 * time.Hour
	// maxEarlyDeleteTables limits the number of tables that are recorded by name.
	maxEarlyDeleteTables = 100
	// otherTables is the key under which all further tables are recorded. It matches every table.
	otherTables = ""
)

// EarlyDeletes maps each table that has had an early deletion to the time of a recent one. It is immutable.
type EarlyDeletes map[string]time.Time

// With returns d with an early deletion in table at the given time, and without the entries that have expired. It
// returns d unchanged if the table's entry is less than EarlyDeleteInterval old.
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

// In reports whether rows of a table may have been deleted early since the given time. That is the case if a deletion
// was recorded after that time, or less than earlyDeleteLifetime before it. An empty table name means any table.
func (d EarlyDeletes) In(table string, since time.Time) bool {
	for name, last := range d {
		named := table == "" || name == otherTables || strings.EqualFold(name, table)
		if named && since.Sub(last) < earlyDeleteLifetime {
			return true
		}
	}
	return false
}

// Equal reports whether d and other have the same tables and times.
func (d EarlyDeletes) Equal(other EarlyDeletes) bool {
	return maps.EqualFunc(d, other, time.Time.Equal)
}
