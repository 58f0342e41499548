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
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/mark"
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/snapshot"
)

const (
	// searchRows is how many rows a statement with a condition examines at most.
	searchRows    = 100_000
	searchTimeout = 10 * time.Minute
)

// Scan says how ReadTable proceeds.
type Scan struct {
	// Session, if set, has the connection of the previous scan, and keeps it for the next.
	Session *Session
	// InOrder sorts by the time column if neither the key nor snapshot.order_by follows the inserts. A numeric
	// key by which the rows were polled keeps its order.
	InOrder bool
	// Chunk lowers the number of rows that one transaction reads, for a slow caller.
	Chunk int
	// NoTimeColumn accepts a time range for a table without a time column. All its rows are then Undated.
	NoTimeColumn bool
	// Backdated also visits the rows before the range if their time is the rule's timestamp. That is the time of an
	// event, which may be long before its row was written. Otherwise it visits those that another time zone would put
	// into the range: even a TIMESTAMP is hours off if the application's zone is not that of its session. With an
	// AUTO_INCREMENT key it also visits all rows after the first of those, whatever their times say.
	Backdated bool
	// Unpublished also visits the rows outside the range that are not marked as published.
	Unpublished bool
	// Bounds are SQL conditions on the key, outside of which the table is not read.
	Bounds []string
	// Ranges, if any, are SQL conditions on the indexed column Table.OrderBy. Only they are read, one after the other.
	Ranges []string
	// Narrow reads only the columns that the Reader's rules and the fields of a Row need, and those in Also. A row that
	// exceeds the row limit only because of the others may then seem to be within it.
	Narrow bool
	Also   []string
}

// ReadTable visits the selected rows of a table, up to its current last key, in short read-only transactions. With a
// time range it also visits the rows that may be in it; see Row.Doubt.
func (r *Reader) ReadTable(
	ctx context.Context, t *Table, s Selection, how Scan, visit func(*Row) error,
) (Dating, error) {
	scan := tableScan{reader: r, table: t, selection: s, how: how, visit: visit}
	defer scan.close()
	if named := s.Named.of(t.Name); named != nil && !named.IDs.IsZero() {
		scan.named = named
		scan.selection.Since, scan.selection.Until = time.Time{}, time.Time{}
	}
	scan.conn = how.Session.take(ctx)
	err := scan.prepare(ctx)
	if err == nil {
		err = scan.run(ctx)
	}
	if err == nil && how.Session.keep(ctx, scan.conn) {
		scan.conn = nil
	}
	if err != nil {
		err = fmt.Errorf("table %s: %w", t.Name, err)
	}
	return scan.time.dating(), err
}

type tableScan struct {
	reader    *Reader
	table     *Table
	selection Selection
	named     *namedRows // nil unless the selection lists ids of the table
	how       Scan
	visit     func(*Row) error

	conn    *mysqlconn.Conn
	types   rowscan.TypeConn
	plan    *rowscan.Plan
	orderBy string
	query   rowscan.Query // with the conditions of the selection
	time    *timeColumn
	id      int
	marks   *marks          // nil if the relay leaves rows alone
	after   json.RawMessage // key of the last row that was read
	widens  bool            // the first row with a time ends the range's lower bound; see Scan.Backdated
	row     Row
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
	if _, err := c.Rows(ctx, askTimeout, "SET SESSION TRANSACTION READ ONLY"); err != nil {
		return nil, err
	}
	if err := rowscan.Prepare(ctx, c); err != nil || s.reader.LockWait == 0 {
		return c, err
	}
	_, err = c.Rows(ctx, askTimeout, mysqlsession.LimitLockWaits(s.reader.LockWait))
	return c, err
}

// begin starts the next transaction, during which the table cannot be altered.
func (s *tableScan) begin(ctx context.Context) error {
	name := sqlname.QuoteTable(s.table.Name)
	for _, statement := range []string{"START TRANSACTION READ ONLY", "SELECT 1 FROM " + name + " LIMIT 0"} {
		if _, err := s.conn.Rows(ctx, askTimeout, statement); err != nil {
			return err
		}
	}
	plan, err := rowscan.NewPlan(ctx, s.conn, s.table.Name, s.orderBy)
	if err == nil && (plan == nil || s.plan != nil && !s.plan.SameLayout(plan)) {
		return ErrAltered
	}
	s.plan = cmp.Or(s.plan, plan)
	return err
}

