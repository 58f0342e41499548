// Package rowscan reads a table with SELECT and returns its rows as the binlog reader would: as binlog.Row, with the
// bytes of a row image in each cell.
//
// [Walk] divides a table into windows that each take the server a moment, and [Scan] reads their rows. The caller owns
// the connection, and retries after it breaks. See DESIGN.md.
package rowscan

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/mysqlconn"
)

// Query says which rows to read.
type Query struct {
	Conditions []string      // SQL, joined by AND
	Limit      int           // rows
	RowLimit   int64         // bytes; a larger row comes without its large values
	Timeout    time.Duration // until the first row
	TypeConn   *TypeConn     // if set, the types of ambiguous JSON values are looked up
	Extra      string        // an expression to select too, if any; see Rows.Extra
	Lock       string        // such as FOR UPDATE, if any
	// VerbatimJSON leaves documents unparsed; see jsonb.Verbatim. It overrides TypeConn.
	VerbatimJSON bool
	// Wants, if set, chooses the columns to read besides the key. The cells of the others are absent, and count for a
	// row's size only if their type is a large one.
	Wants func(column int) bool
}

// cellSource returns rows as mysqlconn.Result does.
type cellSource interface {
	Next(cells [][]byte) (bool, error)
}

// Rows is the result of a Query, in key order. After Plan.Select, its connection is busy until Next returns false.
type Rows struct {
	ctx    context.Context
	plan   *Plan
	query  Query
	conn   *mysqlconn.Conn
	result cellSource
	buffer *buffer // the result, in a Scan
	ended  bool

	columns  []int    // that are selected
	received [][]byte // their values, and then the sizes and Query.Extra

	texts [][]byte // by column of the table
	cells []event.Cell
	image []byte // what the cells point to
	ends  []int  // of the columns in image
}

// maxKeptImage is the largest row buffer that is reused.
const maxKeptImage = 1 << 20

// Select starts a query on a connection that Prepare has set up. ctx also covers the calls of Next.
func (p *Plan) Select(ctx context.Context, c *mysqlconn.Conn, q Query) (*Rows, error) {
	columns := p.wanted(q)
	result, err := c.Select(ctx, q.Timeout, responseTimeout, p.statement(q, columns))
	if err != nil {
		return nil, err
	}
	if result.Columns() < len(columns) {
		return nil, fmt.Errorf("the server returned %d of %d columns", result.Columns(), len(columns))
	}
	return &Rows{
		ctx: ctx, plan: p, query: q, conn: c, result: result,
		columns: columns, received: make([][]byte, result.Columns()), texts: make([][]byte, len(p.table.Columns)),
		cells: slices.Repeat([]event.Cell{{State: event.CellAbsent}}, len(p.table.Columns)),
	}, nil
}

// wanted returns the columns that a query reads.
func (p *Plan) wanted(q Query) (columns []int) {
	for i := range p.table.Columns {
		if q.Wants == nil || q.Wants(i) || slices.ContainsFunc(p.key, func(k keyColumn) bool { return k.index == i }) {
			columns = append(columns, i)
		}
	}
	return columns
}

// Next reads a row, which is valid until the next call, and returns false after the last one. A value that cannot be
// converted is an error of package value. After an error the connection can only be closed, unless Ended is true.
//
// The server returns no text for a JSON value that prints larger than max_allowed_packet. Its cell is dropped, and the
// row has a Limit even if its Size is within it.
func (r *Rows) Next(row *binlog.Row) (bool, error) {
	if ok, err := r.result.Next(r.received); err != nil || !ok {
		r.ended = err == nil || mysqlconn.Refused(err)
		return false, err
	}
	r.spread()
	err := r.convert(row)
	return err == nil, err
}

// peek makes a buffered row the current one, without converting it.
func (r *Rows) peek(row bufferedRow) {
	r.buffer.load(row, r.received)
	r.spread()
}

// spread assigns the received values to their columns.
func (r *Rows) spread() {
	for n, i := range r.columns {
		r.texts[i] = r.received[n]
	}
}

