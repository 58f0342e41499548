package audit

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rowscan"
)

// The audit reads new rows from the outbox tables themselves, so that it also finds rows that never reached the binlog.
// A "walk" reads one table along an indexed column. It starts at the cursor that the previous pass of the audit stored,
// and ends at the column's greatest value. There are two kinds:
//   - A walk by id follows an AUTO_INCREMENT column. Ids are assigned before the commit, so a row can appear behind the
//     cursor. For example, a walk from cursor 100 finds 101 and 103, while the transaction of 102 is still open. The
//     cursor moves to 103 and keeps 102 as an id gap, which the next pass reads again.
//   - A walk by time follows a creation time. Times have no such gaps, so the pass first waits until hasUncommitted is
//     false.
//
// A "polled table" is a table of a relay in poll mode, where the audit has no binlog to show a TRUNCATE or an ALTER
// TABLE. Only in that mode does the pass call createdAtOf, describePrimaryKey and reusesIDs to detect such changes. In
// binlog mode, the fields for their results stay empty.

const (
	// maxCollectedIDGaps is how many new id gaps a walk collects before it prunes the empty ones to save memory.
	maxCollectedIDGaps = 200_000
	// maxTimeInFuture is how far ahead of UTC a row's time may plausibly be. No time zone is more than 14 hours ahead.
	maxTimeInFuture = 15 * time.Hour
)

// keyValuePattern matches a non-negative number or a time, as MySQL prints them. Such a value is safe to put into SQL.
var keyValuePattern = regexp.MustCompile(`^\d[\d :.-]*$`)

// noConditions makes rowscan.Walk.Each visit all rows within the bounds.
var noConditions []string

// cursor records how far a table has been audited. Rows after the cursor or in its id gaps are still to be audited.
// Cursors are stored in the checkpoint, whose JSON keys cannot change, so some keys differ from the names of their
// fields.
type cursor struct {
	// Column is the column that the table is walked along. After is the greatest value that the column had at the last
	// pass, or empty if the table had no rows.
	Column string `json:"column"`
	After  string `json:"after"`
	// Type is the data type of Column if it is a time. Converting the column to another type can shift all its values,
	// which invalidates the cursor.
	Type string `json:"type,omitempty"`
	// CreatedAt, stored under the key "stamp", is the created_at of the row whose id is After. It shows whether that id
	// still belongs to the same row. It is used only in poll mode, as are PrimaryKey, Failed and Overflow.
	CreatedAt string `json:"stamp,omitempty"`
	// PrimaryKey describes the columns of the table's primary key. The position header of a polled record contains the
	// row's primary key, so after a change of these columns the headers no longer identify the rows.
	PrimaryKey string `json:"key,omitempty"`
	// Failed has the id ranges of the rows that are marked as failed. Each pass reads them again, because an operator may
	// set them back to pending.
	Failed string `json:"failed,omitempty"`
	// Overflow, stored under the key "rest", is one id range that contains all the id gaps for which the checkpoint had no
	// room. See id_gaps_overflow.go.
	Overflow string `json:"rest,omitempty"`
	// SuspendedAt, stored under the key "away", is set while the table cannot be read or does not exist. It is the time
	// through which the table was audited. SuspendedPosition, stored under the key "away_from", is the audit's binlog
	// position at that time. Skipped has the ids of the rows that the relay has deliberately not published since then.
	SuspendedAt       time.Time `json:"away,omitzero"`
	SuspendedPosition *gtid.Set `json:"away_from,omitempty"`
	Skipped           []string  `json:"skipped,omitempty"`
	// Renamed is set if the table was polled under another name at the last pass. The position headers of its new rows may
	// then have that name.
	Renamed bool `json:"renamed,omitempty"`

	idGaps []idRange // in ascending order; the checkpoint has them in storedState.IDGaps
}

