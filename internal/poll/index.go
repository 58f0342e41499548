package poll

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
)

// index describes the index through which a table's pending rows are found.
type index struct {
	name     string // empty if there is none
	filtered bool   // the index also has columns of the filter, so it skips ignored rows
	// inOrder is set if the index has the order of polling. Otherwise the server sorts the pending rows for each scan.
	inOrder bool
	// sortedBy, if set, is the index's sort column. The backlog metrics sort by it instead of the order of polling.
	sortedBy *event.Column
}

// stateColumn returns the column that tells pending rows from published ones, or nil.
func (l *layout) stateColumn() *event.Column { return cmp.Or(l.Status, l.PublishedAt) }

// stateColumns returns the name of the state column as a list, which is empty if there is no such column.
func (l *layout) stateColumns() []string {
	if c := l.stateColumn(); c != nil {
		return []string{c.Name}
	}
	return nil
}

// findIndex chooses the index for scans. If none has the order of polling, one in the order of the primary key at least
// spares the server the published rows.
func (l *layout) findIndex() index {
	if best := l.indexSortedBy(l.ordered.KeyNames()[0]); best.name != "" {
		best.inOrder = true
		return best
	}
	return l.indexSortedBy(l.Key[0].Name)
}

// indexSortedBy finds an index that returns the pending rows in the order of a column. In a suitable index, that column
// is preceded by the state column, and otherwise only by columns that the filter tests. The index with the most such
// columns wins.
//
// For example, if the rules test type and rows are polled by id, (status, type) is better than (status). The index
// (status, created_at) is not suitable.
func (l *layout) indexSortedBy(column string) index {
	indexes := map[string][]string{}
	for _, x := range l.Described.Indexes {
		if x.Visible && x.BTree {
			indexes[x.Name] = x.Columns
		}
	}

	state := l.stateColumns()
	tested := slices.Concat(state, l.filter.columns)
	best, most := index{}, -1
	for _, name := range slices.Sorted(maps.Keys(indexes)) {
		columns := slices.Concat(indexes[name], l.byID.KeyNames()) // InnoDB appends the primary key
		n := slices.Index(columns, column)
		if n > most && containsAll(tested, columns[:n]) && containsAll(columns[:n], state) {
			best, most = index{name: name, filtered: n > len(state)}, n
		}
	}
	return best
}

// backlogIndex returns the index from which the backlog is measured. Measuring does not need the order of polling, so
// an index on the state and a time column, or on the state and the primary key, also serves.
func (l *layout) backlogIndex() index {
	if l.index.inOrder {
		return l.index
	}

	for _, c := range []*event.Column{l.createdAt, l.availableAt} {
		if c == nil {
			continue
		}
		leading := append(l.stateColumns(), c.Name)
		for _, x := range l.Described.Indexes {
			if x.Visible && x.BTree && slices.Equal(x.Columns[:min(len(leading), len(x.Columns))], leading) {
				return index{name: x.Name, sortedBy: c}
			}
		}
	}
	return index{name: l.index.name, sortedBy: l.Key[0]}
}

func containsAll(set, items []string) bool {
	return !slices.ContainsFunc(items, func(item string) bool { return !slices.Contains(set, item) })
}

// indexWarning returns a warning with the statement that adds a better index, or nil if the table needs none.
func (l *layout) indexWarning() *checks.Result {
	f := l.newFinding(checks.Warning, "index", "", "")
	switch {
	case !l.index.inOrder:
		f.What = "no index returns its pending rows in order, so a poll may read the whole table"
		if l.backlogIndex().name == "" {
			f.What += " and there are no backlog metrics"
		}
	case len(l.filter.columns) > 0 && !l.index.filtered:
		f.What = "no index excludes the rows that the rules ignore, so each search for pending rows reads them"
	default:
		return nil
	}

	var columns []string
	for _, name := range slices.Concat(l.stateColumns(), l.filter.columns, l.ordered.KeyNames()) {
		name = sqlname.Quote(name)
		if !slices.Contains(columns, name) {
			columns = append(columns, name)
		}
	}
	command := "ALTER TABLE " + sqlname.QuoteTable(l.Name) + " ADD INDEX (" + strings.Join(columns, ", ") + ");"
	f.Steps = problem.Steps{problem.Run(problem.Fix, "add an index with", command)}
	return f
}
