package watch

import (
	"context"
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"

	binlogevent "outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/mysql/sqltoken"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rowid"
	"outbox-relay/internal/table/rowscan"
)

// A rowFilter asks the server about this many rows or bytes at once.
const filteredRows, filteredBytes = 200, 256 << 10

// rowFilter applies Table.Where to rows of the binlog. Only the server can evaluate SQL, so it gets the values that the
// condition reads.
type rowFilter struct {
	*Options

	visit   func(*outboxread.Row) error
	table   *outboxread.Table
	columns []string // that the condition names
	conn    *mysqlconn.Conn

	rows  []outboxread.Row
	bytes int
}

func newRowFilter(o *Options, table *outboxread.Table, visit func(*outboxread.Row) error) *rowFilter {
	f := &rowFilter{Options: o, table: table, visit: visit}
	for tokens := sqltoken.New([]byte(o.Table.Where), 0); tokens.Peek().Kind != sqltoken.End; {
		token := tokens.Next()
		for _, name := range o.Table.Columns {
			if token.IsName() && strings.EqualFold(token.Name(), name) && !slices.Contains(f.columns, name) {
				f.columns = append(f.columns, name)
			}
		}
	}
	return f
}

func (f *rowFilter) close() {
	if f.conn != nil {
		f.conn.Close()
	}
}

// add visits a row if it meets the condition, at the latest during flush.
func (f *rowFilter) add(ctx context.Context, row *outboxread.Row) error {
	if f.Table.Where == "" {
		return f.visit(row)
	}
	own := *row
	own.ID, own.Position, own.Cells = slices.Clone(row.ID), slices.Clone(row.Position), slices.Clone(row.Cells)
	for i := range own.Cells {
		own.Cells[i].Raw = slices.Clone(own.Cells[i].Raw)
		f.bytes += len(own.Cells[i].Raw)
	}
	f.rows = append(f.rows, own)
	if len(f.rows) < filteredRows && f.bytes < filteredBytes {
		return nil
	}
	return f.flush(ctx)
}

func (f *rowFilter) flush(ctx context.Context) error {
	rows := f.rows
	f.rows, f.bytes = nil, 0
	if len(rows) == 0 {
		return nil
	}
	// The first SELECT gives the values the names and collations of the table's columns.
	names := []string{"0 AS `row number`"}
	for _, name := range f.columns {
		names = append(names, sqlname.Quote(name))
	}
	selects := []string{fmt.Sprintf("SELECT %s FROM %s WHERE FALSE",
		strings.Join(names, ", "), sqlname.QuoteTable(f.table.Name))}
	numbers, numberOf := map[string]string{}, make([]string, len(rows))
	for i := range rows {
		values := f.literals(&rows[i])
		if numbers[values] == "" {
			numbers[values] = strconv.Itoa(i)
			selects = append(selects, "SELECT "+numbers[values]+values)
		}
		numberOf[i] = numbers[values]
	}
	selected, err := f.ask(ctx, fmt.Sprintf("SELECT `row number` FROM (%s) AS %s WHERE (%s\n)",
		strings.Join(selects, " UNION ALL "), sqlname.Quote(f.table.Name.Name), f.Table.Where))
	if err != nil {
		return fmt.Errorf("applying --where to the binlog: %w", err)
	}
	for i := range rows {
		// A row over the size limit has lost its large values.
		if rows[i].Limit == 0 && !slices.Contains(selected, numberOf[i]) {
			continue
		}
		if err := f.visit(&rows[i]); err != nil {
			return err
		}
	}
	return nil
}

// literals returns the values that the condition reads, each after a comma.
func (f *rowFilter) literals(row *outboxread.Row) string {
	var b strings.Builder
	for _, name := range f.columns {
		b.WriteString(", " + literal(row, row.Column(name)))
	}
	return b.String()
}

func literal(row *outboxread.Row, column int) string {
	if column < 0 || row.Cells[column].State != binlogevent.CellValue {
		return "NULL"
	}
	c, raw := &row.Table.Columns[column], row.Cells[column].Raw
	text, err := value.Append(nil, c, raw)
	switch {
	case err != nil:
		return "NULL"
	case c.Type == binlogevent.ColumnBit:
		return new(big.Int).SetBytes(raw).String()
	case c.Type.IsNumeric():
		return string(text)
	case rowid.IsBinary(c):
		return fmt.Sprintf("x'%x'", text)
	}
	return fmt.Sprintf("_utf8mb4 x'%x'", text) // unlike sqlname.Literal, it yields to the column's collation
}

func (f *rowFilter) ask(ctx context.Context, statement string) (_ []string, err error) {
	if f.conn == nil {
		if f.conn, err = mysqlconn.Dial(ctx, f.Rows.Login); err != nil {
			return nil, err
		}
		if _, err := f.conn.Rows(ctx, mysqlconn.DefaultTimeout, "SET SESSION TRANSACTION READ ONLY"); err != nil {
			return nil, err
		}
		if err := rowscan.Prepare(ctx, f.conn); err != nil {
			return nil, err
		}
	}
	rows, err := f.conn.Rows(ctx, mysqlconn.DefaultTimeout, statement)
	return slices.Concat(rows...), err
}
