package verify

import (
	"outbox-relay/binlog"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

// tableSet numbers the tables of the rows. What it learns about each helps to date a row, and to place it in a loss.
type tableSet struct {
	*runParams

	nameIndex[table]
}

type table struct {
	name       string
	parsed     router.TableName
	key        []string // see Finding.Key
	wasRead    bool     // with SELECT
	inSnapshot bool     // the relay has not finished reading it
	// usesCommitOrder is set if rows take their place and time from the binlog, where deleted rows have theirs.
	usesCommitOrder bool
	ruleSetsTime    bool  // the timestamps of its records are not the relay's
	hasUndatedRow   bool  // it has a row whose time is unknown or in doubt
	mayBeBackdated  bool  // see outboxread.Dating
	dueBeforeMillis int64 // in milliseconds, the time before which a leftover was written
	// lastSeqBefore is the seq of the last row known to be older than a time in milliseconds; see setCutoffTimes.
	lastSeqBefore map[int64]int64
	autoIncrement *autoIncrementIDs // nil unless Report.Gaps needs them
}

// numberOf returns the number of a table.
func (ts *tableSet) numberOf(name binlog.TableName) int32 {
	text := router.TableName(name).String()
	if i, known := ts.index[text]; known {
		return i
	}
	return ts.add(text, &table{name: text, parsed: router.TableName(name)})
}

func (ts *tableSet) rowNameOf(e *entry) rowName {
	return newRowName(ts.list[e.table].name, string(e.id))
}

// isMarked reports whether a row was read from its table, with the mark of a published one.
func (ts *tableSet) isMarked(e *entry) bool {
	return e.kind == kindTableRow && !e.state.has(isUnmarked|isFailedOrSkipped|hasUnpolledStatus) && ts.marksRows(e)
}

// marksRows reports whether the relay marks the rows of e's table.
func (ts *tableSet) marksRows(e *entry) bool {
	if ts.Marking == nil {
		return false
	}
	policy, _ := ts.Marking.Rules.PolicyOf(binlog.TableName(ts.list[e.table].parsed), ts.Rows.FoldCase)
	return policy.Action == outbox.Mark
}

// nameIndex numbers tables or topics, so that entries need not hold their names.
type nameIndex[T any] struct {
	index map[string]int32
	list  []*T
}

func (n *nameIndex[T]) add(name string, item *T) int32 {
	if n.index == nil {
		n.index = map[string]int32{}
	}
	n.index[name] = int32(len(n.list))
	n.list = append(n.list, item)
	return n.index[name]
}
