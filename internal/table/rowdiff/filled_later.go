package rowdiff

import (
	"slices"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/problem/rowlist"
)

// maxPlaceholderAge is the age below which a changed record may be a placeholder. A change of an older row is taken for an
// erasure. It exceeds the error of reading a DATETIME of any time zone as UTC.
const maxPlaceholderAge = 24 * time.Hour

// At receives the time of the statement whose rows follow.
func (w *transactionWatch) At(t time.Time) { w.statementTime = t }

// filledLaterEntry returns the finding for an update that changes the record of a young row, or nil.
func (w *transactionWatch) filledLaterEntry(t *tableLayout, before, after []event.Cell) *rowlist.Entry {
	if !t.changesContent(before, after) {
		return nil
	}
	written, known := w.detector.writtenAt(t, before)
	if !known || w.statementTime.Sub(written) >= maxPlaceholderAge || w.detector.sameRecord(t, before, fillUnchanged(after, before)) {
		return nil
	}

	defer w.detector.insertedRecord.Release()
	if w.detector.route(t, before, &w.detector.insertedRecord) != "" { // Kafka has no placeholder, and the operator was told to correct it
		return nil
	}
	entry := w.newEntry(t, rowlist.FilledLater, after)
	if entry != nil {
		entry.Topic = w.detector.insertedRecord.Topic
	}
	return entry
}

// changesContent reports whether an update does more than a mark, which a record of the whole row would show too.
func (t *tableLayout) changesContent(before, after []event.Cell) bool {
	for i := range after {
		if mayChange(before[i], after[i]) && !isTimeColumn(&t.Columns[i]) && !slices.Contains(t.markColumns, i) {
			return true
		}
	}
	return false
}

func isTimeColumn(c *event.Column) bool {
	return c.Type == event.ColumnDatetime || c.Type == event.ColumnTimestamp
}

// writtenAt returns the earliest time in a row, or else the timestamp of its record. The earliest is the
// time of its INSERT or of its event, whatever the column is called.
func (d *Detector) writtenAt(t *tableLayout, cells []event.Cell) (earliest time.Time, known bool) {
	for i, cell := range cells {
		if cell.State != event.CellValue || !isTimeColumn(&t.Columns[i]) {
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
	defer d.insertedRecord.Release()
	d.route(t, cells, &d.insertedRecord)
	return time.UnixMilli(d.insertedRecord.TimestampMillis), d.insertedRecord.TimestampMillis > 0
}
