package outboxread

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/snapshot"
	"outbox-relay/internal/table/naming"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
)

// This file reads outbox rows from their table, for the audit and for commands such as verify and replay. ReadTable
// creates a tableScan, which works in two phases. prepare looks up the table's definition, chooses the order of the
// rows and turns the Selection into SQL conditions. run then fetches the rows in chunks, and adds each row's id, time
// and state before it calls the caller's function.
//
// A scan selects its rows in one of three ways. The first that applies is used:
//   - By list (tableScan.ids is not nil): Selection.IDs lists ids of this table.
//   - By one id (Selection.ID is not empty).
//   - By time and Selection.Where, both of which are optional. The other two ways ignore both.
//
// Package rowscan builds and runs the statements. It reads each chunk in a separate short transaction, so a slow caller
// does not keep a transaction open on the server.

// Scan has the options of ReadTable and ReadLeftovers.
type Scan struct {
	// ConnCache, if set, supplies the connection of the previous scan, and keeps the connection for the next scan.
	ConnCache *ConnCache

	// InOrder asks for the rows in the order in which they were written. Without Table.OrderBy, they are then sorted as
	// in a snapshot or a poll; see tableScan.insertOrder.
	InOrder bool

	// PreferAutoIncrement reads a table without Table.OrderBy in the order of its AUTO_INCREMENT column, even if that is
	// not its key. Unlike InOrder, it never sorts by a time, which may be the same for several rows.
	PreferAutoIncrement bool

	// ChunkRows, if positive, lowers the number of rows that one transaction reads. It is meant for a slow caller.
	ChunkRows int

	// AllowNoTimeColumn accepts a time range for a table that has no time column. All rows of the table are then visited,
	// with TimeMissing. Without this option, the scan returns ErrNoTimeColumn.
	AllowNoTimeColumn bool

	// IncludeBackdated also visits rows whose time is before the range, but that may have been written during the range.
	// Verify sets it during a possible loss.
	//
	// If the time column is the rule's timestamp, all earlier rows are visited, because that column has the time of an
	// event, which may be long before the row was written. For any other column, the earlier rows are visited if another
	// time zone would put them into the range. Even a TIMESTAMP is off by hours if the application's zone differs from the
	// zone of its MySQL session.
	//
	// If the table is read by an AUTO_INCREMENT key, the lower bound in time also ends at the first row that may be in the
	// range. For example, if row 7 is in the range, row 8 is visited even if its time is a year earlier, because row 8 was
	// inserted after row 7.
	IncludeBackdated bool

	// AnyZone makes IncludeBackdated allow for other time zones even if the configuration specifies the zone.
	AnyZone bool

	// IncludeUnpublished also visits the rows outside the time range that are not marked as published.
	IncludeUnpublished bool

	// MaxExamined, if positive, makes the scan return ErrNeedsScan if the server expects to examine more rows than that.
	MaxExamined int64

	// Bounds are SQL conditions on the AUTO_INCREMENT column, all of which a row must meet. They must not be combined with
	// Ranges, which replace the bounds of the scan.
	Bounds []string

	// After, if set, is a key that ReadLeftovers has returned. The scan begins after that key.
	After json.RawMessage

	// Last, if positive, takes the place of After, and limits the scan to about that many rows at the end of the table.
	// Table.OrderBy must be empty or have an index, because the server would otherwise sort the whole table.
	Last int

	// Partition, if set, is the name of the only partition to read.
	Partition string

	// Ranges, if set, are SQL conditions on the column Table.OrderBy, which must have an index. Unlike Bounds, they are
	// alternatives: each range is read separately, in the given order, so they should not overlap. The scan does not stop
	// at the table's last key then.
	Ranges []string

	// OnlyNeededColumns reads only the columns that the rules use, those that the fields of a Row are computed from, and
	// those named in ExtraColumns. The other columns do not count toward a row's size, so a row that exceeds
	// Reader.RowLimit may then appear to be within the limit.
	OnlyNeededColumns bool
	ExtraColumns      []string
}

