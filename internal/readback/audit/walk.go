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
	// maxGaps is how many gaps a walk collects before it drops the empty ones.
	maxGaps = 200_000
	// maxAhead is how far a time may be in the future. No zone is more than 14 hours ahead of UTC.
	maxAhead = 15 * time.Hour
)

// keyValue matches a number or a time, as MySQL prints them.
var keyValue = regexp.MustCompile(`^\d[\d :.-]*$`)

// cursor is how far a table was read. A row after it, or in a hole, was not visible when the last pass began.
type cursor struct {
	Column string `json:"column"`
	After  string `json:"after"` // the greatest value then; empty if there was none
	// Type is that of a time column. Converting it to another can shift all its values.
	Type string `json:"type,omitempty"`
	// Only for polling: Stamp is the created_at of the row with that value. Key is the primary key, which is in the
	// positions of the records. Failed has the ids of failed rows, which an operator may set back to pending.
	Stamp  string `json:"stamp,omitempty"`
	Key    string `json:"key,omitempty"`
	Failed string `json:"failed,omitempty"`
	// Rest is a range with more pending rows than a checkpoint can list.
	Rest string `json:"rest,omitempty"`
	// Away is when a table was last read, if it has failed since, or has not existed since. AwayFrom is
	// the audit's position then, and Skipped has the ids of the rows that the relay has skipped since.
	Away     time.Time `json:"away,omitzero"`
	AwayFrom *gtid.Set `json:"away_from,omitempty"`
	Skipped  []string  `json:"skipped,omitempty"`
	// Renamed is set if the table was polled under another name at the last pass.
	Renamed bool `json:"renamed,omitempty"`

	holes []hole // in ascending order
}

// unread returns the SQL condition for the rows after the cursor and in its newest holes.
func (c *cursor) unread() string {
	column, after := sqlname.Quote(c.Column), "0"
	if keyValue.MatchString(c.After) {
		after = literal(c.After)
	}
	if holes := sortedHoles(c.holes[max(len(c.holes)-holesAtOnce, 0):], parseHoles(c.Rest)); len(holes) > 0 {
		after += " OR " + among(column, holes)
	}
	return column + " > " + after
}

// literal returns the SQL for a keyValue.
func literal(value string) string {
	if strings.Contains(value, "-") {
		return "'" + value + "'"
	}
	return value
}

// walk reads the new rows of one table.
type walk struct {
	walkKey

	table outboxread.Table
	from  *cursor // nil for a table that begins at its present end
	last  string  // the greatest value now
	stamp string  // as in cursor
	key   string  // likewise
	kind  string  // cursor.Type
	gaps  gaps

	keptGaps int  // how many were left when the empty ones were last dropped
	renamed  bool // from is the cursor of its former name
}

func (w *walk) selectFrom(what string) string {
	return "SELECT " + what + " FROM " + sqlname.QuoteTable(w.table.Name)
}

// findEnd sets last and kind. It gives up the walk if that would carry the cursor past the rows that are still to come.
func (w *walk) findEnd(ctx context.Context, c *mysqlconn.Conn) (err error) {
	if !w.serial {
		// The type may have changed since an earlier pass chose the key.
		described, err := catalog.Describe(ctx, c, statementTimeout, w.table.Name)
		if err != nil {
			return err
		}
		if column := described.Column(w.column); column != nil {
			w.kind = column.DataType
		}
	}
	w.last, err = c.Query(ctx, statementTimeout, w.selectFrom("MAX("+sqlname.Quote(w.column)+")"))
	if !keyValue.MatchString(w.last) {
		w.last = ""
	}
	if strings.Contains(w.last, "-") && w.last > time.Now().Add(maxAhead).UTC().Format(time.DateTime) {
		w.walkKey = walkKey{why: "a row's " + w.column + " is in the future"}
	}
	return err
}

