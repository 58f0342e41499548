package afterpublish

import (
	"slices"
	"time"

	"outbox-relay/internal/mysql/catalog"
)

// This file limits the cost of periodic work when there are many tables, for example one for each of 1,000 tenants.
// Most of those tables are usually idle, which means that the last visit found nothing to do. Each round of work visits
// all the other tables, but only the 20 idle tables whose last visit is longest ago. Retention and the poller's backlog
// measurement both use it.

// idleTablesPerRound is how many idle tables a round of periodic work visits.
const idleTablesPerRound = 20

// IdleTables chooses the idle tables that a round skips. The zero value is ready to use. It is not safe for concurrent
// use.
type IdleTables struct {
	lastVisit map[catalog.TableName]time.Time // contains only the idle tables
}

// TablesToSkip starts a round over the given tables, and returns those that the round should skip. It forgets any table
// that is not in the list.
func (t *IdleTables) TablesToSkip(tables []catalog.TableName) map[catalog.TableName]bool {
	var idle []catalog.TableName
	visited := map[catalog.TableName]time.Time{}
	for _, table := range tables {
		if at, ok := t.lastVisit[table]; ok {
			idle, visited[table] = append(idle, table), at
		}
	}
	t.lastVisit = visited

	slices.SortStableFunc(idle, func(a, b catalog.TableName) int { return visited[a].Compare(visited[b]) })
	skipped := map[catalog.TableName]bool{}
	for _, table := range idle[min(len(idle), idleTablesPerRound):] {
		skipped[table] = true
	}
	return skipped
}

// RecordVisit records whether a visit found a table idle. TablesToSkip must have been called first.
func (t *IdleTables) RecordVisit(table catalog.TableName, idle bool) {
	if idle {
		t.lastVisit[table] = time.Now()
	} else {
		delete(t.lastVisit, table)
	}
}
