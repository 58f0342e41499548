package outboxread

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/snapshot"
)

// Scan says how ReadTable proceeds.
type Scan struct {
	// Session, if set, has the connection of the previous scan, and keeps it for the next.
	ConnCache *ConnCache
	// InOrder sorts by the time column if neither the key nor snapshot.order_by follows the inserts. A numeric
	// key by which the rows were polled keeps its order.
	InOrder bool
	// ChunkRows lowers the number of rows that one transaction reads, for a slow caller.
	ChunkRows int
	// AllowNoTimeColumn accepts a time range for a table without a time column. All its rows are then Undated.
	AllowNoTimeColumn bool
	// IncludeBackdated also visits the rows before the range if their time is the rule's timestamp. That is the time of an
	// event, which may be long before its row was written. Otherwise it visits those that another time zone would put
	// into the range: even a TIMESTAMP is hours off if the application's zone is not that of its session. With an
	// AUTO_INCREMENT key it also visits all rows after the first of those, whatever their times say.
	IncludeBackdated bool
	// AnyZone lets Backdated allow for another time zone even if the configuration names one.
	AnyZone bool
	// IncludeUnpublished also visits the rows outside the range that are not marked as published.
	IncludeUnpublished bool
	// Bounds are SQL conditions on the AUTO_INCREMENT column, outside of which the table is not read.
	Bounds []string
	// After, if set, is a key that ReadLeftovers has returned. The scan begins after it.
	After json.RawMessage
	// Partition, if not empty, is the only one that is read.
	Partition string
	// Ranges, if any, are SQL conditions on the indexed column Table.OrderBy. Only they are read, one after the other.
	Ranges []string
	// OnlyNeededColumns reads only the columns that the Reader's rules and the fields of a Row need, and those in Also. A row that
	// exceeds the row limit only because of the others may then seem to be within it.
	OnlyNeededColumns bool
	ExtraColumns      []string
}

// ReadTable visits the selected rows of a table, up to its current last key, in short read-only transactions. With a
// time range it also visits the rows that may be in it; see Row.Doubt.
func (r *Reader) ReadTable(
	ctx context.Context, t *Table, s Selection, how Scan, visit func(*Row) error,
) (TimeSource, error) {
	scan := tableScan{reader: r, table: t, selection: s, how: how, visit: visit}
	defer scan.close()
	if ids := s.IDs.forTable(t.Name); ids != nil && !ids.IDs.IsZero() {
		scan.ids = ids
		scan.selection.Since, scan.selection.Until = time.Time{}, time.Time{}
	}
	scan.conn = how.ConnCache.take(ctx)
	err := scan.prepare(ctx)
	if err == nil {
		err = scan.run(ctx)
	}
	if err == nil && how.ConnCache.keep(scan.conn) {
		scan.conn = nil
	}
	if err != nil {
		err = fmt.Errorf("table %s: %w", t.Name, err)
	}
	return scan.time.describe(), err
}

type tableScan struct {
	reader    *Reader
	table     *Table
	selection Selection
	ids       *tableIDs // nil unless the selection lists ids of the table
	how       Scan
	visit     func(*Row) error

	conn              *mysqlconn.Conn
	types             rowscan.TypeConn
	chunk             *rowscan.Rows // that row is from
	plan              *rowscan.Plan
	orderBy           string
	query             rowscan.Query // with the conditions of the selection
	time              *timeColumn
	id                int
	statusColumns     *statusColumns // nil if the relay leaves rows alone
	bounds            []string       // the conditions of the selection that the plan's index serves
	mayDropLowerBound bool           // the first row with a time ends the range's lower bound; see Scan.Backdated
	row               Row

	announced bool
}

func (s *tableScan) close() {
	if s.conn != nil {
		s.conn.Close()
	}
	s.types.Close()
}

