package jsonb

// Value is a part of a document, found without reading the rest. It shares the document's bytes.
type Value struct {
	typ  byte
	data []byte // may continue after the value
}

var nullLiteral = []byte{0}

// Root returns the whole of a document, which is as [Append] takes it.
func Root(doc []byte) Value {
	if len(doc) == 0 {
		return Value{literal, nullLiteral}
	}
	doc = parsed(doc)
	return Value{doc[0], doc[1:]}
}

// IsArray reports whether v is an array.
func (v Value) IsArray() bool { return v.typ == smallArray || v.typ == largeArray }

// Member returns the member with that name. Only objects have members.
func (v Value) Member(name string) (_ Value, found bool, err error) {
	if v.typ != smallObject && v.typ != largeObject {
		return Value{}, false, nil
	}
	var c directory
	if err := c.read(v); err != nil {
		return Value{}, false, err
	}
	for i := range c.count {
		key, ok := keyOf(c.data, c.data[2*c.wide+i*(c.wide+2):], c.end, c.layout)
		if !ok {
			return Value{}, false, errCut
		}
		if string(key) == name {
			return c.value(i)
		}
	}
	return Value{}, false, nil
}

// Element returns an element of an array. A negative index counts from the end: -1 is the last.
func (v Value) Element(index int64) (_ Value, found bool, err error) {
	if !v.IsArray() {
		return Value{}, false, nil
	}
	var c directory
	if err := c.read(v); err != nil {
		return Value{}, false, err
	}
	if index < 0 {
		index += int64(c.count)
	}
	if index < 0 || index >= int64(c.count) {
		return Value{}, false, nil
	}
	return c.value(int(index))
}

// Append is [Append] for this value.
func (v Value) Append(dst []byte) ([]byte, error) {
	w := writer{out: dst, budget: len(v.data), hex: "0123456789abcdef"}
	if err := w.value(v.typ, v.data, MaxDepth); err != nil {
		return dst, err
	}
	return w.out, nil
}

// directory locates the entries of an object or array; writer.container describes them.
type directory struct {
	layout
	data        []byte
	count       int
	values, end uint64 // offsets of the value entries
}

func (c *directory) read(v Value) error {
	c.layout = layout{wide: 2, object: !v.IsArray()}
	if v.typ == largeObject || v.typ == largeArray {
		c.wide = 4
	}
	if len(v.data) < 2*c.wide {
		return errCut
	}
	count, size := c.uint(v.data), c.uint(v.data[c.wide:])
	c.values = uint64(2 * c.wide)
	if c.object {
		c.values += count * uint64(c.wide+2)
	}
	c.end = c.values + count*uint64(1+c.wide)
	if c.end > size || size > uint64(len(v.data)) {
		return errCut
	}
	c.data, c.count = v.data[:size], int(count)
	return nil
}

func (c *directory) value(i int) (_ Value, found bool, err error) {
	entry := c.data[int(c.values)+i*(1+c.wide):][:1+c.wide]
	if c.inlined(entry[0]) {
		return Value{entry[0], entry[1:]}, true, nil
	}
	offset := c.uint(entry[1:])
	if offset < c.end || offset >= uint64(len(c.data)) {
		return Value{}, false, errCut
	}
	return Value{entry[0], c.data[offset:]}, true, nil
}