// unreadCondition returns an SQL condition for the rows that are still to be audited: those after the cursor, in its
// Overflow range, or in its newest id gaps. Id gaps beyond the newest rangesPerStatement are left out. The result may
// contain OR, and has no outer parentheses.
//
// A walk does not use this condition, but rangeConditions. This one is for code outside a pass, such as the cleanup,
// which must keep the unread rows.
func (c *cursor) unreadCondition() string {
	column, after := sqlname.Quote(c.Column), "0"
	if keyValuePattern.MatchString(c.After) {
		after = sqlLiteral(c.After)
	}

	if idGaps := sortedRanges(c.idGaps[max(len(c.idGaps)-rangesPerStatement, 0):],
		parseRanges(c.Overflow)); len(idGaps) > 0 {
		after += " OR " + rangesCondition(column, idGaps)
	}
	return column + " > " + after
}

// sqlLiteral returns the SQL literal for a value that matches keyValuePattern. Only a time needs quotes.
func sqlLiteral(value string) string {
	if strings.Contains(value, "-") {
		return "'" + value + "'"
	}
	return value
}

// tableWalk reads the new rows of one table during one pass. The pass takes it through these steps:
//  1. pass.planWalk sets the end (findEnd) and then the start (from). If column is empty, the table cannot be walked.
//  2. readAndFindIDGaps reads the rows. A repair reads them again with eachNewRow.
//  3. In a walk by id, findRowsInIDGaps looks for rows that have appeared in the id gaps meanwhile.
//  4. The pass stores endCursor, with the remaining id gaps, as the start of the next walk.
//
// reusesIDs, idBounds and unreadIDRanges require that from is not nil. If from.After is empty, the walk starts at the
// table's first row.
//
// from.idGaps has the id gaps that the previous pass left, whereas w.idGaps finds those for the next pass. An old id
// gap that is still empty is found again, until it expires.
type tableWalk struct {
	walkKey // the column to walk along

	table      outboxread.Table
	from       *cursor // where the walk starts; if nil, it reads nothing and only establishes a cursor
	last       string  // where the walk ends: the column's greatest value; empty if there is none
	createdAt  string  // the next cursor.CreatedAt
	primaryKey string  // the next cursor.PrimaryKey
	columnType string  // the next cursor.Type
	idGaps     idGapFinder

	keptIDGaps int  // how many id gaps remained when recordID last pruned them
	renamed    bool // from was stored under the table's previous name
}

func (w *tableWalk) selectFrom(what string) string {
	return "SELECT " + what + " FROM " + sqlname.QuoteTable(w.table.Name)
}

// findEnd sets w.last and w.columnType. If the greatest time is in the future, it clears w.column, so that the table is
// not walked. A cursor at that time would be ahead of the rows that are inserted next, and would skip them.
func (w *tableWalk) findEnd(ctx context.Context, c *mysqlconn.Conn) (err error) {
	if !w.isAutoIncrement {
		// The choice of the column is cached, so the column's type may have changed since then.
		described, err := catalog.Describe(ctx, c, statementTimeout, w.table.Name)
		if err != nil {
			return err
		}
		if column := described.Column(w.column); column != nil {
			w.columnType = column.DataType
		}
	}

	w.last, err = c.Query(ctx, statementTimeout, w.selectFrom("MAX("+sqlname.Quote(w.column)+")"))
	if !keyValuePattern.MatchString(w.last) {
		w.last = ""
	}
	// Only a time contains a hyphen. Times in this format can be compared as text.
	if strings.Contains(w.last, "-") && w.last > time.Now().Add(maxTimeInFuture).UTC().Format(time.DateTime) {
		w.walkKey = walkKey{whyNoColumn: "a row's " + w.column + " is in the future"}
	}
	return err
}

// endCursor returns a cursor at the end of the walk.
func (w *tableWalk) endCursor() *cursor {
	return &cursor{Column: w.column, Type: w.columnType, After: w.last, CreatedAt: w.createdAt, PrimaryKey: w.primaryKey}
}

