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

// To classify an update, the Detector must know which columns identify a row and which columns show that the row was
// published. This file finds those columns once for each version of a table, and has the tests that use them.
//
// The binlog logs an updated row as two images, before and after, with one event.Cell for each column. Unless
// binlog_row_image is FULL, MySQL may leave columns out of an image. Their cells have the state event.CellAbsent.

// tableLayout is what the Detector has worked out about one version of an outbox table. Columns are given as indexes
// into Table.Columns.
type tableLayout struct {
	*event.Table

	name       string          // schema.table
	binding    *router.Binding // the router's rules, bound to these columns
	keyColumns []int           // the primary key, or else the column named id; nil if the table has neither
	idColumn   int             // the column named id if it is one of keyColumns, or else -1

	ignoresUpdates  bool      // all rules of the table have "on_update: ignore"
	lastEarlyDelete time.Time // when an early deletion was last reported for the table; see early_deletes.go

	marksRows         bool  // the table's after_publish has "action: mark"
	hasCleanup        bool  // the relay marks or deletes the table's rows after it has published them
	statusColumn      int   // -1 if the table has no usable status column
	publishedAtColumn int   // the time of publishing, if the table uses that instead of a status; otherwise -1
	markColumns       []int // the columns for the status, the attempts and the last error; -1 for a missing column

	// statusValues are the texts by which the status column means pending, published and failed.
	statusValues outbox.Values
	// printer and statusBuffer are reused to convert a status to text without allocating.
	printer      value.Printer
	statusBuffer []byte
}

// newTableLayout finds the key columns and the marking columns of a table. policy is the table's after_publish.
func newTableLayout(source *event.Table, binding *router.Binding, policy outbox.Policy) *tableLayout {
	t := &tableLayout{
		Table: source, name: router.TableName{Schema: source.Schema, Name: source.Name}.String(), binding: binding,
		marksRows: policy.Action == outbox.Mark, hasCleanup: policy.Action != outbox.None,
		idColumn: -1, statusColumn: -1, publishedAtColumn: -1,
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
	case err != nil: // the columns do not fit the policy, and the code that marks rows reports that error
	case layout.Status != nil:
		t.statusColumn = outbox.ColumnIndex(t.Columns, layout.Status.Name)
		t.statusValues = layout.Values
	case layout.PublishedAt != nil:
		t.publishedAtColumn = outbox.ColumnIndex(t.Columns, layout.PublishedAt.Name)
	}
	return t
}

// mayChange reports whether an update may have changed a column. That is the case if the after image has the column,
// and the before image either has another value or omits the column.
func mayChange(before, after event.Cell) bool {
	return after.State != event.CellAbsent && !before.SameBytes(after)
}

// changesKey reports whether an update changes a key column. A column that the before image omits does not count. A
// minimal before image has the whole primary key, so that affects only a table whose key is just the column named id.
func (t *tableLayout) changesKey(before, after []event.Cell) bool {
	return slices.ContainsFunc(t.keyColumns, func(i int) bool {
		return before[i].State != event.CellAbsent && mayChange(before[i], after[i])
	})
}

// returnsToPending reports whether an update sets a marked row back to pending, which is how applications ask a polling
// publisher to send a row again. The row counts as marked if its status was published or its published_at was set. If
// the table has a cleanup, the status failed counts too.
//
// If the before image omits the column, the earlier value is unknown. In a table with a cleanup, the row is then
// assumed to have been marked, because the relay marks rows within seconds.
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

// hasStatus reports whether the status column of a row has the given value, ignoring case. The table must have a status
// column.
func (t *tableLayout) hasStatus(cells []event.Cell, status string) bool {
	cell := cells[t.statusColumn]
	if cell.State != event.CellValue || status == "" {
		return false
	}

	var err error
	t.statusBuffer, err = t.printer.Append(t.statusBuffer[:0], &t.Columns[t.statusColumn], cell.Raw)
	return err == nil && bytes.EqualFold(t.statusBuffer, []byte(status))
}

// appendIdentity appends bytes that distinguish a row from the other rows of its transaction: the table's name and the
// values of the key columns. If the table has no key, the values of all columns are used.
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
