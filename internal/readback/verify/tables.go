package verify

import (
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

// A comparison of rows with Kafka sorts millions of small entries on disk, one for each row or record. To keep them
// small, an entry refers to its table by a number. This file assigns those numbers, and holds what the comparison knows
// about each table. Most of that serves to decide how old a row is, and so whether a possible loss may include it.

// tableSet holds the tables of the compared rows. entry.table is an index into its list.
type tableSet struct {
	*runParams

	nameIndex[table]
}

// table is what a comparison knows about one outbox table.
type table struct {
	name       string // as schema.table
	parsed     router.TableName
	key        []string // the columns of the primary key; set only if the table has no id column
	wasRead    bool     // the table was read with SELECT, and not only from the binlog
	inSnapshot bool     // the relay's snapshot of the table has not finished
	// usesCommitOrder is set if the table's rows take their order and time from their INSERTs in the binlog. They can then
	// be ordered among deleted rows, which only the binlog has.
	usesCommitOrder bool
	ruleSetsTime    bool  // the rule takes the records' timestamps from a column, so they are not commit times
	hasUndatedRow   bool  // the time of some row is unknown or uncertain
	mayBeBackdated  bool  // the time column may hold the time of an event long before the row was written
	dueBeforeMillis int64 // a row counts as a leftover row if it was written before this time
	// lastSeqBefore maps a cutoff time, in milliseconds, to the last row that is known to be older than that time. The row
	// is given by its entry.seq, which numbers the rows in the order of reading. setCutoffTimes chooses the times.
	lastSeqBefore map[int64]int64
	autoIncrement *autoIncrementIDs // the ids that were read; nil unless Report.UnverifiedTables needs them
}

// numberOf returns the number of a table, and adds the table if it is new.
func (ts *tableSet) numberOf(name catalog.TableName) int32 {
	text := router.TableName(name).String()
	if i, known := ts.index[text]; known {
		return i
	}
	return ts.add(text, &table{name: text, parsed: router.TableName(name)})
}

// rowNameOf returns the table name and id of the row e, which is how a dead letter refers to its row.
func (ts *tableSet) rowNameOf(e *entry) rowName {
	return newRowName(ts.list[e.table].name, string(e.id))
}

// isMarked reports whether the row e was read from its table and is marked there as published.
func (ts *tableSet) isMarked(e *entry) bool {
	// No flag stands for "published". A row in a table with action: mark is published if it has none of the flags for the
	// other states: pending, failed, or an unknown status value.
	return e.kind == kindTableRow && !e.state.has(isUnmarked|isFailedOrSkipped|hasUnpolledStatus) && ts.marksRows(e)
}

// marksRows reports whether the table of the row e has action: mark.
func (ts *tableSet) marksRows(e *entry) bool {
	if ts.Marking == nil {
		return false
	}

	policy, _ := ts.Marking.Rules.PolicyOf(catalog.TableName(ts.list[e.table].parsed), ts.Rows.FoldCase)
	return policy.Action == outbox.Mark
}

// nameIndex assigns consecutive numbers to tables or topics, so that entries need not hold their names.
type nameIndex[T any] struct {
	index map[string]int32 // the number of each name
	list  []*T             // the items, by number
}

// add adds an item under a new name, and returns its number.
func (n *nameIndex[T]) add(name string, item *T) int32 {
	if n.index == nil {
		n.index = map[string]int32{}
	}

	n.index[name] = int32(len(n.list))
	n.list = append(n.list, item)
	return n.index[name]
}