// canResumeFrom reports whether the walk can start at a cursor: the cursor must be for the same column and data type. A
// cursor of an AUTO_INCREMENT column stores no type.
func (w *tableWalk) canResumeFrom(c cursor) bool {
	return c.Column == w.column && (c.Type == "" || c.Type == w.columnType)
}

// createdAtOf returns the created_at of the row with the given id or, if that row is gone, of the nearest row before
// it. It returns "" if there is no such row, or the table has no usable created_at. id is a value of w.column.
func (w *tableWalk) createdAtOf(ctx context.Context, c *mysqlconn.Conn, id string) (string, error) {
	if !w.hasCreatedAt || !keyValuePattern.MatchString(id) {
		return "", nil
	}

	rows, err := c.Rows(ctx, statementTimeout, fmt.Sprintf("%s WHERE %s <= %s ORDER BY %[2]s DESC LIMIT 1",
		w.selectFrom(sqlname.Quote(w.table.CreatedAt)), sqlname.Quote(w.column), id))
	if len(rows) == 0 {
		return "", err
	}
	return rows[0][0], err
}

// describePrimaryKey returns the value for cursor.PrimaryKey, such as "id,created_at datetime(6)". A column's type is
// included if changing the type could change how its values are printed.
func (w *tableWalk) describePrimaryKey(ctx context.Context, c *mysqlconn.Conn) (string, error) {
	described, err := catalog.Find(ctx, c, statementTimeout, w.table.Name)
	if described == nil {
		return "", err
	}

	var parts []string
	for _, name := range described.PrimaryKey() {
		switch column := described.Column(name); {
		case column == nil: // the account has no privilege on it
		case strings.HasSuffix(column.DataType, "int"), strings.HasSuffix(column.DataType, "char"):
			parts = append(parts, name)
		default:
			parts = append(parts, name+" "+column.FullType)
		}
	}
	return strings.Join(parts, ","), nil
}

// primaryKeyChanged reports whether a polled table's primary key has changed since the last pass. The records of its
// new rows may then have the earlier key in their position headers.
func (w *tableWalk) primaryKeyChanged() bool {
	return w.from != nil && w.from.PrimaryKey != "" && w.from.PrimaryKey != w.primaryKey
}

// reusesIDs reports whether a polled table's ids have started again, as after a TRUNCATE. New rows may then be behind
// the cursor, so the pass reads the table from its first row. The result means nothing if there is an error.
func (w *tableWalk) reusesIDs(ctx context.Context, c *mysqlconn.Conn) (bool, error) {
	return w.detectIDReuse(
		func() (string, error) { return w.createdAtOf(ctx, c, w.from.After) },
		func() (uint64, error) { return catalog.NextID(ctx, c, statementTimeout, w.table.Name) })
}

// detectIDReuse has the logic of reusesIDs, and runs each of the two queries only if it is needed. Ids are being reused
// if the row at the cursor is newer than the row that was audited there, or if the AUTO_INCREMENT counter has gone
// back.
func (w *tableWalk) detectIDReuse(createdAtOfCursor func() (string, error),
	nextID func() (uint64, error)) (bool, error) {
	if before := w.from.CreatedAt; before != "" {
		createdAt, err := createdAtOfCursor()
		// Compare only the stored length, because the column may have gained fractional digits.
		if err != nil || createdAt[:min(len(createdAt), len(before))] > before {
			return true, err
		}
	}

	after, last := w.idBounds()
	if last >= after {
		return false, nil
	}

	// The greatest id has gone down. That also happens when the newest rows are deleted, but deleting leaves the counter
	// unchanged.
	next, err := nextID()
	// The counter has gone back if the next row would get an id that the cursor has already reached.
	return next <= after, err
}

// idBounds returns the table's greatest id at the last pass, and its greatest id at the end of this walk. Each is 0 if
// the table was empty.
func (w *tableWalk) idBounds() (after, last uint64) {
	after, _ = strconv.ParseUint(w.from.After, 10, 64)
	last, _ = strconv.ParseUint(w.last, 10, 64)
	return after, last
}

