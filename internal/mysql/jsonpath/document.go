package jsonpath

import (
	"bytes"
	"iter"
	"slices"
)

// maxKept is the size in bytes of the largest text whose buffers are kept for the next one.
const maxKept = 1 << 20

// Document is an index of the values in a JSON text. The pass that validates the text also builds the index, so its
// readers never scan the text again. The zero value is ready, and it allocates nothing once its buffers have grown.
type Document struct {
	scanner
	text []byte
	// The capacity of unescaped has the content of each string with escapes, at the offset that it has in text.
	unescaped []byte
}

// token is a value, or the name of a member. A container is followed by the tokens of all that it contains.
type token struct {
	span
	inner int32 // the number of those tokens
}

// Parse indexes text, which must not change while the document is used. It reports whether MySQL would accept the text,
// if the text is UTF-8.
func (d *Document) Parse(text []byte) bool {
	_, end := next(text, d.ParsePrefix(text, maxDepth))
	return end == len(text)
}

// ParsePrefix indexes the value at the start of text, and returns the offset of its end. The result is negative if the
// value is invalid, or has more levels of objects and arrays than the limit, which is at most [MaxLevels].
func (d *Document) ParsePrefix(text []byte, levels int) int {
	d.text, d.tokens, d.indexes = text, d.tokens[:0], true
	return d.skip(text, 0, levels)
}

// Release drops the reference to the text, and the buffers too if the text was large.
func (d *Document) Release() {
	if len(d.text) > maxKept {
		d.tokens, d.unescaped = nil, nil
	}
	d.text = nil
}

// Root returns the outermost value of a valid document.
func (d *Document) Root() Value { return Value{d, 0} }

// Value is a part of a Document, and is valid until that document is released or parses another text.
type Value struct {
	doc   *Document
	index int
}

// Kind is the type of a JSON value.
type Kind uint8

// The kinds of values.
const (
	Number Kind = iota
	String
	Object
	Array
	True
	False
	Null
)

var kinds = [256]Kind{'"': String, '{': Object, '[': Array, 't': True, 'f': False, 'n': Null}

// Kind returns the type of v.
func (v Value) Kind() Kind { return kinds[v.doc.text[v.doc.tokens[v.index].from]] }

// Raw returns v as it is written in the document.
func (v Value) Raw() []byte { return v.doc.tokens[v.index].in(v.doc.text) }

// Text returns the content of a string.
func (v Value) Text() []byte {
	d, raw := v.doc, v.Raw()
	if bytes.IndexByte(raw, '\\') < 0 {
		return raw[1 : len(raw)-1]
	}
	d.unescaped = slices.Grow(d.unescaped, len(d.text))
	from := d.tokens[v.index].from
	return AppendUnquoted(d.unescaped[from:from], raw)
}

// Name returns the string that names v, which must be a member of an object.
func (v Value) Name() Value { return Value{v.doc, v.index - 1} }

// Children returns an array's elements or the values of an object's members, in the order in which they are written.
// A repeated name appears each time. A scalar has no children.
func (v Value) Children() iter.Seq[Value] {
	return func(yield func(Value) bool) {
		tokens, name := v.doc.tokens, 0
		if v.Kind() == Object {
			name = 1
		}
		last := v.index + int(tokens[v.index].inner)
		for i := v.index + 1 + name; i <= last && yield(Value{v.doc, i}); {
			i += 1 + int(tokens[i].inner) + name
		}
	}
}

// Len returns the number of v's children.
func (v Value) Len() (n int) {
	for range v.Children() {
		n++
	}
	return n
}
