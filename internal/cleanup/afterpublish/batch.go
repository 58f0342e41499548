package afterpublish

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

// A batch has at most so many rows, and ends with the row that exceeds so many bytes.
const (
	maxBatchRows  = 500
	maxBatchBytes = 1 << 20
)

// batch is rows of one table whose outcome is to be written. The batches of a snapshot are stored in the checkpoint.
type batch struct {
	Table   binlog.TableName `json:"table"`
	Key     []string         `json:"key"`
	Columns []checksumColumn `json:"columns"`
	Rows    []*row           `json:"rows"`

	source          *event.Table
	bytes           int
	firstCommit     time.Time        // the first row, if it is from the binlog
	gateFacts       cleanup.RowFacts // what the follower knew of the last row
	absentTopicRows *absentTopicRows // counts the rows that are kept because of their topic; may be nil
}

// checksumColumn is a column as it was when the rows were read.
type checksumColumn struct {
	Name   string `json:"name"`
	Format string `json:"form"` // see textFormat
}

// row identifies an outbox row. The checksums tell it from a later row that reuses the key.
type row struct {
	Key       []string `json:"key"`  // SQL literals; NULL, which matches nothing, for an unknown value
	Checksums []int64  `json:"sums"` // the CRC-32 of each column's text
	Failure   string   `json:"failure,omitempty"`
}

// In place of a checksum.
const (
	checksumNull    = -1
	checksumUnknown = -2
)

// newBatch returns an empty batch. Without key it uses the primary key that t has.
func newBatch(t *event.Table, key []string) *batch {
	b := &batch{Table: tableNameOf(t), Key: key, source: t}
	for i := range t.Columns {
		c := &t.Columns[i]
		b.Columns = append(b.Columns, checksumColumn{c.Name, textFormat(c)})
		if key == nil && c.PrimaryKey {
			b.Key = append(b.Key, c.Name)
		}
	}
	return b
}

// limitToRecordColumns leaves out of b's checksums the columns that no record is made from. A migration may fill those at
// any time, and a row with the same key and record is as good as the published one. Under a delay it is not, because it
// may be younger. So its time of creation counts too.
func (o *Options) limitToRecordColumns(b *batch) {
	if o.Routes == nil {
		return
	}
	routes, err := router.New(*o.Routes)
	if err != nil {
		return
	}
	binding, err := o.bind(routes, b.source)
	if err != nil {
		return
	}
	created := -1
	if policy := o.policyOf(b.Table, b.source.FoldCase); policy.Delay > 0 {
		created = outbox.ColumnIndex(b.source.Columns, cmp.Or(policy.CreatedAt, "created_at"))
	}
	for i := range b.Columns {
		if !binding.Reads(i) && !b.source.Columns[i].PrimaryKey && i != created {
			b.Columns[i].Format = ""
		}
	}
}

// columnsAsPrintedBy returns the columns of a row as the server of t prints them. MySQL 5.7 has another text for some JSON
// numbers, and the row may be from before an upgrade.
func columnsAsPrintedBy(t *Table, source *event.Table) *event.Table {
	printed := *source
	printed.Columns = slices.Clone(source.Columns)
	for i := range printed.Columns {
		printed.Columns[i].MySQL57 = t.Described.MySQL57
	}
	return &printed
}

func tableNameOf(t *event.Table) binlog.TableName {
	return binlog.TableName{Schema: t.Schema, Name: t.Name}
}

func (b *batch) isFull() bool { return len(b.Rows) >= maxBatchRows || b.bytes >= maxBatchBytes }

// textFormat names the way in which a column's values are printed. A checksum survives an ALTER TABLE that keeps the
// form. It is empty for types that are not compared.
func textFormat(c *event.Column) string {
	switch {
	case c.Type == event.ColumnBit:
		return ""
	case outbox.IsInteger(c):
		return "integer"
	case c.Type == event.ColumnJSON:
		return "json"
	case outbox.IsBinary(c) && c.Type == event.ColumnString:
		return fmt.Sprintf("binary(%d)", c.Meta)
	case outbox.IsBinary(c):
		return "bytes"
	case outbox.IsString(c), c.Type == event.ColumnEnum:
		return "text"
	case outbox.IsInstant(c), c.Type == event.ColumnDate, c.Type == event.ColumnTime, c.Type == event.ColumnDecimal:
		return fmt.Sprintf("%d(%d)", c.Type, c.Meta)
	}
	return ""
}

// rowIdentifier reduces rows to their keys and checksums. One goroutine uses it.
type rowIdentifier struct {
	printer value.Printer
	text    []byte
	columns []checksumColumn // if set, those without a form get no checksum, which no statement would use
}

