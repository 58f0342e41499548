package router

import (
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
)

// SELECT pads the numbers of ZEROFILL, FLOAT(M,D) and DOUBLE(M,D) columns, and templates do the same. A reference to
// such a column is bound to an expression, which keeps it off the fast path of the other columns. Record.ID and the
// debezium preset do not use templates, so they have the plain number.

// displayed returns a copy of a column that has a Display, and nil for any other column or for -1.
func (x *binder) displayed(column int) *event.Column {
	if column < 0 || x.table.Columns[column].Display == (event.Display{}) {
		return nil
	}
	return new(x.table.Columns[column])
}

// appendDisplayed appends a column to rec.buf as SELECT prints it. Its results are those of appendColumn.
func (w *writer) appendDisplayed(field string, p *boundPart) (known, ok bool) {
	var err error
	if cell := &w.cells[p.column]; cell.State == event.CellValue {
		if w.rec.buf, err = value.AppendDisplayed(w.rec.buf, p.expression.displayed, cell.Raw); err == nil {
			return true, true
		}
	}
	w.rec.buf, known, ok = w.appendColumn(w.rec.buf, field, p.column) // handles NULL, and records the error
	return known, ok
}

// looksLikeJSON reports whether t begins like a JSON object or array.
func (t *boundTemplate) looksLikeJSON() bool {
	return len(t.parts) > 1 && strings.IndexAny(strings.TrimSpace(t.parts[0].literal), "{[") == 0
}

// keepNumbersValid removes the leading zeros of the columns that are numbers in a template of JSON, which forbids such
// zeros. For example, `{{"n":{n},"code":"{n}"}}` gives {"n":42,"code":"00042"}.
func (t *boundTemplate) keepNumbersValid() {
	quoted, escaped := false, false
	for i := range t.parts {
		p := &t.parts[i]
		if !quoted && !p.endsAsJSON() {
			p.dropLeadingZeros()
		}
		for _, c := range p.literal {
			quoted = quoted != (c == '"' && !escaped)
			escaped = c == '\\' && !escaped
		}
	}
}

func (p *boundPart) dropLeadingZeros() {
	if p.expression == nil {
		return
	}
	if col := p.expression.displayed; col != nil {
		col.Display.Width = 0
	}
	for i := range p.expression.filters {
		p.expression.filters[i].fallback.dropLeadingZeros()
	}
}

// asDisplayed returns how SELECT prints the number v in a column that has a Display. v may be written with or without
// the padding, such as 42 or 00042. The result is "" for any other text.
func asDisplayed(col *event.Column, v string) string {
	if col.Display == (event.Display{}) {
		return ""
	}
	raw, err := value.AppendImage(nil, col, []byte(v))
	if err != nil {
		return ""
	}

	// AppendImage rounds and wraps around, so v counts only if the column prints it in one of its forms.
	unpadded := *col
	unpadded.Display.Width = 0
	plain, _ := value.Append(nil, col, raw) // an error leaves all three empty
	fixed, _ := value.AppendDisplayed(nil, &unpadded, raw)
	displayed, _ := value.AppendDisplayed(nil, col, raw)
	if v != string(plain) && v != string(fixed) && v != string(displayed) {
		return ""
	}
	return string(displayed)
}
