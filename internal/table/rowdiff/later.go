package rowdiff

import (
	"slices"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/problem/rowlist"
)

// youngAge is the age below which a changed record may be a placeholder. A change of an older row is taken for an
// erasure. It exceeds the error of reading a DATETIME of any time zone as UTC.
const youngAge = 24 * time.Hour

// At receives the time of the statement whose rows follow.
func (w *watch) At(t time.Time) { w.now = t }

// filledLater returns the finding for an update that changes the record of a young row, or nil.
func (w *watch) filledLater(t *table, before, after []event.Cell) *rowlist.Finding {
	if !t.changesContent(before, after) {
		return nil
	}
	written, known := w.d.writtenAt(t, before)
	if !known || w.now.Sub(written) >= youngAge || w.d.sameRecord(t, before, complete(after, before)) {
		return nil
	}

	defer w.d.inserted.Release()
	if w.d.route(t, before, &w.d.inserted) != "" { // Kafka has no placeholder, and the operator was told to correct it
		return nil
	}
	found := w.finding(t, rowlist.FilledLater, after)
	if found != nil {
		found.Topic = w.d.inserted.Topic
	}
	return found
}

// changesContent reports whether an update does more than a mark, which a record of the whole row would show too.
func (t *table) changesContent(before, after []event.Cell) bool {
	for i := range after {
		if mayChange(before[i], after[i]) && !isInstant(&t.Columns[i]) && !slices.Contains(t.marks, i) {
			return true
		}
	}
	return false
}

func isInstant(c *event.Column) bool {
	return c.Type == event.ColumnDatetime || c.Type == event.ColumnTimestamp
}

// writtenAt returns the earliest time in a row, or else the timestamp of its record. The earliest is the
// time of its INSERT or of its event, whatever the column is called.
func (d *Detector) writtenAt(t *table, cells []event.Cell) (earliest time.Time, known bool) {
	for i, cell := range cells {
		if cell.State != event.CellValue || !isInstant(&t.Columns[i]) {
			continue
		}
		micros, err := value.TimeMicros(&t.Columns[i], cell.Raw)
		at := time.UnixMicro(micros)
		if err == nil && at.Year() > 1970 && (!known || at.Before(earliest)) { // 1970 stands for "not set"
			earliest, known = at, true
		}
	}
	if known {
		return earliest, true
	}
	defer d.inserted.Release()
	d.route(t, cells, &d.inserted)
	return time.UnixMilli(d.inserted.TimestampMillis), d.inserted.TimestampMillis > 0
}
