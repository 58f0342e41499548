package router

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value/scalar"
)

// Meta is what Route needs besides the row's cells.
type Meta struct {
	// Position is the text of the transaction's GTID. It is copied.
	Position []byte
	// CommitMicros is the time of the commit on the server that wrote it first, in microseconds since 1970 UTC.
	CommitMicros int64
	// Size and Limit are set, in bytes, for a row that exceeds limits.row. Unless the rules ignore such a row, it is
	// poison even if the reader has kept all the columns that its rule needs. Otherwise the outcome would depend on which
	// column is the large one.
	Size, Limit int64
}

// Outcome is the result of Route for a row.
type Outcome uint8

const (
	// Routed: the record is complete.
	Routed Outcome = iota + 1
	// Ignored: no rule matches and the table's rules ignore such rows. There is no record.
	Ignored
	// Unmatched: no rule matches, which is poison.
	Unmatched
	// Rejected: a rule matches and the row is poison.
	Rejected
)

var outcomeNames = [...]string{Routed: "routed", Ignored: "ignored", Unmatched: "unmatched", Rejected: "rejected"}

// String returns the outcome in one word.
func (o Outcome) String() string {
	if int(o) < len(outcomeNames) && o > 0 {
		return outcomeNames[o]
	}
	return "outcome " + strconv.Itoa(int(o))
}

// Route fills rec from one row. cells has one element for each column of b's table. Route copies what it needs, so the
// caller may reuse the cells at once. rowIndex counts the transaction's rows of watched tables, from 0.
//
// With Unmatched and Rejected, the error is a [*Poison], and rec holds whatever could be rendered, for use as a dead
// letter. A part that failed is null or omitted, and Topic is empty unless it is valid. Any other error is the caller's
// mistake, and comes with outcome 0.
func (r *Router) Route(b *Binding, cells []event.Cell, tx Meta, rowIndex int, rec *Record) (Outcome, error) {
	if len(cells) != len(b.table.Columns) {
		return 0, fmt.Errorf("row of %s has %d cells, its table has %d columns", b.name, len(cells), len(b.table.Columns))
	}

	w := writer{router: r, binding: b, cells: cells, rec: rec,
		commitMicros: tx.CommitMicros, rowSize: tx.Size, rowLimit: tx.Limit}
	rec.reset(b.name)

	outcome := Routed
	chosen := w.match()
	rec.buf = rec.buf[:0] // match used the buffer for the values that it compared
	switch {
	case chosen == nil && b.ignore:
		w.releaseDocuments()
		return Ignored, nil
	case chosen == nil:
		// The row may still become a dead letter, which needs a key and a value. The table's last rule renders them.
		outcome = Unmatched
		chosen = &b.rules[len(b.rules)-1]
		w.poison = &Poison{Reason: ReasonUnmatched, Detail: unmatchedDetail, Rule: -1}
	case w.poison != nil: // a condition of the chosen rule could not be evaluated
		outcome = Rejected
	case tx.Limit > 0:
		w.failTooLarge("", noColumn, "")
	}

	rec.Rule = int32(chosen.index)
	if outcome == Unmatched && b.policy == "" && len(b.rules) > 1 {
		// The caller looks up the poison policy by rec.Rule, and the last rule's policy must not decide for all the rules.
		rec.Rule = NoRule
	}

	w.fill(chosen, tx.Position, rowIndex)
	w.releaseDocuments()
	if w.poison == nil {
		return Routed, nil
	}
	if outcome == Routed {
		outcome = Rejected
	}
	return outcome, w.completePoison(chosen, tx.Position, rowIndex)
}

const unmatchedDetail = "no rule of the table matches the row"

// writer renders one record, during one call of Route. Its methods append to the record's buffers. They do not return
// errors, but record the first one with fail, and rendering then continues.
type writer struct {
	router       *Router
	binding      *Binding
	cells        []event.Cell
	rec          *Record
	commitMicros int64
	rowSize      int64 // rowSize and rowLimit are 0 unless the row exceeds the limit
	rowLimit     int64
	poison       *Poison // the first error
	loaded       int     // how many of the router's documents belong to this row
}

