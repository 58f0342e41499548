package afterpublish

import (
	"encoding/hex"
	"strconv"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

// This file keeps the cleanup from deleting rows that the application has updated. The relay publishes only INSERTs, so
// an updated row may be the only copy of the event that the UPDATE wrote. The relay records the ids of such rows in a
// row list until the problem is resolved. The functions here turn that list into an SQL condition, which the marker and
// retention add to their DELETE statements. RowVersions is used after a repair has published the updated rows.

// updatedRowList returns the list of the updated rows of table t, or nil if there is none.
func (o *Options) updatedRowList(t *Table) *rowlist.TableRows {
	if o.Updated == nil {
		return nil
	}
	return o.Updated().Of(router.TableName(t.Name).String())
}

// exceptListed returns an SQL condition, starting with " AND", that excludes the rows whose ids are in n. An example is
// " AND (`id` IN (7, 9)) IS NOT TRUE". It returns "" if n is nil or has no ids. A list can also count rows without
// storing their ids. The condition cannot exclude those rows, so the gate blocks retention while there are any.
func (t *Table) exceptListed(n *rowlist.TableRows) string {
	if n == nil || len(n.IDs) == 0 {
		return ""
	}

	// A list that does not name its key columns uses the column id.
	key := n.Key
	if key == nil {
		key = []string{"id"}
	}

	var rows []*row
	for id := range n.IDs {
		values := loss.SplitID(id)
		for k, name := range key {
			i := outbox.ColumnIndex(t.Columns, name)
			// If the key's columns have changed since the list was made, any row could be a listed one. Exclude all.
			if i < 0 || len(values) != len(key) {
				return " AND " + outbox.Never
			}
			values[k] = idLiteral(&t.Columns[i], values[k])
		}
		rows = append(rows, &row{Key: values})
	}
	return " AND (" + keyIn(key, rows) + ") IS NOT TRUE"
}

// idLiteral returns the SQL literal for one value of a listed id. text is in the format of rowid.AppendText, which
// writes binary values in hexadecimal or as a UUID. The column may have had another type when the id was listed, so
// text that is not a number is always written as a string, even for a numeric column.
func idLiteral(c *event.Column, text string) string {
	if outbox.IsBinary(c) {
		raw, _ := hex.DecodeString(strings.ReplaceAll(text, "-", ""))
		return sqlLiteral(c, string(raw))
	}
	if _, err := strconv.ParseFloat(text, 64); err != nil {
		return outbox.TextLiteral(text)
	}
	return sqlLiteral(c, text)
}

// exceptUpdated returns the condition of exceptListed for the table that retention is cleaning.
func (s *retentionTurn) exceptUpdated() string {
	// Only an archive has no filter, and an archive has no list of updated rows.
	if s.filter == nil {
		return ""
	}
	return s.t.exceptListed(s.c.o.updatedRowList(s.t))
}

// RowVersions collects the keys and checksums of rows for FailedRows.MarkOrDelete. The zero value is ready to use.
type RowVersions struct {
	Rows []RowVersion

	batchTemplate *batch // an empty batch that describes the table of the latest row
	id            rowIdentifier
}

// Add appends the version of r to Rows. r must have been selected with all its columns.
func (v *RowVersions) Add(r *binlog.Row) {
	// Start a new template when the table or its columns change.
	if v.batchTemplate == nil || v.batchTemplate.source != r.Table {
		v.batchTemplate = newBatch(r.Table)
	}
	v.Rows = append(v.Rows, RowVersion{v.id.identify(r, v.batchTemplate.Key), v.batchTemplate, r.Size})
}