// connect opens s.conn unless it is open.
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
	if s.time, err = findTimeColumn(ctx, c, s.table, columns, &s.selection); err != nil {
		return err
	}
	if how.IncludeBackdated && s.time != nil {
		s.time.includesBackdated = s.selection.TimeColumn == "" && !strings.EqualFold(s.time.Name, s.table.CreatedAt)
		s.time.includesOtherZones = !s.time.usesServerZone && (!s.time.zoneIsConfigured || how.AnyZone)
	}
	isAutoIncrement := s.plan.AutoIncrement()
	polledByNumber := how.InOrder && s.polledByNumber(columns)
	if how.InOrder && !isAutoIncrement && !polledByNumber && s.orderBy == "" && s.time != nil {
		s.orderBy = s.time.Name
		if s.plan, err = rowscan.PlanOf(described, s.orderBy); err != nil {
			return err
		}
	}
	s.plan = s.plan.InPartition(how.Partition)
	inAutoIncrementOrder := isAutoIncrement && s.orderBy == ""
	s.mayDropLowerBound = how.IncludeBackdated && inAutoIncrementOrder && !s.selection.Since.IsZero() && s.selection.ID == ""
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
	if s.table.Policy.Action != outbox.None {
		if s.statusColumns, err = findStatusColumns(s.table, described); err != nil {
			return err
		}
		if i := s.statusColumns.publishedAt; i >= 0 {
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
	s.chooseBounds(columns)
	return nil
}

// chooseBounds separates the conditions for which the plan's index has ranges. The server need not search for those.
func (s *tableScan) chooseBounds(columns []event.Column) {
	if s.ids != nil && len(s.ids.keyColumns()) == 1 {
		if i := idColumn(columns, s.ids.keyColumns()[0]); i >= 0 && columns[i].Name == s.plan.KeyNames()[0] {
			s.bounds, s.query.Conditions = s.query.Conditions, nil
		}
	}
	if s.plan.AutoIncrement() {
		s.bounds = append(s.bounds, s.how.Bounds...)
	} else {
		s.query.Conditions = append(s.query.Conditions, s.how.Bounds...)
	}
}

// selectNeededColumns applies Scan.Narrow.
func (s *tableScan) selectNeededColumns() {
	s.row.Table = s.plan.Layout()
	rules, err := s.reader.bindingOf(&s.row)
	if err != nil { // routing a row reports it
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

// polledByNumber reports whether the relay polls the table by a numeric id, as from a sequence.
func (s *tableScan) polledByNumber(columns []event.Column) bool {
	id := idColumn(columns, "")
	return s.table.ClaimedStatus != "" && id >= 0 && columns[id].Type.IsNumeric() && columns[id].Name == s.plan.KeyNames()[0]
}

func (s *tableScan) timeCondition() string {
	inRange := s.time.condition(&s.selection)
	if !s.how.IncludeUnpublished || s.statusColumns == nil {
		return inRange
	}
	return fmt.Sprintf("(%s OR (%s) IS NOT TRUE)", inRange, s.statusColumns.publishedCondition)
}

func (s *tableScan) conditions(columns []event.Column) (out []string, err error) {
	want := &s.selection
	switch {
	case s.ids != nil:
		return s.ids.conditions(columns)
	case want.ID != "":
		names, values := want.idParts(columns)
		for i, name := range names {
			field := findIDField(columns, name)
			if field.column < 0 {
				return nil, fmt.Errorf("the table has no column %q; use --column or --table", cmp.Or(name, "id"))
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
	return append(out, "("+want.Where+"\n)"), CheckWhere(want.Where) // the line break ends a comment
}

func (s *tableScan) run(ctx context.Context) (err error) {
	for _, condition := range s.how.Ranges {
		if err := s.read(ctx, []string{condition}, nil); err != nil {
			return err
		}
	}
	if len(s.how.Ranges) > 0 {
		return nil
	}
	var last json.RawMessage
	if s.plan.Indexed() { // otherwise the list of keys is the end
		if last, err = (&rowscan.Scan{Plan: s.plan}).Last(ctx, s.conn); last == nil {
			return err
		}
	}
	return s.read(ctx, s.bounds, last)
}

// read visits the selected rows within some bounds, up to a key.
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
		if droppedLowerBound { // continue after the current row, without a lower bound in time
			scan.After = rows.AppendKey(nil)
			scan.Close()
			scan.Query.Conditions[0] = s.timeCondition()
		}
	}
}

// visitChunk stops early if it reaches the row that ends the lower bound in time, and reports that.
func (s *tableScan) visitChunk(rows *rowscan.Rows) (droppedLowerBound bool, err error) {
	s.chunk = rows
	row := &s.row
	keyAt := len(snapshot.PositionPrefix + s.table.Name.String() + ":")
	for {
		if ok, err := rows.Next(&row.Row); !ok {
			return false, err
		}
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
		if s.mayDropLowerBound && row.Micros != 0 && row.TimeMatch != TimeOutOfRange {
			s.mayDropLowerBound, s.time.reachedRange = false, true
			return true, nil
		}
	}
}

// ErrAltered ends the reading of a table whose columns or keys have changed. It is retryable.
var ErrAltered = rowscan.ErrAltered

// ErrNoKey means that a table cannot be read, because it has no primary key.
var ErrNoKey = rowscan.ErrNoKey