// noColumn is the column index of an error that does not concern one particular column.
const noColumn = -1

// fail records the row's first error, and ignores later ones. field is the rule's configuration key, such as "topic".
func (w *writer) fail(field string, column int, reason Reason, detail string, err error) {
	if w.poison != nil {
		return
	}
	w.poison = &Poison{Reason: reason, Detail: detail, Field: field, Err: err}
	if column >= 0 {
		w.poison.Column = w.binding.table.Columns[column].Name
	}
}

// completePoison adds the row's identity to the poison. That has to wait until fill has rendered the id and the topic.
func (w *writer) completePoison(chosen *boundRule, position []byte, rowIndex int) *Poison {
	p, rec := w.poison, w.rec
	p.Table = w.binding.name
	p.ID = string(rec.ID) // a copy, because the poison outlives the record's buffers
	p.Position = string(position) + "#" + strconv.Itoa(rowIndex)
	if p.Topic == "" {
		p.Topic = rec.Topic
	}
	if p.Reason != ReasonUnmatched {
		p.Rule = chosen.index
	}
	return p
}

// appendColumn appends the text of a column. known is false if the column is NULL. ok is false if the value is absent
// or cannot be decoded, and the error has then been recorded.
func (w *writer) appendColumn(dst []byte, field string, column int) (_ []byte, known, ok bool) {
	cell := &w.cells[column]
	switch cell.State {
	case event.CellValue:
		out, err := w.router.printer.Append(dst, &w.binding.table.Columns[column], cell.Raw)
		if err != nil {
			w.fail(field, column, ReasonUndecodable, "the column's bytes are not a value of its type", err)
			return dst, false, false
		}
		return out, true, true
	case event.CellNull:
		return dst, false, true
	}
	w.failMissing(field, column)
	return dst, false, false
}

// failMissing records that a column's value is unknown. Treating the value as NULL would publish a wrong record.
func (w *writer) failMissing(field string, column int) {
	if w.cells[column].State == event.CellDropped {
		w.failTooLarge(field, column, ", so the column was not kept")
		return
	}
	w.fail(field, column, ReasonMissingColumn, "the row image lacks the column, binlog_row_image is not FULL", nil)
}

// failTooLarge records that the row exceeds limits.row.
func (w *writer) failTooLarge(field string, column int, consequence string) {
	if w.poison != nil {
		return
	}
	detail := fmt.Sprintf("the row has %d bytes, limits.row allows %d", w.rowSize, w.rowLimit)
	if w.rowLimit > 0 && w.rowSize <= w.rowLimit { // rowscan.Rows.Next reports such a value as a row over the limit
		detail = "the text of a JSON value exceeds the server's max_allowed_packet, so SELECT cannot return it"
	}
	w.fail(field, column, ReasonRowTooLarge, detail+consequence, nil)
}

