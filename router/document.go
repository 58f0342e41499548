package router

import (
	"unicode/utf8"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/jsonpath"
)

// document is a column of the current row, parsed once for all the JSON paths of all the rules.
type document struct {
	jsonpath.Evaluator
	column    int
	converted []byte // the column in UTF-8, unless it is searched in place
}

// document returns a column's document, and loads it for the first path that asks. The result is nil if the column is
// NULL, or if ok is false, in which case the error has been recorded.
func (w *writer) document(field string, column int, isUTF8 bool) (_ *document, ok bool) {
	r := w.router
	for _, d := range r.documents[:w.loaded] {
		if d.column == column {
			return d, true
		}
	}

	if w.loaded == len(r.documents) {
		r.documents = append(r.documents, new(document))
	}
	d := r.documents[w.loaded]
	switch cell, col := &w.cells[column], &w.binding.table.Columns[column]; {
	case isJSON(col) && cell.State == event.CellValue:
		d.LoadBinary(cell.Raw)
	case isUTF8 && cell.State == event.CellValue && utf8.Valid(cell.Raw):
		d.LoadText(cell.Raw)
	default:
		text, known, ok := w.appendColumn(d.converted[:0], field, column)
		if !known {
			return nil, ok
		}
		if isBinary(col) && !utf8.Valid(text) {
			w.failPath(field, column, errNotUTF8)
			return nil, false
		}
		d.converted = text
		d.LoadText(text)
	}
	d.column = column
	w.loaded++
	return d, true
}

func (w *writer) failPath(field string, column int, err error) {
	w.fail(field, column, ReasonInvalidJSON, "the JSON path cannot be applied to the column", err)
}

// releaseDocuments ends the use of the current row.
func (w *writer) releaseDocuments() {
	for _, d := range w.router.documents[:w.loaded] {
		d.Release()
		if cap(d.converted) > maxKeptBuffer {
			d.converted = nil
		}
	}
}