// unreadIDRanges returns the id ranges to read, in ascending order: the ranges behind the cursor that must be read
// again (its id gaps, Failed and Overflow), and then the new ids. now becomes the time at which id gaps among the new
// ids were found, from which their expiry is counted.
//
// Ranges above the table's greatest id are dropped, because the next cursor will be below them and those ids then count
// as new again.
func (w *tableWalk) unreadIDRanges(now time.Time) (ranges []idRange) {
	after, last := w.idBounds()
	for _, gap := range w.from.rangesToReread() {
		gap.to = min(gap.to, last)
		if gap.from <= gap.to {
			ranges = append(ranges, gap)
		}
	}

	if last > after {
		ranges = append(ranges, idRange{from: after + 1, to: last, foundAt: now})
	}
	return ranges
}

// withoutFailed returns a copy of the walk that does not reread the rows which had failed in earlier passes. A repair
// must not publish those rows. An operator may have chosen to discard them. They can also be so old that their keys
// have newer values in Kafka, before the records that the audit reads, and a repair would overwrite those values.
func (w *tableWalk) withoutFailed() *tableWalk {
	fresh := *w
	if w.from != nil {
		fresh.from = new(*w.from)
		fresh.from.Failed = ""
	}
	return &fresh
}

// rangeConditions returns the SQL conditions that select the rows of the walk, one for each statement. It returns none
// if there is nothing to read.
func (w *tableWalk) rangeConditions() (conditions []string) {
	column := sqlname.Quote(w.column)
	switch {
	// The table has no cursor to start from, or has no rows.
	case w.from == nil || w.last == "":
	case w.isAutoIncrement:
		// The time only dates new id gaps, so it does not matter here. The chunks also include the range of new ids.
		for idGaps := range slices.Chunk(w.unreadIDRanges(time.Time{}), rangesPerStatement) {
			conditions = append(conditions, rangesCondition(column, idGaps))
		}
	case !keyValuePattern.MatchString(w.from.After): // the table was empty at the last pass
		return []string{column + " <= " + sqlLiteral(w.last)}
	case w.last != w.from.After:
		return []string{fmt.Sprintf("%s > %s AND %[1]s <= %[3]s", column, sqlLiteral(w.from.After), sqlLiteral(w.last))}
	}
	return conditions
}

// eachNewRow calls visit for each row of the walk, in the order of the walk's column.
func (w *tableWalk) eachNewRow(
	ctx context.Context, rows *outboxread.Reader, how outboxread.Scan, visit func(*outboxread.Row) error,
) error {
	how.Ranges = w.rangeConditions()
	if len(how.Ranges) == 0 {
		return nil
	}

	table := w.table
	table.OrderBy = w.column
	_, err := rows.ReadTable(ctx, &table, outboxread.Selection{}, how, visit)
	return err
}

// readAndFindIDGaps is eachNewRow for the first read of a pass. In a walk by id, it also sets each row's Serial to its
// id, and collects the ids without a row in w.idGaps.
func (w *tableWalk) readAndFindIDGaps(
	ctx context.Context, rows *outboxread.Reader, how outboxread.Scan, visit func(*outboxread.Row) error,
) error {
	if w.isAutoIncrement && w.from != nil {
		w.idGaps.remaining = w.unreadIDRanges(time.Now())
	}

	var text []byte
	column := -1
	err := w.eachNewRow(ctx, rows, how, func(row *outboxread.Row) error {
		if !w.isAutoIncrement {
			return visit(row)
		}

		if column < 0 {
			column = row.Column(w.column)
		}
		text = row.AppendText(text[:0], column)
		row.Serial, _ = strconv.ParseUint(string(text), 10, 64) // the range contains only non-negative integers
		if err := w.recordID(ctx, rows.Login, row.Serial); err != nil {
			return err
		}
		return visit(row)
	})
	w.idGaps.finish()
	return err
}