// ReadTable calls visit for each selected row of t, up to the last key that the table has when the scan starts. The Row
// is reused, so visit must copy what it keeps. With a time range, ReadTable also visits the rows that only may be in
// the range, and sets Row.TimeMatch to the reason. The result describes the column from which the rows' times were
// taken.
func (r *Reader) ReadTable(
	ctx context.Context, t *Table, s Selection, how Scan, visit func(*Row) error,
) (TimeSource, error) {
	scan := tableScan{reader: r, table: t, selection: s, how: how, visit: visit}
	defer scan.close()

	// Rows that are listed by id are selected regardless of their times. The table's entry has no ids if there were too
	// many to store, and the time range then still applies.
	if ids := s.IDs.forTable(t.Name); ids != nil && !ids.IDs.IsZero() {
		scan.ids = ids
		scan.selection.Since, scan.selection.Until = time.Time{}, time.Time{}
	}

	// Without a cache or a working connection in it, take returns nil and prepare connects. A failed scan may have left
	// its connection unusable, so only a successful scan returns the connection to the cache.
	scan.conn = how.ConnCache.take(ctx)
	err := scan.prepare(ctx)
	if err == nil {
		err = scan.run(ctx)
	}

	if err == nil && how.ConnCache.keep(scan.conn) {
		scan.conn = nil // keeps scan.close from closing the cached connection
	}

	if err != nil {
		err = fmt.Errorf("table %s: %w", t.Name, err)
	}
	return scan.time.describe(), err
}

// tableScan is the state of one call of ReadTable or ReadLeftovers.
type tableScan struct {
	reader    *Reader
	table     *Table
	selection Selection
	ids       *tableIDs // nil unless the selection lists ids of the table
	how       Scan
	visit     func(*Row) error

	conn              *mysqlconn.Conn
	types             rowscan.TypeConn // used to look up the types of JSON values; see Table.JSONTypes
	chunk             *rowscan.Rows    // the chunk that contains the current row
	plan              *rowscan.Plan    // the table's columns, and the key and index by which it is read
	orderBy           string           // the column that is sorted by before the primary key, or ""
	query             rowscan.Query    // has the conditions that the server tests on each row
	time              *timeColumn      // nil if the table has no time column
	id                int              // the index of the id column, or -1
	statusColumns     *statusColumns   // nil if the relay neither marks nor deletes the table's rows
	bounds            []string         // the conditions that select ranges of the plan's index
	mayDropLowerBound bool             // the first row in the time range will end its lower bound; see visitChunk
	row               Row              // reused for every row

	announced bool // the user has been told that the scan is large
}

func (s *tableScan) close() {
	if s.conn != nil {
		s.conn.Close()
	}
	s.types.Close()
}

// connect returns s.conn. If the scan has no connection yet, connect first opens one and makes its session read-only. A
// cached connection was set up by an earlier scan. After an error, tableScan.close closes the connection.
func (s *tableScan) connect(ctx context.Context) (*mysqlconn.Conn, error) {
	if s.conn != nil {
		return s.conn, nil
	}

	c, err := mysqlconn.Dial(ctx, s.reader.Login)
	if err != nil {
		return nil, err
	}
	s.conn = c

	if _, err := c.Rows(ctx, queryTimeout, "SET SESSION TRANSACTION READ ONLY"); err != nil {
		return nil, err
	}
	if err := rowscan.Prepare(ctx, c); err != nil || s.reader.LockWait == 0 {
		return c, err
	}
	return c, c.LimitLockWaits(ctx, s.reader.LockWait)
}

