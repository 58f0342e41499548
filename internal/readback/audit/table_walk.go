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

const (
	// maxCollectedIDGaps is how many gaps a walk collects before it drops the empty ones.
	maxCollectedIDGaps = 200_000
	// maxTimeInFuture is how far a time may be in the future. No zone is more than 14 hours ahead of UTC.
	maxTimeInFuture = 15 * time.Hour
)

// keyValuePattern matches a number or a time, as MySQL prints them.
var keyValuePattern = regexp.MustCompile(`^\d[\d :.-]*$`)

// cursor is how far a table was read. A row after it, or in a hole, was not visible when the last pass began.
type cursor struct {
	Column string `json:"column"`
	After  string `json:"after"` // the greatest value then; empty if there was none
	// Type is that of a time column. Converting it to another can shift all its values.
	Type string `json:"type,omitempty"`
	// Only for polling: Stamp is the created_at of the row with that value. Key is the primary key, which is in the
	// positions of the records. Failed has the ids of failed rows, which an operator may set back to pending.
	CreatedAt  string `json:"stamp,omitempty"`
	PrimaryKey string `json:"key,omitempty"`
	Failed     string `json:"failed,omitempty"`
	// Overflow is a range with more pending rows than a checkpoint can list.
	Overflow string `json:"rest,omitempty"`
	// SuspendedAt is when a table was last read, if it has failed since, or has not existed since. SuspendedPosition is
	// the audit's position then, and Skipped has the ids of the rows that the relay has skipped since.
	SuspendedAt       time.Time `json:"away,omitzero"`
	SuspendedPosition *gtid.Set `json:"away_from,omitempty"`
	Skipped           []string  `json:"skipped,omitempty"`
	// Renamed is set if the table was polled under another name at the last pass.
	Renamed bool `json:"renamed,omitempty"`

	idGaps []idRange // in ascending order
}

// unreadCondition returns the SQL condition for the rows after the cursor and in its newest holes.
func (c *cursor) unreadCondition() string {
	column, after := sqlname.Quote(c.Column), "0"
	if keyValuePattern.MatchString(c.After) {
		after = sqlLiteral(c.After)
	}
	if idGaps := sortedRanges(c.idGaps[max(len(c.idGaps)-rangesPerStatement, 0):], parseRanges(c.Overflow)); len(idGaps) > 0 {
		after += " OR " + rangesCondition(column, idGaps)
	}
	return column + " > " + after
}

// sqlLiteral returns the SQL for a keyValuePattern.
func sqlLiteral(value string) string {
	if strings.Contains(value, "-") {
		return "'" + value + "'"
	}
	return value
}

// tableWalk reads the new rows of one table.
type tableWalk struct {
	walkKey

	table      outboxread.Table
	from       *cursor // nil for a table that begins at its present end
	last       string  // the greatest value now
	createdAt  string  // as in cursor
	primaryKey string  // likewise
	columnType string  // cursor.Type
	idGaps     idGapFinder

	keptIDGaps int  // how many were left when the empty ones were last dropped
	renamed    bool // from is the cursor of its former name
}

func (w *tableWalk) selectFrom(what string) string {
	return "SELECT " + what + " FROM " + sqlname.QuoteTable(w.table.Name)
}

