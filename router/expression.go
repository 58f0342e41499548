package router

import (
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/mysql/jsonpath"
	"outbox-relay/internal/table/rowid"
)

// boundPart is a part of a template, with a column index in place of the name. Without an expression, it stands for the
// column's text, or for the literal if column is -1.
type boundPart struct {
	literal    string
	column     int
	expression *expression
}

// expression is what a part does besides reading a column.
type expression struct {
	fromTopic bool // the input is the record's topic instead of a column
	path      *jsonpath.Path
	unquote   bool // the path was written with ->>
	inPlace   bool // the column holds UTF-8, so the path needs no converted copy
	filters   []boundFilter

	displayed *event.Column // a copy of the column if SELECT pads its numbers, and otherwise nil
}

type boundFilter struct {
	*filter
	fallback boundPart
}

// columns returns the indexes of the columns that p reads.
func (p *boundPart) columns() (all []int) {
	if p.column >= 0 {
		all = append(all, p.column)
	}
	if p.expression != nil {
		for _, f := range p.expression.filters {
			all = append(all, f.fallback.columns()...)
		}
	}
	return all
}

// endsAsJSON reports whether p's last filter is json.
func (p *boundPart) endsAsJSON() bool {
	e := p.expression
	return e != nil && len(e.filters) > 0 && e.filters[len(e.filters)-1].kind == filterJSON
}

// part binds one part of a template. Whatever depends only on the table is decided here, instead of for each row.
func (x *binder) part(field string, p part) boundPart {
	if p.column == "" {
		return boundPart{literal: p.literal, column: -1}
	}
	// A real column with a name such as @table or a->$.b takes precedence over the variable or the path.
	if p.written != "" && findColumn(x.table, p.written) >= 0 {
		p.operand = operand{column: p.written}
	}
	if text, ok := p.constant(TableName{x.table.Schema, x.table.Name}); ok {
		return boundPart{literal: text, column: -1}
	}

	if name, isVariable := p.variable(TableName{x.table.Schema, x.table.Name}); isVariable {
		err := fmt.Errorf("the filters %s refuse the name %q", p.filterText(), name)
		x.errs = append(x.errs, &KindError{Table: x.name, Rule: x.rule, Field: field, Column: p.written, Err: err})
		return boundPart{column: -1}
	}

	e := &expression{fromTopic: p.written == topicVariable && field == subjectField, path: p.path, unquote: p.unquote}
	out := boundPart{column: -1}
	if !e.fromTopic {
		out.column = x.column(field, p.column)
		e.displayed = x.displayed(out.column)
		if p.plain() {
			if e.displayed != nil {
				out.expression = e
			}
			return out
		}
		readsUUID := out.column >= 0 && p.path == nil && p.filters[0].kind == filterUUID
		if readsUUID && rowid.HoldsHexUUID(&x.table.Columns[out.column]) {
			p.filters = slices.Clone(p.filters) // other tables share the rule
			p.filters[0].kind = filterHexUUID
		}
		x.checkOperand(field, out.column, p)
		e.inPlace = out.column >= 0 && isUTF8(&x.table.Columns[out.column])
	}

	for i := range p.filters {
		e.filters = append(e.filters, boundFilter{&p.filters[i], x.part(field, p.filters[i].fallback)})
	}
	out.expression = e
	return out
}

func isUTF8(c *event.Column) bool {
	return isBytes(c) && strings.HasPrefix(value.Charset(c.Collation), "utf8")
}

// checkOperand checks the type of a column against its path or its first filter.
func (x *binder) checkOperand(field string, column int, p part) {
	if p.path != nil {
		x.checkType(field, column, "a JSON path takes a JSON, text or binary column", isDocument)
		return
	}
	switch f := p.filters[0]; f.kind {
	case filterUUID, filterSwappedUUID:
		x.checkType(field, column, "filter uuid takes a binary column", isBinary)
	case filterHex, filterBase64, filterFromBase64:
		x.checkType(field, column, "filter "+f.text+" takes a column of bytes or characters", isBytes)
	case filterISO, filterFixedISO, filterEpochMillis, filterEpochMicros:
		x.checkType(field, column, "filter "+f.text+" takes a time, text or a BIGINT of milliseconds", holdsTime)
	case filterFromZone:
		x.checkType(field, column, "filter from_zone takes a DATETIME, a DATE or text", holdsLocalTime)
	}
}

// evaluate appends one part of a template to rec.buf. known is false if the result is NULL. ok is false if an error has
// been recorded.
func (w *writer) evaluate(field string, p *boundPart) (known, ok bool) {
	rec, e := w.rec, p.expression
	from := len(rec.buf)

	switch {
	case e != nil && e.path != nil:
		known, ok = w.extract(field, p.column, e)
	case e != nil && e.displayed != nil:
		known, ok = w.appendDisplayed(field, p)
	case p.column >= 0:
		rec.buf, known, ok = w.appendColumn(rec.buf, field, p.column)
	case e != nil && e.fromTopic:
		rec.buf = append(rec.buf, rec.Topic...)
		known, ok = true, true
	default:
		rec.buf = append(rec.buf, p.literal...)
		known, ok = true, true
	}

	// A NULL passes through the filters unchanged, until an "or" filter replaces it.
	for i := 0; e != nil && ok && i < len(e.filters); i++ {
		switch f := &e.filters[i]; {
		case f.kind == filterOr && !known:
			known, ok = w.evaluate(field, &f.fallback)
		case f.kind != filterOr && known:
			// The filter's output replaces its input in rec.buf, so the input has to move out of the way first.
			var err error
			rec.scratch = append(rec.scratch[:0], rec.buf[from:]...)
			if rec.buf, err = f.append(rec.buf[:from], rec.scratch); err != nil {
				w.fail(field, p.column, ReasonInvalidFilter, "the filter does not suit the column's value", err)
				return false, false
			}
		}
	}
	return known, ok
}

// extract appends the result of a JSON path to the record's buffer.
func (w *writer) extract(field string, column int, e *expression) (known, ok bool) {
	doc, ok := w.document(field, column, e.inPlace)
	if doc == nil {
		return false, ok
	}
	var err error
	rec, from := w.rec, len(w.rec.buf)
	rec.buf, known, err = doc.Select(rec.buf, e.path)
	if err != nil {
		w.failPath(field, column, err)
		return false, false
	}

	// Encoders write null for absent bytes, and that word happens to be valid base64.
	if len(e.filters) > 0 && e.filters[0].kind == filterFromBase64 && string(rec.buf[from:]) == "null" {
		rec.buf, known = rec.buf[:from], false
	}
	if known && e.unquote {
		rec.buf = jsonpath.AppendUnquoted(rec.buf[:from], rec.buf[from:])
	}
	return known, true
}

// pathHint returns the end of a message about a NULL. With a JSON path, the column itself need not be NULL.
func (p *boundPart) pathHint() string {
	if p.expression != nil && p.expression.path != nil {
		return ", or its JSON path matches nothing"
	}
	return ""
}
