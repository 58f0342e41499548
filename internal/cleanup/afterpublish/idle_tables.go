package afterpublish

import (
	"slices"
	"time"

	"outbox-relay/binlog"
)

// idleTablesPerRound is how many idle tables a round of periodic work visits.
const idleTablesPerRound = 20

// IdleTables bounds what periodic work spends on idle tables: they take turns. The zero value is ready. One goroutine uses
// it.
type IdleTables struct {
	lastVisit map[binlog.TableName]time.Time // when each was last visited
}

// TablesToSkip returns the tables that a round leaves out: the idle ones, but for those that have waited longest.
func (t *IdleTables) TablesToSkip(tables []binlog.TableName) map[binlog.TableName]bool {
	var idle []binlog.TableName
	visited := map[binlog.TableName]time.Time{}
	for _, table := range tables {
		if at, ok := t.lastVisit[table]; ok {
			idle, visited[table] = append(idle, table), at
		}
	}
	t.lastVisit = visited
	slices.SortStableFunc(idle, func(a, b binlog.TableName) int { return visited[a].Compare(visited[b]) })
	skipped := map[binlog.TableName]bool{}
	for _, table := range idle[min(len(idle), idleTablesPerRound):] {
		skipped[table] = true
	}
	return skipped
}

// RecordVisit records whether a table of the last Resting had nothing to do.
func (t *IdleTables) RecordVisit(table binlog.TableName, idle bool) {
	if idle {
		t.lastVisit[table] = time.Now()
	} else {
		delete(t.lastVisit, table)
	}
}