// findEnd sets last and kind. It gives up the walk if that would carry the cursor past the rows that are still to come.
func (w *tableWalk) findEnd(ctx context.Context, c *mysqlconn.Conn) (err error) {
	if !w.isAutoIncrement {
		// The type may have changed since an earlier pass chose the key.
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
	if strings.Contains(w.last, "-") && w.last > time.Now().Add(maxTimeInFuture).UTC().Format(time.DateTime) {
		w.walkKey = walkKey{whyNoColumn: "a row's " + w.column + " is in the future"}
	}
	return err
}

// endCursor returns a cursor at the end of the walk.
func (w *tableWalk) endCursor() *cursor {
	return &cursor{Column: w.column, Type: w.columnType, After: w.last, CreatedAt: w.createdAt, PrimaryKey: w.primaryKey}
}

// canResumeFrom reports whether a cursor is along the walk's column, with comparable values.
func (w *tableWalk) canResumeFrom(c cursor) bool {
	return c.Column == w.column && (c.Type == "" || c.Type == w.columnType)
}

// createdAtOf returns the created_at of the last row up to an id, or "".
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

// describePrimaryKey returns the value of cursor.Key. It has the types that can change the text of a value.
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

// primaryKeyChanged reports whether the positions of the new rows may be those of an earlier primary key.
func (w *tableWalk) primaryKeyChanged() bool {
	return w.from != nil && w.from.PrimaryKey != "" && w.from.PrimaryKey != w.primaryKey
}

// reusesIDs reports whether a polled table may have new rows before its cursor, as after a TRUNCATE.
func (w *tableWalk) reusesIDs(ctx context.Context, c *mysqlconn.Conn) (bool, error) {
	return w.detectIDReuse(
		func() (string, error) { return w.createdAtOf(ctx, c, w.from.After) },
		func() (uint64, error) { return catalog.NextID(ctx, c, statementTimeout, w.table.Name) })
}

// detectIDReuse decides reusesIDs. It asks only for what it needs.
func (w *tableWalk) detectIDReuse(createdAtOfCursor func() (string, error), nextID func() (uint64, error)) (bool, error) {
	if before := w.from.CreatedAt; before != "" {
		createdAt, err := createdAtOfCursor()
		if err != nil || createdAt[:min(len(createdAt), len(before))] > before { // the column may have got more digits
			return true, err
		}
	}
	after, last := w.idBounds()
	if last >= after {
		return false, nil
	}
	// Deleting the newest rows leaves the counter where it is.
	next, err := nextID()
	return next <= after, err
}

// idBounds returns the greatest id at the last pass, and now.
func (w *tableWalk) idBounds() (after, last uint64) {
	after, _ = strconv.ParseUint(w.from.After, 10, 64)
	last, _ = strconv.ParseUint(w.last, 10, 64)
	return after, last
}

// unreadIDRanges returns the ids that may have new rows. If the greatest id has gone down, the later ones are new again.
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

// withoutFailed returns the walk for a repair. An operator may have given up a failed row, and newer values of its key
// may be older than the records that the audit reads.
func (w *tableWalk) withoutFailed() *tableWalk {
	fresh := *w
	if w.from != nil {
		fresh.from = new(*w.from)
		fresh.from.Failed = ""
	}
	return &fresh
}

// rangeConditions returns the SQL conditions for the new rows.
func (w *tableWalk) rangeConditions() (conditions []string) {
	column := sqlname.Quote(w.column)
	switch {
	case w.from == nil || w.last == "":
	case w.isAutoIncrement:
		for idGaps := range slices.Chunk(w.unreadIDRanges(time.Time{}), rangesPerStatement) {
			conditions = append(conditions, rangesCondition(column, idGaps))
		}
	case !keyValuePattern.MatchString(w.from.After):
		return []string{column + " <= " + sqlLiteral(w.last)}
	case w.last != w.from.After:
		return []string{fmt.Sprintf("%s > %s AND %[1]s <= %[3]s", column, sqlLiteral(w.from.After), sqlLiteral(w.last))}
	}
	return conditions
}

// eachNewRow visits the new rows in the order of the key.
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

// readAndFindIDGaps is each for the first time. It notes the ids that have no row.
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
		row.Serial, _ = strconv.ParseUint(string(text), 10, 64) // the range has no other values
		if err := w.recordID(ctx, rows.Login, row.Serial); err != nil {
			return err
		}
		return visit(row)
	})
	w.idGaps.finish()
	return err
}

// recordID takes the id of the next row out of the gaps. If those have become many, it drops the empty ones.
func (w *tableWalk) recordID(ctx context.Context, login mysqlconn.Login, id uint64) error {
	w.idGaps.subtract(id)
	limit := w.keptIDGaps + maxCollectedIDGaps
	if len(w.idGaps.found) < limit {
		return nil
	}
	if err := w.findRowsInIDGaps(ctx, login); err != nil {
		return err
	}
	w.idGaps.found, _ = pruneIDGaps(w.idGaps.found, limit, time.Now())
	w.keptIDGaps = len(w.idGaps.found)
	return nil
}

// hasUncommitted reports whether the range of a walk along a time has more rows than are committed.
func (w *tableWalk) hasUncommitted(ctx context.Context, c *mysqlconn.Conn) (open bool, _ error) {
	plan, err := rowscan.OpenPlan(ctx, c, w.table.Name, w.column)
	if err != nil {
		return false, err
	}
	err = (&rowscan.Walk{Plan: plan, Bounds: w.rangeConditions()}).Each(ctx, c, nil, func(from string) error {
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

// findRowsInIDGaps finds out which gaps have a row by now. It reads uncommitted rows: that tells an open transaction,
// however long it takes, from one that was rolled back.
func (w *tableWalk) findRowsInIDGaps(ctx context.Context, login mysqlconn.Login) error {
	if len(w.idGaps.found) == 0 {
		return nil
	}
	c, err := mysqlconn.Dial(ctx, login) // a proxy may have closed a connection that was idle for the delay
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
	for idGaps := range slices.Chunk(w.idGaps.found, rangesPerStatement) {
		for i := range idGaps {
			idGaps[i].hasRow = false
		}
		ids := rowscan.Walk{Plan: plan, Bounds: []string{rangesCondition(column, idGaps)}}
		err := ids.Each(ctx, c, nil, func(from string) error { return flagRangesWithRows(ctx, c, "SELECT "+column+from, idGaps) })
		if err != nil {
			return err
		}
	}
	return nil
}

// flagRangesWithRows marks the holes in which a statement finds ids. Both are in ascending order.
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