// prepare connects, reads the table's definition, and sets the fields of s that run needs.
func (s *tableScan) prepare(ctx context.Context) error {
	how := s.how
	c, err := s.connect(ctx)
	if err != nil {
		return err
	}

	s.orderBy = s.table.OrderBy
	if s.plan, err = rowscan.OpenPlan(ctx, c, s.table.Name, s.orderBy); err != nil {
		return err
	}
	described := s.plan.Described()
	columns := described.EventColumns()

	// Find the time column, and decide which rows before the time range to include (see Scan.IncludeBackdated).
	if s.time, err = findTimeColumn(ctx, c, s.table, columns, &s.selection); err != nil {
		return err
	}
	if how.IncludeBackdated && s.time != nil {
		// If the time column is neither the user's choice nor CreatedAt, it is the rule's timestamp, which has event times.
		s.time.includesBackdated = s.selection.TimeColumn == "" && !strings.EqualFold(s.time.Name, s.table.CreatedAt)
		s.time.includesOtherZones = !s.time.usesServerZone && (!s.time.zoneIsConfigured || how.AnyZone)
	}

	// Choose the order. isAutoIncrement means that the key begins with the AUTO_INCREMENT column. It stays valid, because
	// the plan is replaced only if isAutoIncrement is false.
	isAutoIncrement := s.plan.AutoIncrement()
	polledByNumber := how.InOrder && s.polledByNumber(columns)
	if !isAutoIncrement && s.orderBy == "" {
		if how.InOrder {
			s.orderBy = s.insertOrder(described, polledByNumber)
		} else if how.PreferAutoIncrement {
			s.orderBy = naming.InsertOrder(described, outbox.Unused)
		}
		if s.plan, err = rowscan.PlanOf(described, s.orderBy); err != nil {
			return err
		}
	}
	s.plan = s.plan.InPartition(how.Partition)

	// The lower bound in time can end early only if later rows were inserted later, and only if there is such a bound. A
	// selection by one id has none, and ReadTable has cleared Since for a selection by list.
	inAutoIncrementOrder := isAutoIncrement && s.orderBy == ""
	s.mayDropLowerBound = how.IncludeBackdated && inAutoIncrementOrder &&
		!s.selection.Since.IsZero() && s.selection.ID == ""

	// These fields are the same for all rows. The id column is the column named id, or else a primary key of one column.
	// Without an id column, the key serves as the row's id.
	s.row.Ordered, s.id = isAutoIncrement || polledByNumber || s.orderBy != "", idColumn(columns, "")
	s.row.AssumedZone = s.time != nil && s.time.usesServerZone
	s.row.KeyAsID = s.id < 0

	s.query = rowscan.Query{Limit: snapshot.DefaultChunk, RowLimit: s.reader.RowLimit}
	if how.ChunkRows > 0 {
		s.query.Limit = min(s.query.Limit, how.ChunkRows)
	}
	s.query.VerbatimJSON = !s.table.JSONTypes
	if s.table.JSONTypes {
		s.query.TypeConn = &s.types
	}

	// Find the columns that show whether and when the relay has published a row.
	if s.table.Policy.Action != outbox.None {
		if s.statusColumns, err = findStatusColumns(s.table, described); err != nil {
			return err
		}
		if i := s.statusColumns.publishedAt; i >= 0 {
			// findTimeColumn looks for Table.CreatedAt, so this Table makes it describe published_at.
			marked := Table{CreatedAt: columns[i].Name, Policy: s.table.Policy}
			if s.row.publishedAt, err = findTimeColumn(ctx, c, &marked, columns, &Selection{}); err != nil {
				return err
			}
		}
	}

	if how.OnlyNeededColumns {
		s.selectNeededColumns()
	}
	if s.query.Conditions, err = s.conditions(columns); err != nil {
		return err
	}
	if how.MaxExamined > 0 {
		examined, err := rowscan.Examined(ctx, c, s.table.Name, strings.Join(s.query.Conditions, " AND "))
		if err != nil || examined > how.MaxExamined {
			return cmp.Or(err, ErrNeedsScan)
		}
	}
	s.chooseBounds(columns)
	return nil
}

// chooseBounds decides which conditions go into s.bounds, so that the scan need not examine every row. Bounds limit the
// part of the index that is read, whereas the other conditions are tested on each row of that part. A condition
// qualifies if it is on the first column of the plan's key, which is s.orderBy, if any, followed by the primary key.
func (s *tableScan) chooseBounds(columns []event.Column) {
	// A selection by list has at most one condition for each column of the id, and no other conditions. So if the id has
	// one column, all conditions can be moved.
	if s.ids != nil && len(s.ids.keyColumns()) == 1 {
		if i := idColumn(columns, s.ids.keyColumns()[0]); i >= 0 && columns[i].Name == s.plan.KeyNames()[0] {
			s.bounds, s.query.Conditions = s.query.Conditions, nil
		}
	}

	// Scan.Bounds are on the AUTO_INCREMENT column, so they qualify only if the key begins with that column.
	if s.plan.AutoIncrement() {
		s.bounds = append(s.bounds, s.how.Bounds...)
	} else {
		s.query.Conditions = append(s.query.Conditions, s.how.Bounds...)
	}
}

