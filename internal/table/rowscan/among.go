package rowscan

import (
	"fmt"
	"strconv"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/sqlname"
)

// MinRun is the least number of consecutive integers that become a range. The server searches its index once for a
// range, and once for each value of a list.
const MinRun = 32

// Among returns the condition for the given rows, of which there must be at least one.
func (p *Plan) Among(ids []RowID) string {
	if len(p.key) > 1 {
		return "(" + join(ids, " OR ") + ")"
	}
	column := sqlname.Quote(p.key[0].Name)
	switch p.key[0].Type {
	case event.ColumnLong, event.ColumnLongLong:
		return amongIntegers(column, ids)
	default:
		return column + " IN (" + join(ids, ",") + ")"
	}
}

func amongIntegers(column string, ids []RowID) string {
	ranges, listed := SplitRanges(column, ids)
	return "(" + strings.Join(append(ranges, column+" IN ("+join(listed, ",")+")"), " OR ") + ")"
}

// SplitRanges returns a BETWEEN condition for each long run of consecutive, non-negative integers in ids, and the ids
// that those conditions do not cover.
//
// It leaves the last id of each run out of its range. A locking read also locks the row after a range, and that must
// not be a row that the application is inserting.
func SplitRanges(column string, ids []RowID) (ranges []string, listed []RowID) {
	for len(ids) > 0 {
		run := ids[:runLength(ids)]
		ids = ids[len(run):]
		if len(run) >= MinRun {
			last := len(run) - 1
			ranges = append(ranges, fmt.Sprintf("%s BETWEEN %s AND %s", column, run[0], run[last-1]))
			run = run[last:]
		}
		listed = append(listed, run...)
	}
	return ranges, listed
}

// runLength returns how many of the first ids are consecutive integers, and at least 1.
func runLength(ids []RowID) int {
	first, err := strconv.ParseUint(string(ids[0]), 10, 63)
	if err != nil {
		return 1
	}
	n := 1
	for n < len(ids) && string(ids[n]) == strconv.FormatUint(first+uint64(n), 10) {
		n++
	}
	return n
}

func join(ids []RowID, separator string) string {
	var b strings.Builder
	for i, id := range ids {
		if i > 0 {
			b.WriteString(separator)
		}
		b.WriteString(string(id))
	}
	return b.String()
}