// fill renders all parts of the record. It continues after an error, so that a dead letter is as complete as possible.
func (w *writer) fill(rule *boundRule, position []byte, rowIndex int) {
	rec := w.rec

	// The topic, the key and the value come first. The debezium preset has its own code for them.
	var key, val span
	if rule.debezium != nil {
		key, val = w.debezium(rule.debezium)
	} else {
		w.topic(rule)
		key = w.keyOrValue("key", &rule.key, rule.nullKey, ReasonNullKey)
		switch e := rule.cloudEvents; {
		case e != nil && e.structured:
			val = w.structured(rule)
			m := span{from: len(rec.buf)}
			rec.buf = append(rec.buf, structuredContentType...)
			m.to = len(rec.buf)
			w.addHeader(contentTypeHeader, m)
		default:
			w.beginValue(&rule.value)
			val = w.keyOrValue("value", &rule.value, rule.tombstone, ReasonNullValue)
			w.endValue()
			if e != nil {
				w.attributeHeaders(rule, val.null)
			}
		}
	}

	// The rule's headers follow those of the preset, and the position header is always the last one. The position is
	// rendered even if the rule omits that header, because error messages identify the record by its position.
	for i := range rule.headers {
		w.header(&rule.headers[i])
	}
	positionSpan := span{from: len(rec.buf)}
	rec.buf = append(rec.buf, position...)
	rec.buf = append(rec.buf, '#')
	rec.buf = scalar.AppendInt(rec.buf, int64(rowIndex))
	positionSpan.to = len(rec.buf)
	omitsPosition := rule.rule.debezium != nil && !rule.rule.debezium.PositionHeader()
	if !omitsPosition {
		w.addHeader(PositionHeader, positionSpan)
	}

	if rec.ID == nil { // no header has rendered the id
		rec.ID = w.id()
	}
	if rule.debezium == nil { // that preset has already set both
		rec.TimestampMillis = w.timestamp(rule)
		rec.Partition = w.partition(rule)
	}
	if len(rule.subject.parts) > 0 && !val.null { // a tombstone has no schema
		w.subject(rule)
	}
	if len(rule.partitionKey.parts) > 0 {
		m, _ := w.render("partition_key", &rule.partitionKey)
		rec.PartitionKey = cut(rec.buf, m)
	}

	rec.Key, rec.Value = cut(rec.buf, key), cut(rec.value, val)
	if omitsPosition {
		rec.Position = cut(rec.buf, positionSpan)
	}
}

// beginValue swaps the record's two buffers. All rendering appends to rec.buf, so until endValue it fills the buffer of
// the value.
func (w *writer) beginValue(t *boundTemplate) {
	const large = 64 << 10
	rec, size := w.rec, 0
	for i := range t.parts {
		if c := t.parts[i].column; c >= 0 {
			size += len(w.cells[c].Raw)
		}
	}

	// Growing in steps would copy a large value repeatedly, so reserve its room at once. The text of a long string, even
	// inside JSON, is barely longer than its bytes.
	if size > large {
		rec.value = slices.Grow(rec.value, size+size/64)
	}
	rec.buf, rec.value = rec.value, rec.buf
}

// endValue undoes the swap of beginValue.
func (w *writer) endValue() { w.rec.buf, w.rec.value = w.rec.value, w.rec.buf }

// topic sets rec.Topic, or leaves it empty after an error.
func (w *writer) topic(rule *boundRule) {
	if rule.fixedTopic != "" {
		w.rec.Topic = rule.fixedTopic
		return
	}

	// Most tables have few topics, so comparing the column's raw bytes usually saves rendering and looking up the name.
	cached := rule.recent.slot(w.cells)
	if cached != nil && cached.topic != "" && bytes.Equal(cached.raw, w.cells[rule.recent.column].Raw) {
		w.rec.Topic = cached.topic
		return
	}

	// The record gets an interned string, so the text is needed only briefly. It stays in the buffer's spare capacity,
	// where the next append overwrites it.
	start := len(w.rec.buf)
	m, ok := w.render("topic", &rule.topic)
	text := w.rec.buf[start:]
	w.rec.buf = w.rec.buf[:start]
	switch {
	case !ok:
		return
	case m.null:
		p := &rule.topic.parts[0]
		w.fail("topic", p.column, ReasonNullTopic, "the topic column is NULL"+p.pathHint(), nil)
		return
	}

	w.setTopic("topic", text)
	if cached != nil {
		cached.raw = append(cached.raw[:0], w.cells[rule.recent.column].Raw...)
		cached.topic = w.rec.Topic // empty for an invalid name, which leaves the slot unused
	}
}

// setTopic sets rec.Topic if the name is valid and not reserved. It does not keep text.
func (w *writer) setTopic(field string, text []byte) {
	topic, found := w.router.topics.lookup(text)
	if !found { // only valid names are interned, so a known name needs no check
		if err := CheckTopic(text); err != nil {
			shown := string(text[:min(len(text), maxShown)])
			w.fail(field, noColumn, ReasonInvalidTopic, "no broker accepts the topic name "+strconv.Quote(shown), err)
			w.poison.Topic = shown
			return
		}
		if what, taken := w.router.reserved[string(text)]; taken {
			w.fail(field, noColumn, ReasonInvalidTopic, reservedText(string(text), what), nil)
			w.poison.Topic = string(text)
			return
		}
		topic = w.router.topics.add(text)
	}
	w.rec.Topic = topic
}