// recordID records that a row with this id was read. Ids must come in ascending order. To limit memory, it prunes the
// id gaps whenever maxCollectedIDGaps new ones have accumulated.
func (w *tableWalk) recordID(ctx context.Context, login mysqlconn.Login, id uint64) error {
	w.idGaps.subtract(id)
	limit := w.keptIDGaps + maxCollectedIDGaps
	if len(w.idGaps.found) < limit {
		return nil
	}

	if err := w.findRowsInIDGaps(ctx, login); err != nil {
		return err
	}
	// No id gap with a row is lost here, unless this call has found several id gaps at once and more than limit contain a
	// row.
	w.idGaps.found, _ = pruneIDGaps(w.idGaps.found, limit, time.Now())
	w.keptIDGaps = len(w.idGaps.found)
	return nil
}

// hasUncommitted reports whether an open transaction has rows in the range of a walk by time. It counts the rows twice,
// the second time under READ UNCOMMITTED, and compares the counts.
func (w *tableWalk) hasUncommitted(ctx context.Context, c *mysqlconn.Conn) (open bool, _ error) {
	plan, err := rowscan.OpenPlan(ctx, c, w.table.Name, w.column)
	if err != nil {
		return false, err
	}

	walk := rowscan.Walk{Plan: plan, Bounds: w.rangeConditions()}
	err = walk.Each(ctx, c, noConditions, func(from string) error {
		committed, err := c.Query(ctx, statementTimeout, "SELECT COUNT(*)"+from)
		if err != nil {
			return err
		}
		more, err := rowscan.QueryUncommitted(ctx, c, "SELECT COUNT(*) > "+committed+from)
		if open = more == "1"; open {
			return rowscan.ErrStop
		}
		return err
	})
	return open, err
}

// findRowsInIDGaps sets hasRow for each id gap in w.idGaps.found that contains a row by now, and clears it for the
// others. It reads under READ UNCOMMITTED, which distinguishes the id of an open transaction, however long that runs,
// from an id that was rolled back.
func (w *tableWalk) findRowsInIDGaps(ctx context.Context, login mysqlconn.Login) error {
	if len(w.idGaps.found) == 0 {
		return nil
	}

	// Use a new connection, because a proxy may have closed one that was idle during audit.delay.
	c, err := mysqlconn.Dial(ctx, login)
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := c.Rows(ctx, statementTimeout, "SET SESSION TRANSACTION ISOLATION LEVEL READ UNCOMMITTED"); err != nil {
		return err
	}
	if err := c.LimitLockWaits(ctx, mysqlsession.LockWait); err != nil {
		return err
	}

	plan, err := rowscan.OpenPlan(ctx, c, w.table.Name, w.column)
	if err != nil {
		return err
	}
	column := sqlname.Quote(w.column)
	// A chunk shares its memory with w.idGaps.found, so the flags are set in place.
	for idGaps := range slices.Chunk(w.idGaps.found, rangesPerStatement) {
		for i := range idGaps {
			idGaps[i].hasRow = false
		}
		ids := rowscan.Walk{Plan: plan, Bounds: []string{rangesCondition(column, idGaps)}}
		err := ids.Each(ctx, c, noConditions,
			func(from string) error { return flagRangesWithRows(ctx, c, "SELECT "+column+from, idGaps) })
		if err != nil {
			return err
		}
	}
	return nil
}

// flagRangesWithRows runs a statement that selects the ids within idGaps, and sets hasRow for each id gap that contains
// one of them. idGaps must be in ascending order.
func flagRangesWithRows(ctx context.Context, c *mysqlconn.Conn, statement string, idGaps []idRange) error {
	result, err := c.Select(ctx, statementTimeout, statementTimeout, statement+" ORDER BY 1")
	if err != nil {
		return err
	}

	for cells := make([][]byte, 1); ; {
		if ok, err := result.Next(cells); !ok {
			return err
		}
		id, _ := strconv.ParseUint(string(cells[0]), 10, 64)
		for len(idGaps) > 1 && idGaps[0].to < id {
			idGaps = idGaps[1:]
		}
		idGaps[0].hasRow = true
	}
}
