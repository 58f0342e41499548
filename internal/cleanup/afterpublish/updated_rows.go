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

// updatedRowList returns the notice of a table's rows that are the only copy of an event, or nil.
func (o *Options) updatedRowList(t *Table) *rowlist.TableRows {
	if o.Updated == nil {
		return nil
	}
	return o.Updated().Of(router.TableName(t.Name).String())
}

// exceptListed continues a condition so that it leaves out the listed rows of n, which may be nil.
func (t *Table) exceptListed(n *rowlist.TableRows) string {
	if n == nil || len(n.IDs) == 0 {
		return ""
	}
	key := n.Key
	if key == nil {
		key = []string{"id"}
	}
	var rows []*row
	for id := range n.IDs {
		values := loss.SplitID(id)
		for k, name := range key {
			i := outbox.ColumnIndex(t.Columns, name)
			if i < 0 || len(values) != len(key) { // the key was renamed, so any row may be one of them
				return " AND " + outbox.Never
			}
			values[k] = idLiteral(&t.Columns[i], values[k])
		}
		rows = append(rows, &row{Key: values})
	}
	return " AND (" + keyIn(key, rows) + ") IS NOT TRUE"
}

// idLiteral returns the SQL for a result of rowid.AppendText. The column may have had another type then.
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

// exceptUpdated continues a condition so that it leaves out every row that may be the only copy of an event.
func (s *retentionTurn) exceptUpdated() string {
	if s.filter == nil { // an archive
		return ""
	}
	return s.t.exceptListed(s.c.o.updatedRowList(s.t))
}

// RowVersions collects rows for FailedRows.MarkOrDelete. The zero value is ready.
type RowVersions struct {
	Rows []RowVersion

	batchTemplate *batch
	id            rowIdentifier
}

// Add notes a row that was selected with all its columns.
func (v *RowVersions) Add(r *binlog.Row) {
	if v.batchTemplate == nil || v.batchTemplate.source != r.Table {
		v.batchTemplate = newBatch(r.Table, nil)
	}
	v.Rows = append(v.Rows, RowVersion{v.id.identify(r, v.batchTemplate.Key), v.batchTemplate, r.Size})
}