// maxShown bounds the part of an invalid topic name that is reported.
const maxShown = 256

// keyOrValue renders the key or the value. Unless allowNull is set, a NULL is poison with the given reason.
func (w *writer) keyOrValue(field string, t *boundTemplate, allowNull bool, reason Reason) span {
	if len(t.parts) == 0 {
		return span{null: true} // the rule has no key
	}
	m, ok := w.render(field, t)
	if !ok {
		return span{null: true}
	}
	if m.null && !allowNull {
		w.fail(field, t.parts[0].column, reason, "the "+field+" column is NULL"+t.parts[0].pathHint(), nil)
	}
	return m
}

// render appends a template to rec.buf, and returns the range of the text. If ok is false, the error has been recorded
// and nothing was appended.
//
// What a NULL column becomes depends on the template. `{account}` gives a null span, and `{{"a":{account|json}}}` gives
// {"a":null}. In `user-{account}` it is poison, because all such rows would otherwise share the text "user-".
func (w *writer) render(field string, t *boundTemplate) (m span, ok bool) {
	rec := w.rec
	m.from = len(rec.buf)
	if t.bare && w.appendBare(t.parts[0].column) {
		m.to = len(rec.buf)
		return m, true
	}

	for i := range t.parts {
		p := &t.parts[i]
		known, ok := w.evaluate(field, p)
		switch {
		case known || !ok || t.single: // only a NULL next to other text needs a decision
		case p.endsAsJSON():
			rec.buf, known = append(rec.buf, "null"...), true
		default:
			w.fail(field, p.column, ReasonNullInTemplate, "the column is NULL in a template with other text"+p.pathHint(), nil)
			ok = false
		}
		if !ok {
			rec.buf = rec.buf[:m.from]
			return span{null: true}, false
		}
		m.null = !known
	}
	m.to = len(rec.buf)
	return m, true
}

// appendBare is the fast path for a column without a path or a filter. If the column has no valid value, appendBare
// returns false and records no error, so that the caller can take the general path.
func (w *writer) appendBare(column int) bool {
	cell := &w.cells[column]
	if cell.State != event.CellValue {
		return false
	}
	var err error
	w.rec.buf, err = w.router.printer.Append(w.rec.buf, &w.binding.table.Columns[column], cell.Raw)
	return err == nil
}

// header adds one header, or all headers of a spread column. A header that fails is omitted.
func (w *writer) header(h *boundHeader) {
	if h.spread {
		w.spread(h)
		return
	}

	// The default preset has the id in up to two headers. Sharing those bytes with rec.ID saves decoding the column again.
	isID := h.value.bare && h.value.parts[0].column == w.binding.id
	if isID && w.rec.ID != nil {
		w.rec.Headers = append(w.rec.Headers, Header{Key: h.name, Value: w.rec.ID})
		return
	}
	m, ok := w.render(h.field, &h.value)
	if !ok {
		return
	}
	w.addHeader(h.name, m)
	if isID {
		w.rec.ID = cut(w.rec.buf, m)
	}
}

func (w *writer) addHeader(name string, m span) {
	rec := w.rec
	rec.Headers = append(rec.Headers, Header{})
	h := &rec.Headers[len(rec.Headers)-1] // filled in place, which is faster than copying a literal
	h.Key = name
	h.Value = cut(rec.buf, m)
	h.Null = m.null
}

// id renders the id column for messages. It is not published, so a missing id is not an error.
func (w *writer) id() []byte {
	from := len(w.rec.buf)
	if w.binding.id < 0 || !w.appendBare(w.binding.id) {
		return nil
	}
	return slices.Clip(w.rec.buf[from:])
}
