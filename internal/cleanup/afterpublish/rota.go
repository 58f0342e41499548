package afterpublish

import (
	"slices"
	"time"

	"outbox-relay/binlog"
)

// idlePerRound is how many idle tables a round of periodic work visits.
const idlePerRound = 20

// Rota bounds what periodic work spends on idle tables: they take turns. The zero value is ready. One goroutine uses
// it.
type Rota struct {
	idle map[binlog.TableName]time.Time // when each was last visited
}

// Resting returns the tables that a round leaves out: the idle ones, but for those that have waited longest.
func (r *Rota) Resting(tables []binlog.TableName) map[binlog.TableName]bool {
	var idle []binlog.TableName
	visited := map[binlog.TableName]time.Time{}
	for _, table := range tables {
		if at, ok := r.idle[table]; ok {
			idle, visited[table] = append(idle, table), at
		}
	}
	r.idle = visited
	slices.SortStableFunc(idle, func(a, b binlog.TableName) int { return visited[a].Compare(visited[b]) })
	resting := map[binlog.TableName]bool{}
	for _, table := range idle[min(len(idle), idlePerRound):] {
		resting[table] = true
	}
	return resting
}

// Visited records whether a table of the last Resting had nothing to do.
func (r *Rota) Visited(table binlog.TableName, idle bool) {
	if idle {
		r.idle[table] = time.Now()
	} else {
		delete(r.idle, table)
	}
}