// selectNeededColumns implements Scan.OnlyNeededColumns. An absent column has the index -1, which matches no column.
func (s *tableScan) selectNeededColumns() {
	s.row.Table = s.plan.Layout()
	rules, err := s.reader.bindingOf(&s.row)
	if err != nil { // read all columns; the caller gets this error when it routes a row
		return
	}

	needed := []int{s.id}
	for _, name := range s.how.ExtraColumns {
		needed = append(needed, s.row.Column(name))
	}
	if s.time != nil {
		needed = append(needed, s.time.index)
	}
	if m := s.statusColumns; m != nil {
		needed = append(needed, m.status, m.publishedAt, m.lastError, m.sentColumn)
	}

	s.query.Wants = func(column int) bool { return rules.Reads(column) || slices.Contains(needed, column) }
}

// insertOrder returns the column for Scan.InOrder, or "" for the key. It is the column by which a snapshot or a poll
// sorts. Where those use a key that is not AUTO_INCREMENT, the time column takes its place, unless the relay polls by
// that key: binlog mode has published the rows in commit order, and ids that come in blocks do not follow that.
func (s *tableScan) insertOrder(described *catalog.Table, polledByNumber bool) string {
	column := naming.InsertOrder(described, cmp.Or(s.selection.TimeColumn, s.table.CreatedAt))
	if column == "" && !polledByNumber && s.time != nil {
		return s.time.Name
	}
	return column
}

// polledByNumber reports whether the relay polls the table, and the key begins with a numeric id. Such ids are assumed
// to increase with each INSERT, as they do if they come from a sequence. ClaimedStatus is set only in poll mode.
func (s *tableScan) polledByNumber(columns []event.Column) bool {
	id := idColumn(columns, "")
	return s.table.ClaimedStatus != "" && id >= 0 && columns[id].Type.IsNumeric() &&
		columns[id].Name == s.plan.KeyNames()[0]
}

// timeCondition returns the SQL condition for the time range. With Scan.IncludeUnpublished, the condition also accepts
// every row that is not marked as published.
func (s *tableScan) timeCondition() string {
	inRange := s.time.condition(&s.selection)
	if !s.how.IncludeUnpublished || s.statusColumns == nil {
		return inRange
	}
	return fmt.Sprintf("(%s OR (%s) IS NOT TRUE)", inRange, s.statusColumns.publishedCondition)
}

// conditions returns the SQL conditions for the selection. The conditions on ids may select too many rows, so
// visitChunk tests the ids again. The condition for a time range comes first, because read may have to replace it.
func (s *tableScan) conditions(columns []event.Column) (out []string, err error) {
	want := &s.selection
	switch {
	case s.ids != nil:
		return s.ids.conditions(columns)
	case want.ID != "":
		names, values := idParts(columns, want.IDColumn, want.ID)
		for i, name := range names {
			field := findIDField(columns, name)
			if field.column < 0 {
				return nil, ErrNoIDColumn
			}
			out = append(out, field.condition(columns, values[i]))
		}
		return out, nil
	case want.HasTimeRange() && s.time != nil:
		out = []string{s.timeCondition()}
	case want.HasTimeRange() && !s.how.AllowNoTimeColumn:
		return nil, ErrNoTimeColumn
	}

	if want.Where == "" {
		return out, nil
	}
	// The line break keeps a "--" comment at the end of the user's text from hiding the closing parenthesis.
	return append(out, "("+want.Where+"\n)"), CheckWhere(want.Where)
}

// run visits the selected rows. prepare must have succeeded.
func (s *tableScan) run(ctx context.Context) (err error) {
	for _, condition := range s.how.Ranges {
		if err := s.read(ctx, []string{condition}, nil); err != nil {
			return err
		}
	}
	if len(s.how.Ranges) > 0 {
		return nil
	}

	// Find the start before the end. In the opposite order, new rows could move the start past the end.
	if s.how.Last > 0 {
		if s.how.After, err = s.plan.KeyBeforeLast(ctx, s.conn, s.how.Last); err != nil {
			return err
		}
	}

	// Find the current last key, so that the scan ends even if rows keep arriving. Without an index this is unnecessary,
	// because rowscan then lists all keys in advance.
	var last json.RawMessage
	if s.plan.Indexed() {
		if last, err = (&rowscan.Scan{Plan: s.plan}).Last(ctx, s.conn); last == nil {
			return err // nil if the table is empty
		}
	}

	return s.read(ctx, s.bounds, last)
}