func (id *rowIdentifier) identify(r *binlog.Row, key []string) *row {
	out := &row{Key: slices.Repeat([]string{"NULL"}, len(key)), Checksums: make([]int64, len(r.Cells))}
	for i, cell := range r.Cells {
		c := &r.Table.Columns[i]
		out.Checksums[i] = checksumUnknown
		if id.columns != nil && id.columns[i].Format == "" && !c.PrimaryKey {
			continue
		}

		if cell.State == event.CellNull {
			out.Checksums[i] = checksumNull
		}
		if cell.State != event.CellValue {
			continue
		}
		text, err := id.printer.Append(id.text[:0], c, cell.Raw)
		if err != nil {
			continue
		}
		out.Checksums[i] = int64(crc32.ChecksumIEEE(text))
		if k := outbox.NameIndex(key, c.Name); k >= 0 {
			out.Key[k] = sqlLiteral(c, string(text))
		}
		if cap(text) <= maxBatchBytes {
			id.text = text
		}
	}
	return out
}

// sqlLiteral returns the SQL for a column's value, given as SELECT prints it.
func sqlLiteral(c *event.Column, text string) string {
	switch {
	case outbox.IsInteger(c), c.Type.IsNumeric():
		return text
	case outbox.IsBinary(c):
		return fmt.Sprintf("x'%x'", text)
	}
	return outbox.TextLiteral(text)
}

// statementGroups splits the rows into those that can share a statement: they have the same outcome and known columns.
func (b *batch) statementGroups() (groups [][]*row) {
	for _, r := range b.Rows {
		i := slices.IndexFunc(groups, func(g []*row) bool {
			return g[0].Failure == r.Failure &&
				slices.EqualFunc(g[0].Checksums, r.Checksums, func(x, y int64) bool { return (x == checksumUnknown) == (y == checksumUnknown) })
		})
		if i < 0 {
			i, groups = len(groups), append(groups, nil)
		}
		groups[i] = append(groups[i], r)
	}
	return groups
}

// unchangedSQL returns the condition that a row of t still has the values of one of the group's rows. It compares a
// weighted sum of the columns' checksums, because the server handles integers much faster than text.
func (b *batch) unchangedSQL(t *Table, group []*row) string {
	var terms []string
	totals, weight := make([]int64, len(group)), int64(1)
	for _, c := range t.Stable {
		i := slices.Index(b.Columns, checksumColumn{c.Name, textFormat(c)})
		if i < 0 || b.Columns[i].Format == "" || group[0].Checksums[i] == checksumUnknown {
			continue
		}
		// Weights differ, so that swapped values show. They are powers modulo a prime, because multiples would add up
		// to each other and let changes cancel out. They stay below 2^19, so that 4,096 terms fit into a BIGINT.
		weight = weight * 324_032 % (1<<19 - 1)
		// The shift is unsigned, like CRC32. With a literal, the server would compute in DECIMAL.
		terms = append(terms, fmt.Sprintf("IFNULL(CRC32(%s), 1 << 32) * %d", checksumInputSQL(c), weight))
		for n, r := range group {
			if r.Checksums[i] == checksumNull {
				totals[n] += weight << 32 // no CRC-32 has this value
			} else {
				totals[n] += weight * r.Checksums[i]
			}
		}
	}
	if len(terms) == 0 {
		return "TRUE"
	}
	return sumSQL(terms) + " IN (" + outbox.List(totals, func(n int64) string { return strconv.FormatInt(n, 10) }) + ")"
}

// sumSQL returns the SQL that adds terms. A chain of additions could overrun the server's stack.
func sumSQL(terms []string) string {
	if len(terms) == 1 {
		return terms[0]
	}
	return "(" + sumSQL(terms[:len(terms)/2]) + " + " + sumSQL(terms[len(terms)/2:]) + ")"
}

// checksumInputSQL is printed without a conversion that would change nothing. An ENUM needs one, because its Collation is always
// UTF-8, whatever the column stores. So does ascii, in which MySQL 5.7 and MariaDB store any byte.
func checksumInputSQL(c *event.Column) string {
	isUTF8 := c.Type != event.ColumnEnum && strings.HasPrefix(value.Charset(c.Collation), "utf8")
	if textFormat(c) != "text" || isUTF8 {
		return outbox.Quoted(c)
	}
	return outbox.Printed(c)
}

// keyIn returns the condition that a row has the key of one of rows.
func keyIn(key []string, rows []*row) string {
	if len(key) == 1 {
		return sqlname.Quote(key[0]) + " IN (" + outbox.List(rows, func(r *row) string { return r.Key[0] }) + ")"
	}
	// Not a list of tuples, for which some servers scan the table.
	return "(" + outbox.Join(rows, " OR ", func(r *row) string {
		parts := make([]string, len(key))
		for i, name := range key {
			parts[i] = sqlname.Quote(name) + " = " + r.Key[i]
		}
		return strings.Join(parts, " AND ")
	}) + ")"
}
