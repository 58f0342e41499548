package router

import (
	"errors"

	"outbox-relay/internal/mysql/jsonpath"
)

var (
	errNotObject  = errors.New("the column is not a JSON object")
	wholeDocument = new(jsonpath.Path)
)

// spread adds one header per member of a JSON object: a string becomes its text, null a null value, and anything else
// its JSON text. NULL, an empty string, null and [] add none, because libraries store an empty map in those ways.
func (w *writer) spread(h *boundHeader) {
	rec, p := w.rec, &h.value.parts[0]
	from, headers := len(rec.buf), len(rec.Headers)
	known, ok := w.evaluate(h.field, p)
	text := rec.buf[from:]
	rec.buf = rec.buf[:from]
	if !known || !ok || len(text) == 0 {
		return
	}

	// The headers are appended to rec.buf, so the object moves to rec.scratch. Unless the text is already JSON as MySQL
	// prints it, the move also validates and reformats the text.
	var err error
	if h.normalized {
		rec.scratch = append(rec.scratch[:0], text...)
	} else {
		rec.scratch, _, err = w.router.spreader.Text(rec.scratch[:0], text, wholeDocument)
	}

	// A preset publishes the column without being asked, so a member must not take the place of the event's id or type.
	// Many clients return the last header of a name.
	var taken []Header
	if h.field == PresetHeadersField {
		taken = rec.Headers
	}
	isObject := jsonpath.Members(rec.scratch, func(name, value []byte) {
		if err == nil {
			err = w.spreadMember(name, value, taken)
		}
	})
	if err == nil && !isObject && string(rec.scratch) != "null" && string(rec.scratch) != "[]" {
		err = errNotObject
	}
	if err != nil {
		rec.Headers = rec.Headers[:headers] // a dead letter gets all of these headers or none
		w.fail(h.field, p.column, ReasonInvalidHeaders, "the column cannot be spread into headers", err)
	}
}

// spreadMember adds the header for one member, unless a header in taken has its name and a value. name and value are
// JSON texts.
func (w *writer) spreadMember(name, value []byte, taken []Header) error {
	rec := w.rec
	from := len(rec.buf)
	rec.buf = jsonpath.AppendUnquoted(rec.buf, name)
	name, rec.buf = rec.buf[from:], rec.buf[:from]

	for i := range taken {
		if taken[i].Key == string(name) && !taken[i].Null {
			return nil
		}
	}

	key, found := w.router.headerNames.lookup(name)
	if !found {
		if err := checkHeaderName(name); err != nil {
			return err
		}
		if len(name) > maxKeptName {
			key = string(name)
		} else {
			key = w.router.headerNames.add(name)
		}
	}

	rec.buf = jsonpath.AppendUnquoted(rec.buf, value)
	w.addHeader(key, span{from: from, to: len(rec.buf), null: string(value) == "null"})
	return nil
}