// read visits the selected rows that meet bounds, up to and including the key until. A nil key sets no limit.
func (s *tableScan) read(ctx context.Context, bounds []string, until json.RawMessage) error {
	scan := rowscan.Scan{
		Plan: s.plan, Query: s.query, Bounds: bounds, Until: until, TempDir: s.reader.TempDir, Meter: s.reader.Meter,
		After: s.how.After,
	}
	defer scan.Close()

	for {
		rows, err := scan.Next(ctx, s.conn)
		if rows == nil {
			return err
		}
		s.announce()

		droppedLowerBound, err := s.visitChunk(rows)
		if err != nil {
			return err
		}
		// The rest of this chunk was selected with the lower bound in time, so rows may be missing from it. Restart the scan
		// after the current row, with a time condition that has no lower bound.
		if droppedLowerBound {
			scan.After = rows.AppendKey(nil)
			scan.Close()
			// The first condition is the time range: mayDropLowerBound rules out a selection by id, and a row with a time
			// implies a time column. visitChunk has set s.time.reachedRange, which removes the lower bound.
			scan.Query.Conditions[0] = s.timeCondition()
		}
	}
}

// visitChunk fills in the fields of each selected row of a chunk, and calls s.visit. It returns true, without finishing
// the chunk, after it has visited the row at which the lower bound in time ends (see Scan.IncludeBackdated).
func (s *tableScan) visitChunk(rows *rowscan.Rows) (droppedLowerBound bool, err error) {
	s.chunk = rows
	row := &s.row
	keyAt := len(snapshot.PositionPrefix + s.table.Name.String() + ":") // where the key begins in a position

	for {
		if ok, err := rows.Next(&row.Row); !ok {
			return false, err
		}
		// Test the ids exactly: here against Selection.ID, and below against Selection.IDs. The second test can need the
		// row's time. Each test accepts every row if its field is not set.
		if !s.selection.matchesID(row) {
			continue
		}

		row.Position = rows.AppendPosition(append(row.Position[:0], snapshot.PositionPrefix...))
		row.ID = row.AppendText(row.ID[:0], s.id)
		if s.id < 0 {
			row.ID = append(row.ID, row.Position[keyAt:]...)
		}
		row.Micros = s.time.micros(row.Cells)
		if !s.selection.MatchesIDs(row) {
			continue
		}

		// classify assumes that the row meets the SQL for the time range. With IncludeUnpublished that need not be so, and
		// excludes detects the rows that are certainly outside. A row that is selected by Selection.ID was read regardless of
		// the time range, so it is not classified.
		if s.selection.HasTimeRange() && s.selection.ID == "" {
			row.TimeMatch = s.time.classify(row.Micros)
			if s.how.IncludeUnpublished && s.time.excludes(row.Micros) {
				row.TimeMatch = TimeOutOfRange
			}
		}

		if s.statusColumns != nil {
			row.State, row.Mutable = s.statusColumns.state(row), s.statusColumns.mutable
			row.StatusColumn = s.statusColumns.statusName
			row.LooksSent = row.State == Unmarked && s.statusColumns.looksSent(row)
		}

		if err := s.visit(row); err != nil {
			return false, err
		}

		// This is the first row that has a time and may be in the range. The following rows were inserted after it, so they
		// may have been written during the range even if their time is earlier.
		if s.mayDropLowerBound && row.Micros != 0 && row.TimeMatch != TimeOutOfRange {
			s.mayDropLowerBound, s.time.reachedRange = false, true
			return true, nil
		}
	}
}

// ErrNoIDColumn means that a table does not have Selection.IDColumn.
var ErrNoIDColumn = errors.New("the table has no such column")

// ErrNeedsScan means that no index keeps a scan within Scan.MaxExamined.
var ErrNeedsScan = errors.New("the table is large, and no index fits the search")