// convert turns the selected text into a row image.
func (r *Rows) convert(row *binlog.Row) error {
	t := r.plan.table
	size := (len(t.Columns) + 7) / 8
	if cap(r.image) > maxKeptImage {
		r.image = nil
	}
	// Cells point into image, which may move while it grows: they are cut when it is complete.
	r.image, r.ends = r.image[:0], r.ends[:0]
	unprintable := false
	for _, i := range r.columns {
		col := &t.Columns[i]
		r.cells[i] = event.Cell{State: event.CellNull}
		if col.Type == event.ColumnJSON && r.texts[i] != nil && len(r.texts[i]) == 0 {
			r.cells[i].State, unprintable = event.CellDropped, true
		} else if r.texts[i] != nil {
			from := len(r.image)
			image, err := r.appendImage(r.image, i)
			if err != nil {
				return err
			}
			r.image = image
			r.cells[i].State = event.CellValue
			size += col.LengthBytes()
			if !slices.Contains(r.plan.large, i) {
				size += len(r.image) - from
			}
		}
		r.ends = append(r.ends, len(r.image))
	}
	from := 0
	for n, i := range r.columns {
		if r.cells[i].State == event.CellValue {
			r.cells[i].Raw = r.image[from:r.ends[n]:r.ends[n]]
		}
		from = r.ends[n]
	}
	limit, size, err := r.applyRowLimit(size)
	if err != nil {
		return err
	}
	if unprintable {
		limit = r.query.RowLimit
	}
	*row = binlog.Row{Table: t, Cells: r.cells, Size: size, Limit: limit}
	return nil
}

// Ended reports whether the server has ended the result, after its last row or with an error.
func (r *Rows) Ended() bool { return r.ended }

// Extra returns the current row's value of Query.Extra.
func (r *Rows) Extra() string { return string(r.received[len(r.received)-1]) }

// Bytes returns the size of the current row's values in memory.
func (r *Rows) Bytes() int { return len(r.image) }

// AppendKey appends the current row's key in the form that Plan.Between takes.
func (r *Rows) AppendKey(dst json.RawMessage) json.RawMessage {
	if b := r.buffer; b != nil && b.rows[b.next-1].key != nil {
		return append(dst, b.rows[b.next-1].key...)
	}
	return r.ownKey(dst)
}

// ownKey appends the key of the plan by which the current row was selected.
func (r *Rows) ownKey(dst json.RawMessage) json.RawMessage {
	return appendKey(dst, r.plan.key, func(i int) []byte { return r.texts[r.plan.key[i].index] })
}

// AppendPosition appends schema.table:key, which is the same whenever and in whatever order the row is read.
func (r *Rows) AppendPosition(dst []byte) []byte {
	dst = append(append(append(dst, r.plan.table.Schema...), '.'), r.plan.table.Name...)
	for i, k := range r.plan.unique {
		dst = k.appendPosition(append(dst, ":,"[min(i, 1)]), r.cells[k.index].Raw)
	}
	return dst
}

// applyRowLimit adds the large values to size, which counts the rest of the row image. It also returns the limit if
// the row exceeds it, else 0.
func (r *Rows) applyRowLimit(size int) (limit int64, total int, err error) {
	columns := r.plan.table.Columns
	if len(r.plan.large) == 0 {
		return r.shorten(size), size, nil
	}
	all, err := strconv.Atoi(string(r.received[len(r.columns)]))
	if err != nil {
		return 0, 0, fmt.Errorf("the size of a row: %w", err)
	}
	size += all
	if lengths := r.received[len(r.columns)+1]; lengths != nil {
		for i, text := range strings.Split(string(lengths), ",") {
			if n, err := strconv.Atoi(text); err == nil && n > event.KeptValue {
				column := r.plan.large[i]
				if r.cells[column].State != event.CellAbsent {
					r.cells[column] = event.Cell{State: event.CellDropped}
				}
				size += columns[column].LengthBytes()
			}
		}
	}
	return r.shorten(size), size, nil
}

// shorten returns the limit if the row exceeds it, and then drops the values that the binlog reader would.
func (r *Rows) shorten(size int) (limit int64) {
	columns := r.plan.table.Columns
	if int64(size) <= r.query.RowLimit {
		return 0
	}
	kept := 0
	for i := range r.cells {
		if r.cells[i].State != event.CellValue {
			continue
		}
		n := len(r.cells[i].Raw)
		if with := kept + columns[i].LengthBytes() + n; n > event.KeptValue || with > event.KeptRow {
			r.cells[i] = event.Cell{State: event.CellDropped}
		} else {
			kept = with
		}
	}
	return r.query.RowLimit
}