func (s *tableScan) prepare(ctx context.Context) error {
	how := s.how
	c, err := s.connect(ctx)
	if err != nil {
		return err
	}
	s.orderBy = s.table.OrderBy
	if err := s.begin(ctx); err != nil {
		return err
	}
	described := s.plan.Described()
	columns := described.EventColumns()
	if s.time, err = findTimeColumn(ctx, c, s.table, columns, &s.selection); err != nil {
		return err
	}
	if how.Backdated && s.time != nil {
		s.time.backdated = s.selection.TimeColumn == "" && !strings.EqualFold(s.time.Name, s.table.CreatedAt)
		s.time.shifted = !s.time.local && !s.time.stated
	}
	counts := s.plan.AutoIncrement()
	polledByNumber := how.InOrder && s.polledByNumber(columns)
	if how.InOrder && !counts && !polledByNumber && s.orderBy == "" && s.time != nil {
		s.orderBy = s.time.Name
		if s.plan, err = rowscan.PlanOf(described, s.orderBy); err != nil {
			return err
		}
	}
	s.widens = how.Backdated && counts && s.orderBy == "" && !s.selection.Since.IsZero() && s.selection.ID == ""
	s.row.Ordered, s.id = counts || polledByNumber || s.orderBy != "", idColumn(columns, "")
	s.row.AssumedZone = s.time != nil && s.time.local
	s.row.KeyAsID = s.id < 0
	s.query = rowscan.Query{Limit: snapshot.DefaultChunk, RowLimit: s.reader.RowLimit, Timeout: searchTimeout}
	if how.Chunk > 0 {
		s.query.Limit = min(s.query.Limit, how.Chunk)
	}
	s.query.VerbatimJSON = !s.table.JSONTypes
	if s.table.JSONTypes {
		s.query.TypeConn = &s.types
	}
	if s.table.Policy.Action != mark.None {
		if s.marks, err = findMarks(s.table, described); err != nil {
			return err
		}
		if i := s.marks.publishedAt; i >= 0 {
			marked := Table{CreatedAt: columns[i].Name, Policy: s.table.Policy}
			if s.row.publishedAt, err = findTimeColumn(ctx, c, &marked, columns, &Selection{}); err != nil {
				return err
			}
		}
	}
	if how.Narrow {
		s.narrow()
	}
	s.query.Conditions, err = s.conditions(columns)
	return err
}

// narrow applies Scan.Narrow.
func (s *tableScan) narrow() {
	s.row.Table = s.plan.Layout()
	rules, err := s.reader.bindingOf(&s.row)
	if err != nil { // routing a row reports it
		return
	}
	needed := []int{s.id}
	for _, name := range s.how.Also {
		needed = append(needed, s.row.Column(name))
	}
	if s.time != nil {
		needed = append(needed, s.time.index)
	}
	if m := s.marks; m != nil {
		needed = append(needed, m.status, m.publishedAt, m.lastError)
	}
	s.query.Wants = func(column int) bool { return rules.Reads(column) || slices.Contains(needed, column) }
}

// polledByNumber reports whether the relay polls the table by a numeric id, as from a sequence.
func (s *tableScan) polledByNumber(columns []event.Column) bool {
	id := idColumn(columns, "")
	return s.table.Claimed != "" && id >= 0 && columns[id].Type.IsNumeric() && columns[id].Name == s.plan.KeyNames()[0]
}

func (s *tableScan) timeCondition() string {
	inRange := s.time.condition(&s.selection)
	if !s.how.Unpublished || s.marks == nil {
		return inRange
	}
	return fmt.Sprintf("(%s OR (%s) IS NOT TRUE)", inRange, s.marks.isPublished)
}