// end returns a cursor at the end of the walk.
func (w *walk) end() *cursor {
	return &cursor{Column: w.column, Type: w.kind, After: w.last, Stamp: w.stamp, Key: w.key}
}

// continues reports whether a cursor is along the walk's column, with comparable values.
func (w *walk) continues(c cursor) bool {
	return c.Column == w.column && (c.Type == "" || c.Type == w.kind)
}

// stampAt returns the created_at of the last row up to an id, or "".
func (w *walk) stampAt(ctx context.Context, c *mysqlconn.Conn, id string) (string, error) {
	if !w.dated || !keyValue.MatchString(id) {
		return "", nil
	}
	rows, err := c.Rows(ctx, statementTimeout, fmt.Sprintf("%s WHERE %s <= %s ORDER BY %[2]s DESC LIMIT 1",
		w.selectFrom(sqlname.Quote(w.table.CreatedAt)), sqlname.Quote(w.column), id))
	if len(rows) == 0 {
		return "", err
	}
	return rows[0][0], err
}

// primaryKey returns the value of cursor.Key. It has the types that can change the text of a value.
func (w *walk) primaryKey(ctx context.Context, c *mysqlconn.Conn) (string, error) {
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

// hasOtherKey reports whether the positions of the new rows may be those of an earlier primary key.
func (w *walk) hasOtherKey() bool { return w.from != nil && w.from.Key != "" && w.from.Key != w.key }

// reusesIDs reports whether a polled table may have new rows before its cursor, as after a TRUNCATE.
func (w *walk) reusesIDs(ctx context.Context, c *mysqlconn.Conn) (bool, error) {
	return w.showsReuse(
		func() (string, error) { return w.stampAt(ctx, c, w.from.After) },
		func() (uint64, error) { return catalog.NextID(ctx, c, statementTimeout, w.table.Name) })
}

// showsReuse decides reusesIDs. It asks only for what it needs.
func (w *walk) showsReuse(stampAtCursor func() (string, error), nextID func() (uint64, error)) (bool, error) {
	if before := w.from.Stamp; before != "" {
		stamp, err := stampAtCursor()
		if err != nil || stamp[:min(len(stamp), len(before))] > before { // the column may have got more digits
			return true, err
		}
	}
	after, last := w.bounds()
	if last >= after {
		return false, nil
	}
	// Deleting the newest rows leaves the counter where it is.
	next, err := nextID()
	return next <= after, err
}

// bounds returns the greatest id at the last pass, and now.
func (w *walk) bounds() (after, last uint64) {
	after, _ = strconv.ParseUint(w.from.After, 10, 64)
	last, _ = strconv.ParseUint(w.last, 10, 64)
	return after, last
}

// ahead returns the ids that may have new rows. If the greatest id has gone down, the later ones are new again.
func (w *walk) ahead(now time.Time) (ranges []hole) {
	after, last := w.bounds()
	for _, h := range w.from.reread() {
		h.to = min(h.to, last)
		if h.from <= h.to {
			ranges = append(ranges, h)
		}
	}
	if last > after {
		ranges = append(ranges, hole{from: after + 1, to: last, found: now})
	}
	return ranges
}

// withoutFailed returns the walk for a repair. An operator may have given up a failed row, and newer values of its key
// may be older than the records that the audit reads.
func (w *walk) withoutFailed() *walk {
	fresh := *w
	if w.from != nil {
		fresh.from = new(*w.from)
		fresh.from.Failed = ""
	}
	return &fresh
}

// ranges returns the SQL conditions for the new rows.
func (w *walk) ranges() (conditions []string) {
	column := sqlname.Quote(w.column)
	switch {
	case w.from == nil || w.last == "":
	case w.serial:
		for holes := range slices.Chunk(w.ahead(time.Time{}), holesAtOnce) {
			conditions = append(conditions, among(column, holes))
		}
	case !keyValue.MatchString(w.from.After):
		return []string{column + " <= " + literal(w.last)}
	case w.last != w.from.After:
		return []string{fmt.Sprintf("%s > %s AND %[1]s <= %[3]s", column, literal(w.from.After), literal(w.last))}
	}
	return conditions
}

// each visits the new rows in the order of the key.
func (w *walk) each(
	ctx context.Context, rows *outboxread.Reader, how outboxread.Scan, visit func(*outboxread.Row) error,
) error {
	how.Ranges = w.ranges()
	if len(how.Ranges) == 0 {
		return nil
	}
	table := w.table
	table.OrderBy = w.column
	_, err := rows.ReadTable(ctx, &table, outboxread.Selection{}, how, visit)
	return err
}

// read is each for the first time. It notes the ids that have no row.
func (w *walk) read(
	ctx context.Context, rows *outboxread.Reader, how outboxread.Scan, visit func(*outboxread.Row) error,
) error {
	if w.serial && w.from != nil {
		w.gaps.ahead = w.ahead(time.Now())
	}
	var text []byte
	column := -1
	err := w.each(ctx, rows, how, func(row *outboxread.Row) error {
		if !w.serial {
			return visit(row)
		}
		if column < 0 {
			column = row.Column(w.column)
		}
		text = row.AppendText(text[:0], column)
		row.Serial, _ = strconv.ParseUint(string(text), 10, 64) // the range has no other values
		if err := w.noteID(ctx, rows.Login, row.Serial); err != nil {
			return err
		}
		return visit(row)
	})
	w.gaps.finish()
	return err
}

// noteID takes the id of the next row out of the gaps. If those have become many, it drops the empty ones.
func (w *walk) noteID(ctx context.Context, login mysqlconn.Login, id uint64) error {
	w.gaps.subtract(id)
	limit := w.keptGaps + maxGaps
	if len(w.gaps.behind) < limit {
		return nil
	}
	if err := w.findOccupied(ctx, login); err != nil {
		return err
	}
	w.gaps.behind, _ = keepHoles(w.gaps.behind, limit, time.Now())
	w.keptGaps = len(w.gaps.behind)
	return nil
}

// hasUncommitted reports whether the range of a walk along a time has more rows than are committed.
func (w *walk) hasUncommitted(ctx context.Context, c *mysqlconn.Conn) (open bool, _ error) {
	plan, err := rowscan.OpenPlan(ctx, c, w.table.Name, w.column)
	if err != nil {
		return false, err
	}
	err = (&rowscan.Walk{Plan: plan, Bounds: w.ranges()}).Each(ctx, c, nil, func(from string) error {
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

// findOccupied finds out which gaps have a row by now. It reads uncommitted rows: that tells an open transaction,
// however long it takes, from one that was rolled back.
func (w *walk) findOccupied(ctx context.Context, login mysqlconn.Login) error {
	if len(w.gaps.behind) == 0 {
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
	for holes := range slices.Chunk(w.gaps.behind, holesAtOnce) {
		for i := range holes {
			holes[i].occupied = false
		}
		ids := rowscan.Walk{Plan: plan, Bounds: []string{among(column, holes)}}
		err := ids.Each(ctx, c, nil, func(from string) error { return occupy(ctx, c, "SELECT "+column+from, holes) })
		if err != nil {
			return err
		}
	}
	return nil
}

// occupy marks the holes in which a statement finds ids. Both are in ascending order.
func occupy(ctx context.Context, c *mysqlconn.Conn, statement string, holes []hole) error {
	result, err := c.Select(ctx, statementTimeout, statementTimeout, statement+" ORDER BY 1")
	if err != nil {
		return err
	}
	for cells := make([][]byte, 1); ; {
		if ok, err := result.Next(cells); !ok {
			return err
		}
		id, _ := strconv.ParseUint(string(cells[0]), 10, 64)
		for len(holes) > 1 && holes[0].to < id {
			holes = holes[1:]
		}
		holes[0].occupied = true
	}
}
