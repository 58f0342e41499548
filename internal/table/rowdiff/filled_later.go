package rowdiff

import (
	"slices"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/problem/rowlist"
)

// Some applications insert an outbox row with a placeholder, and write the real payload in a later transaction. The
// relay publishes only the INSERT, so Kafka keeps the placeholder. This file detects those updates for
// transactionWatch.Add, which classifies each updated row of a transaction.
//
// The binlog does not show why a row was updated, so the test is a guess that is based on the row's age. A payload that
// changes two seconds after the INSERT is reported with the reason rowlist.FilledLater. A payload that changes after a
// month is assumed to be an erasure of old data, and is not reported.

// maxPlaceholderAge is the age from which the updates of a row are no longer reported. A DATETIME column has no time
// zone and is read as UTC, so a row's computed age can be wrong by many hours. The limit is larger than that error.
const maxPlaceholderAge = 24 * time.Hour

// At is called by the binlog reader with the time of the statement whose rows follow.
func (w *transactionWatch) At(t time.Time) { w.statementTime = t }

// filledLaterEntry returns the entry that reports an update, if the update changes the Kafka record of a row that is
// younger than maxPlaceholderAge. Otherwise it returns nil. before and after are the row's images in the binlog.
func (w *transactionWatch) filledLaterEntry(t *tableLayout, before, after []event.Cell) *rowlist.Entry {
	if !t.changesContent(before, after) {
		return nil
	}

	// Report nothing if the row's age is unknown, if the row is too old to be a placeholder, or if the old and the new
	// values yield the same record. fillUnchanged completes after, in place, with the columns that the binlog left out.
	written, known := w.detector.writtenAt(t, before)
	if !known || w.statementTime.Sub(written) >= maxPlaceholderAge ||
		w.detector.sameRecord(t, before, fillUnchanged(after, before)) {
		return nil
	}

	// route builds the record of the old values in the reusable buffer insertedRecord, and returns a reason if the router
	// rejects them. The row was then a poison row, so Kafka has no placeholder, and this update is the correction that the
	// operator was asked to make.
	defer w.detector.insertedRecord.Release()
	if w.detector.route(t, before, &w.detector.insertedRecord) != "" {
		return nil
	}

	// entry is nil if the rules ignore the row or its updates.
	entry := w.newEntry(t, rowlist.FilledLater, after)
	if entry != nil {
		entry.Topic = w.detector.insertedRecord.Topic
	}
	return entry
}

// changesContent reports whether an update changes any column other than the time columns and the columns that a mark
// sets, such as the status. Comparing the records is not enough, because a rule may publish the whole row, and every
// mark would then change the record.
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

// writtenAt estimates when a row was inserted. It returns the earliest value in the row's DATETIME and TIMESTAMP
// columns, which is the time of the INSERT or of the event, whatever the column is called. If the row has no such
// value, it returns the timestamp of the row's record. known is false if the record has no timestamp either.
func (d *Detector) writtenAt(t *tableLayout, cells []event.Cell) (earliest time.Time, known bool) {
	for i, cell := range cells {
		if cell.State != event.CellValue || !isTimeColumn(&t.Columns[i]) {
			continue
		}
		micros, err := value.TimeMicros(&t.Columns[i], cell.Raw)
		at := time.UnixMicro(micros)
		if err == nil && at.Year() > 1970 && (!known || at.Before(earliest)) { // a time in 1970 means "not set"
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
