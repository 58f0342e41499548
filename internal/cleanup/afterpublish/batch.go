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
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

// This file defines a batch, which lists rows of one table that are to be marked or deleted, and builds the SQL
// conditions that find those rows again. The primary key alone is not enough. Since a row was published, the
// application may have updated it, or a new row may have reused its key, and such a row must not be treated as
// published.
//
// So the relay computes a CRC-32 of each column's value, in the text form that the server prints, and the statement has
// the server compute the same checksums. For example: DELETE ... WHERE id IN (7, 8) AND <weighted sum of the columns'
// CRC32> IN (<sum for row 7>, <sum for row 8>). writer.markOrDelete builds one such statement for each of
// statementGroups, from keyIn and unchangedSQL. A row that no longer matches is left as it is.

// These limits make a batch full: the number of its rows, and their total size.
const (
	maxBatchRows  = 500
	maxBatchBytes = 1 << 20
)

// batch lists rows of one table that have yet to be marked as published, marked as failed, or deleted. The batches of a
// snapshot are stored in the checkpoint, which keeps only the exported fields.
//
// A batch describes the columns as they were when the rows were read, and its checksums are computed from those. After
// an ALTER TABLE, they can differ from the columns of the Table for which a statement is built.
type batch struct {
	Table   catalog.TableName `json:"table"`
	Key     []string          `json:"key"` // the names of the primary key's columns
	Columns []checksumColumn  `json:"columns"`
	Rows    []*row            `json:"rows"`

	source          *event.Table     // the table's columns when the rows were read
	bytes           int              // the total size of the original rows
	firstCommit     time.Time        // the commit time of the first row, if the rows come from the binlog
	gateFacts       cleanup.RowFacts // the gate's facts about the last row, if the rows come from the binlog
	absentTopicRows *absentTopicRows // counts the rows that are kept because their topic is absent; may be nil
}

// checksumColumn describes a column as it was when the rows were read.
type checksumColumn struct {
	Name   string `json:"name"`
	Format string `json:"form"` // the result of textFormat; empty if the column is not compared
}

// row identifies one outbox row by its key and the checksums of its values. Unlike a binlog.Row, it does not have the
// values themselves.
type row struct {
	// Key has an SQL literal for each column of batch.Key. An unknown value is NULL, which matches no row.
	Key []string `json:"key"`
	// Checksums has the CRC-32 of the value's text for each of batch.Columns.
	Checksums []int64 `json:"sums"`
	// Failure says why the row was not published. It is empty for a published row.
	Failure string `json:"failure,omitempty"`
}

// These values take the place of a checksum. A real CRC-32 is never negative.
const (
	checksumNull    = -1 // the value is NULL
	checksumUnknown = -2 // the value is not available, so its column is not compared
)

// newBatch returns an empty batch for rows with the columns and the primary key of t. The batch compares all columns
// that have a textFormat.
func newBatch(t *event.Table) *batch { return newBatchWithKey(t, nil) }

// newBatchWithKey returns an empty batch for rows with the columns of t. key has the names of the primary key's
// columns, for a caller that has asked the server for them. If key is nil, the batch uses the primary key of t.
func newBatchWithKey(t *event.Table, key []string) *batch {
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

// limitToRecordColumns restricts the comparison of b's rows to the primary key and the columns that the rules read. A
// migration may fill in other columns at any time, which should not keep a row from being marked. It is also harmless
// to mark a new row that has the same key and the same record as the published row. The marker uses this restriction,
// both to mark and to delete, for the rows of a snapshot and for the binlog rows that were published under the current
// rules.
//
// With a delayed delete, however, such a new row would be deleted before its own delay is over, so the creation time is
// compared too. If the rules are unknown or do not fit the table, all columns remain in the comparison.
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
		// An empty Format takes a column out of the comparison. A column stays in if a rule reads it, if it is part of the
		// key, or if it is the creation time.
		if !binding.Reads(i) && !b.source.Columns[i].PrimaryKey && i != created {
			b.Columns[i].Format = ""
		}
	}
}

// columnsAsPrintedBy returns a copy of source whose values are printed the way that the server of t prints them. The
// checksums must match that server's text. MySQL 5.7 prints some JSON numbers differently from later versions, and a
// row in the binlog may have been written before an upgrade.
func columnsAsPrintedBy(t *Table, source *event.Table) *event.Table {
	printed := *source
	printed.Columns = slices.Clone(source.Columns)
	for i := range printed.Columns {
		printed.Columns[i].MySQL57 = t.Described.MySQL57
	}
	return &printed
}

func tableNameOf(t *event.Table) catalog.TableName {
	return catalog.TableName{Schema: t.Schema, Name: t.Name}
}

func (b *batch) isFull() bool { return len(b.Rows) >= maxBatchRows || b.bytes >= maxBatchBytes }

// textFormat returns a name for the way in which the server prints a column's values. A checksum stays valid after an
// ALTER TABLE if this name stays the same. For example, INT and BIGINT are both "integer", but DATETIME(0) and
// DATETIME(6) differ. c.Meta has the parameters of the type, such as its length or precision.
//
// The result is "" for a type that is not compared, such as BIT or FLOAT. A change to such a column goes unnoticed.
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

