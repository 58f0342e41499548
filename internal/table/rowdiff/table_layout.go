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

// tableLayout is one version of an outbox table.
type tableLayout struct {
	*event.Table

	name       string
	binding    *router.Binding
	keyColumns []int // the primary key, or else the column id; may be empty
	idColumn   int   // the column id if it is part of key, or -1

	ignoresUpdates  bool      // its rules ignore updates
	lastEarlyDelete time.Time // of the last report

	marksRows         bool  // the action is mark
	hasCleanup        bool  // the relay marks or deletes its rows
	statusColumn      int   // the column, or -1
	publishedAtColumn int   // the column if it stands in for a status, or -1
	markColumns       []int // the columns that record an outcome
	statusValues      outbox.Values
	printer           value.Printer
	statusBuffer      []byte
}

func newTableLayout(source *event.Table, binding *router.Binding, policy outbox.Policy) *tableLayout {
	t := &tableLayout{
		Table: source, name: router.TableName{Schema: source.Schema, Name: source.Name}.String(), binding: binding,
		marksRows: policy.Action == outbox.Mark, hasCleanup: policy.Action != outbox.None, idColumn: -1, statusColumn: -1, publishedAtColumn: -1,
	}
	for i := range t.Columns {
		if t.Columns[i].PrimaryKey {
			t.keyColumns = append(t.keyColumns, i)
		}
	}
	id := outbox.ColumnIndex(t.Columns, "id")
	if t.keyColumns == nil && id >= 0 {
		t.keyColumns = []int{id}
	}
	if slices.Contains(t.keyColumns, id) {
		t.idColumn = id
	}
	marks := policy.Columns
	for _, name := range []string{
		cmp.Or(marks.Status, "status"), cmp.Or(marks.Attempts, "attempts"), cmp.Or(marks.LastError, "last_error"),
	} {
		t.markColumns = append(t.markColumns, outbox.ColumnIndex(t.Columns, name))
	}
	switch layout, err := outbox.NewLayout(policy, t.Columns); {
	case err != nil: // marking reports it
	case layout.Status != nil:
		t.statusColumn = outbox.ColumnIndex(t.Columns, layout.Status.Name)
		t.statusValues = layout.Values
	case layout.PublishedAt != nil:
		t.publishedAtColumn = outbox.ColumnIndex(t.Columns, layout.PublishedAt.Name)
	}
	return t
}

// mayChange reports whether an update sets a column to a value that it is not known to have had.
func mayChange(before, after event.Cell) bool {
	return after.State != event.CellAbsent && !before.SameBytes(after)
}

func (t *tableLayout) changesKey(before, after []event.Cell) bool {
	return slices.ContainsFunc(t.keyColumns, func(i int) bool {
		return before[i].State != event.CellAbsent && mayChange(before[i], after[i])
	})
}

// returnsToPending reports whether an update undoes a mark. If the image lacks the earlier value, the row counts as
// marked where the relay marks, which it does within seconds.
func (t *tableLayout) returnsToPending(before, after []event.Cell) bool {
	if i := t.publishedAtColumn; i >= 0 {
		was := before[i].State
		wasMarked := was == event.CellValue || was == event.CellAbsent && t.hasCleanup
		return wasMarked && after[i].State == event.CellNull
	}
	if t.statusColumn < 0 || !t.hasStatus(after, t.statusValues.Pending) {
		return false
	}
	return t.hasStatus(before, t.statusValues.Published) ||
		t.hasCleanup && (before[t.statusColumn].State == event.CellAbsent || t.hasStatus(before, t.statusValues.Failed))
}

func (t *tableLayout) hasStatus(cells []event.Cell, status string) bool {
	cell := cells[t.statusColumn]
	if cell.State != event.CellValue || status == "" {
		return false
	}
	var err error
	t.statusBuffer, err = t.printer.Append(t.statusBuffer[:0], &t.Columns[t.statusColumn], cell.Raw)
	return err == nil && bytes.EqualFold(t.statusBuffer, []byte(status))
}

// appendIdentity appends what tells a row from the others of its transaction. Without a key, that is all its values.
func (t *tableLayout) appendIdentity(dst []byte, cells []event.Cell) []byte {
	dst = append(dst, t.name...)
	for i, c := range cells {
		if t.keyColumns == nil || slices.Contains(t.keyColumns, i) {
			dst = append(dst, byte(c.State))
			dst = binary.AppendUvarint(dst, uint64(len(c.Raw)))
			dst = append(dst, c.Raw...)
		}
	}
	return dst
}