func (s *tableScan) conditions(columns []event.Column) (out []string, err error) {
	want := &s.selection
	switch {
	case s.named != nil:
		return s.named.conditions(columns)
	case want.ID != "":
		i := idColumn(columns, want.IDColumn)
		if i < 0 {
			return nil, fmt.Errorf("it has no column %q; use --column or --table", cmp.Or(want.IDColumn, "id"))
		}
		return []string{idCondition(&columns[i], want.ID)}, nil
	case want.Timed() && s.time != nil:
		out = []string{s.timeCondition()}
	case want.Timed() && !s.how.NoTimeColumn:
		return nil, ErrNoTimeColumn
	}
	if want.Where == "" {
		return out, nil
	}
	return append(out, "("+want.Where+"\n)"), CheckWhere(want.Where) // the line break ends a comment
}

func (s *tableScan) run(ctx context.Context) error {
	if len(s.how.Ranges) > 0 {
		return s.readRanges(ctx)
	}
	last, err := s.plan.LastKey(ctx, s.conn, searchTimeout)
	if err != nil || last == nil {
		return err
	}
	// A condition that matches little must not hold one transaction open for the whole table.
	for len(s.query.Conditions)+len(s.how.Bounds) > 0 && s.selection.ID == "" && s.named == nil {
		rest, err := s.plan.Between(s.after, last)
		if err != nil {
			return err
		}
		rest = append(rest, s.how.Bounds...)
		end, err := s.plan.EndKey(ctx, s.conn, rowscan.Query{Conditions: rest, Limit: searchRows, Timeout: searchTimeout})
		if err != nil {
			return err
		}
		if end == nil {
			break
		}
		if err := s.readUpTo(ctx, end); err != nil {
			return err
		}
		s.after = end
	}
	return s.readUpTo(ctx, last)
}

func (s *tableScan) readRanges(ctx context.Context) error {
	for _, condition := range s.how.Ranges {
		s.after, s.how.Bounds = nil, []string{condition}
		if err := s.readUpTo(ctx, nil); err != nil {
			return err
		}
	}
	return nil
}

func (s *tableScan) readUpTo(ctx context.Context, end json.RawMessage) error {
	for {
		if err := s.begin(ctx); err != nil {
			return err
		}
		keys, err := s.plan.Between(s.after, end)
		if err != nil {
			return err
		}
		q := s.query
		q.Conditions = slices.Concat(keys, s.how.Bounds, q.Conditions)
		rows, err := s.plan.Select(ctx, s.conn, q)
		if err != nil {
			return err
		}
		if n, err := s.visitChunk(rows); err != nil || n < q.Limit {
			return err
		}
	}
}

func (s *tableScan) visitChunk(rows *rowscan.Rows) (n int, err error) {
	row := &s.row
	keyAt := len(snapshot.PositionPrefix + s.table.Name.String() + ":")
	for {
		if ok, err := rows.Next(&row.Row); !ok {
			return n, err
		}
		n++
		if n == s.query.Limit {
			s.after = rows.AppendKey(nil)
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
		if !s.selection.Names(row) {
			continue
		}
		if s.selection.Timed() && s.selection.ID == "" {
			row.Doubt = s.time.doubt(row.Micros)
			if s.how.Unpublished && s.time.excludes(row.Micros) {
				row.Doubt = Outside
			}
		}
		if s.marks != nil {
			row.State, row.Mutable = s.marks.state(row), s.marks.mutable
			row.StatusColumn = s.marks.statusName
		}
		if err := s.visit(row); err != nil {
			return n, err
		}
		if s.widens && row.Micros != 0 && row.Doubt != Outside {
			return s.query.Limit, s.widen(rows)
		}
	}
}

// widen drops the rest of a chunk, so that the next one continues after the current row without a lower bound in time.
func (s *tableScan) widen(rows *rowscan.Rows) error {
	s.widens, s.time.reached, s.after = false, true, rows.AppendKey(nil)
	s.query.Conditions[0] = s.timeCondition()
	for {
		if ok, err := rows.Next(&s.row.Row); !ok {
			return err
		}
	}
}

// ErrAltered ends the reading of a table whose columns or keys have changed. It is retryable.
var ErrAltered = errors.New("it was altered while it was read; run the command again")

// ErrNoKey means that a table cannot be read, because it has no primary key.
var ErrNoKey = rowscan.ErrNoKey