// rowIdentifier reduces rows to their keys and checksums. It is not safe for concurrent use.
type rowIdentifier struct {
	printer value.Printer
	text    []byte // a reused buffer for the text of one value
	// columns is optional, and is the batch.Columns of the rows' batch. If it is set, identify saves the work for columns
	// that are not compared (empty Format).
	columns []checksumColumn
}

// identify returns the key and the checksums of r. key lists the names of the primary key's columns. A value that is
// missing from r or cannot be decoded gets checksumUnknown.
func (id *rowIdentifier) identify(r *binlog.Row, key []string) *row {
	out := &row{Key: slices.Repeat([]string{"NULL"}, len(key)), Checksums: make([]int64, len(r.Cells))}
	for i, cell := range r.Cells {
		c := &r.Table.Columns[i]
		out.Checksums[i] = checksumUnknown
		// A key column is decoded even if it is not compared, because its value is needed for out.Key.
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
		if cap(text) <= maxBatchBytes { // do not keep a very large buffer
			id.text = text
		}
	}
	return out
}

// sqlLiteral returns the SQL literal for a value of column c. text is the value as SELECT prints it.
func sqlLiteral(c *event.Column, text string) string {
	switch {
	case outbox.IsInteger(c), c.Type.IsNumeric():
		return text
	case outbox.IsBinary(c):
		return fmt.Sprintf("x'%x'", text)
	}
	return outbox.TextLiteral(text)
}

// statementGroups splits the rows into groups that can each be written with one statement. The rows of a group have the
// same failure message, or none, and their checksums are unknown for the same columns.
func (b *batch) statementGroups() (groups [][]*row) {
	for _, r := range b.Rows {
		i := slices.IndexFunc(groups, func(g []*row) bool {
			return g[0].Failure == r.Failure &&
				slices.EqualFunc(g[0].Checksums, r.Checksums,
					func(x, y int64) bool { return (x == checksumUnknown) == (y == checksumUnknown) })
		})
		if i < 0 {
			i, groups = len(groups), append(groups, nil)
		}
		groups[i] = append(groups[i], r)
	}
	return groups
}

// unchangedSQL returns the SQL condition that a row of t still has the values of one of the group's rows. group is one
// of statementGroups. The condition compares a weighted sum of the columns' checksums, because the server handles
// integers much faster than text.
//
// The condition does not select rows, so the caller must combine it with keyIn. A row may match any sum in the list,
// but the sums cover the key's columns like any others. If no column can be compared, the condition is TRUE, and the
// key alone decides.
func (b *batch) unchangedSQL(t *Table, group []*row) string {
	var terms []string
	totals, weight := make([]int64, len(group)), int64(1)
	// t.Stable leaves out the columns that change without a new event, such as those that marking writes. Of the others, a
	// column is skipped if:
	//   - It was added, or its text format has changed, since the rows were read (i < 0).
	//   - The batch does not compare it.
	//   - Its checksum is unknown. The rows of a group all have the same unknown columns, so the first row is enough.
	for _, c := range t.Stable {
		i := slices.Index(b.Columns, checksumColumn{c.Name, textFormat(c)})
		if i < 0 || b.Columns[i].Format == "" || group[0].Checksums[i] == checksumUnknown {
			continue
		}

		// Each column has its own weight, so that swapping two values changes the sum. The weights are successive powers
		// modulo a prime. Simple weights such as 1, 2 and 3 add up to each other, which would let changes cancel out. The
		// weights stay below 2^19, so that the sum of 4,096 terms fits into a BIGINT.
		weight = weight * 324_032 % (1<<19 - 1)
		// NULL counts as 2^32. The result of a shift is unsigned, like that of CRC32. With the literal 4294967296, which is
		// signed, the server would compute in DECIMAL.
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

// sumSQL returns the SQL for the sum of terms, as a balanced tree such as ((a + b) + (c + d)). A flat chain of many
// additions could overflow the server's stack.
func sumSQL(terms []string) string {
	if len(terms) == 1 {
		return terms[0]
	}
	return "(" + sumSQL(terms[:len(terms)/2]) + " + " + sumSQL(terms[len(terms)/2:]) + ")"
}

// checksumInputSQL returns the expression to which the server applies CRC32. The relay computes checksums over UTF-8,
// so a text column is converted with outbox.Printed unless it is already stored as UTF-8.
//
// An ENUM is always converted, because its Collation field says UTF-8 whatever the column really uses. An ascii column
// is converted too, because MySQL 5.7 and MariaDB can store any byte in it.
func checksumInputSQL(c *event.Column) string {
	isUTF8 := c.Type != event.ColumnEnum && strings.HasPrefix(value.Charset(c.Collation), "utf8")
	if textFormat(c) != "text" || isUTF8 {
		return outbox.Quoted(c)
	}
	return outbox.Printed(c)
}

// keyIn returns the SQL condition that a row's primary key equals the key of one of rows.
func keyIn(key []string, rows []*row) string {
	if len(key) == 1 {
		return sqlname.Quote(key[0]) + " IN (" + outbox.List(rows, func(r *row) string { return r.Key[0] }) + ")"
	}

	// A composite key uses OR, because some servers scan the whole table for (a, b) IN ((1, 2), ...).
	return "(" + quote.Join(rows, " OR ", func(r *row) string {
		parts := make([]string, len(key))
		for i, name := range key {
			parts[i] = sqlname.Quote(name) + " = " + r.Key[i]
		}
		return strings.Join(parts, " AND ")
	}) + ")"
}
