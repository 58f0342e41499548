package rowdiff

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

// table is one version of an outbox table.
type table struct {
	*event.Table

	name    string
	binding *router.Binding
	key     []int // the primary key, or else the column id; may be empty
	id      int   // the column id if it is part of key, or -1

	silent       bool      // its rules ignore updates
	deletedEarly time.Time // of the last report

	marksRows   bool  // the action is mark
	marked      bool  // the relay marks or deletes its rows
	status      int   // the column, or -1
	publishedAt int   // the column if it stands in for a status, or -1
	marks       []int // the columns that record an outcome
	values      outbox.Values
	printer     value.Printer
	text        []byte
}

func newTable(source *event.Table, binding *router.Binding, policy outbox.Policy) *table {
	t := &table{
		Table: source, name: router.TableName{Schema: source.Schema, Name: source.Name}.String(), binding: binding,
		marksRows: policy.Action == outbox.Mark, marked: policy.Action != outbox.None, id: -1, status: -1, publishedAt: -1,
	}
	for i := range t.Columns {
		if t.Columns[i].PrimaryKey {
			t.key = append(t.key, i)
		}
	}
	id := outbox.ColumnIndex(t.Columns, "id")
	if t.key == nil && id >= 0 {
		t.key = []int{id}
	}
	if slices.Contains(t.key, id) {
		t.id = id
	}
	marks := policy.Columns
	for _, name := range []string{
		cmp.Or(marks.Status, "status"), cmp.Or(marks.Attempts, "attempts"), cmp.Or(marks.LastError, "last_error"),
	} {
		t.marks = append(t.marks, outbox.ColumnIndex(t.Columns, name))
	}
	switch layout, err := outbox.NewLayout(policy, t.Columns); {
	case err != nil: // marking reports it
	case layout.Status != nil:
		t.status = outbox.ColumnIndex(t.Columns, layout.Status.Name)
		t.values = layout.Values
	case layout.PublishedAt != nil:
		t.publishedAt = outbox.ColumnIndex(t.Columns, layout.PublishedAt.Name)
	}
	return t
}

// mayChange reports whether an update sets a column to a value that it is not known to have had.
func mayChange(before, after event.Cell) bool {
	return after.State != event.CellAbsent && !before.SameBytes(after)
}

func (t *table) changesKey(before, after []event.Cell) bool {
	return slices.ContainsFunc(t.key, func(i int) bool {
		return before[i].State != event.CellAbsent && mayChange(before[i], after[i])
	})
}

// returnsToPending reports whether an update undoes a mark. If the image lacks the earlier value, the row counts as
// marked where the relay marks, which it does within seconds.
func (t *table) returnsToPending(before, after []event.Cell) bool {
	if i := t.publishedAt; i >= 0 {
		was := before[i].State
		wasMarked := was == event.CellValue || was == event.CellAbsent && t.marked
		return wasMarked && after[i].State == event.CellNull
	}
	if t.status < 0 || !t.hasStatus(after, t.values.Pending) {
		return false
	}
	return t.hasStatus(before, t.values.Published) ||
		t.marked && (before[t.status].State == event.CellAbsent || t.hasStatus(before, t.values.Failed))
}

func (t *table) hasStatus(cells []event.Cell, status string) bool {
	cell := cells[t.status]
	if cell.State != event.CellValue || status == "" {
		return false
	}
	var err error
	t.text, err = t.printer.Append(t.text[:0], &t.Columns[t.status], cell.Raw)
	return err == nil && bytes.EqualFold(t.text, []byte(status))
}

// appendIdentity appends what tells a row from the others of its transaction. Without a key, that is all its values.
func (t *table) appendIdentity(dst []byte, cells []event.Cell) []byte {
	dst = append(dst, t.name...)
	for i, c := range cells {
		if t.key == nil || slices.Contains(t.key, i) {
			dst = append(dst, byte(c.State))
			dst = binary.AppendUvarint(dst, uint64(len(c.Raw)))
			dst = append(dst, c.Raw...)
		}
	}
	return dst
}
