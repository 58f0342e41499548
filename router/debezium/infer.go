package debezium

// schema is the inferred schema of an expanded document. All are optional.
type schema struct {
	typ    string
	fields []schemaField
	width  int     // approximate size of the field names, in bytes
	items  *schema // of an array
}

func (s *schema) add(f schemaField) {
	s.fields = append(s.fields, f)
	s.width += len(f.name) + 8
}

type schemaField struct {
	name   []byte
	schema *schema
}

// The schemas of scalars.
var (
	schemaString  = &schema{typ: "string"}
	schemaBoolean = &schema{typ: "boolean"}
	schemaInt     = &schema{typ: "int32"}
	schemaLong    = &schema{typ: "int64"}
	schemaDouble  = &schema{typ: "double"}
	schemaBytes   = &schema{typ: "bytes"}
)

// inference infers the schemas of documents by the Event Router's rules.
type inference struct {
	keepNull bool
	// budget is how many more bytes of field names the output may have. Each object in an array gets the fields of all the
	// others, so a small document can expand enormously. A document that spells out its fields never exhausts it.
	budget int

	schemas arena[schema]
	fields  arena[schemaField]
}

func (in *inference) newSchema(typ string) *schema {
	s := &in.schemas.take(1)[0]
	s.typ = typ
	return s
}

// spend charges one object of the schema to the budget and reports whether it fits.
func (in *inference) spend(s *schema) bool {
	in.budget -= s.width
	return in.budget >= 0
}

// schemaOf returns the schema of a value, or nil if the value is omitted. ok is false if the document cannot have a
// schema.
func (in *inference) schemaOf(n *node) (s *schema, ok bool) {
	switch n.kind {
	case nodeString:
		return schemaString, true
	case nodeBool:
		return schemaBoolean, true
	case nodeInt:
		return schemaInt, true
	case nodeLong:
		return schemaLong, true
	case nodeBig, nodeDouble:
		return schemaDouble, true
	case nodeNull:
		if in.keepNull {
			return schemaBytes, true
		}
		return nil, true
	case nodeArray:
		if len(n.members) == 0 {
			return nil, true
		}
		items, ok := in.items(n)
		if !ok {
			return nil, false
		}
		s = in.newSchema("array")
		s.items = items
		return s, true
	}
	s = in.newSchema("struct")
	s.fields = in.fields.take(len(n.members))[:0]
	for i := range n.members {
		m := &n.members[i]
		field, ok := in.schemaOf(m)
		if !ok || field != nil && len(m.name) == 0 { // Kafka Connect has no field without a name
			return nil, false
		}
		if field != nil {
			s.add(schemaField{m.name, field})
		}
	}
	return s, true
}

// items returns the schema of an array's elements: that of the first non-null one or, for objects, the union of their
// fields. fits checks that all elements have the same type.
func (in *inference) items(array *node) (s *schema, ok bool) {
	var first *node
	for i := range array.members {
		if m := &array.members[i]; m.kind != nodeNull {
			first = m
			break
		}
	}
	if first == nil {
		return schemaBytes, in.keepNull
	}
	if first.kind != nodeObject {
		s, ok = in.schemaOf(first)
		return s, ok && s != nil
	}
	for i := range array.members {
		m := &array.members[i]
		if m.kind != nodeObject {
			continue
		}
		one, ok := in.schemaOf(m)
		if !ok {
			return nil, false
		}
		s = merge(s, one)
		if !in.spend(s) {
			return nil, false
		}
	}
	return s, true
}

// merge returns a struct with the fields of both. A shared field keeps its first schema, unless that came from a null.
func merge(a, b *schema) *schema {
	if a == nil {
		return b
	}
	next, known := 0, len(a.fields)
	for _, f := range b.fields {
		// Objects usually list their fields in the same order, so start after the last match.
		at := -1
		for i := range known {
			if k := (next + i) % known; string(a.fields[k].name) == string(f.name) {
				at = k
				break
			}
		}
		switch {
		case at < 0:
			a.add(f)
			continue
		case a.fields[at].schema == schemaBytes:
			a.fields[at].schema = f.schema
		}
		next = at + 1
	}
	return a
}

// fits reports whether the value conforms to the schema, as Kafka Connect checks it.
func (in *inference) fits(n *node, s *schema) bool {
	switch n.kind {
	case nodeNull:
		return true
	case nodeString:
		return s == schemaString
	case nodeBool:
		return s == schemaBoolean
	case nodeInt:
		return s == schemaInt
	case nodeLong:
		return s == schemaLong
	case nodeDouble:
		return s == schemaDouble
	case nodeArray:
		if s.typ != "array" {
			return false
		}
		for i := range n.members {
			if !in.fits(&n.members[i], s.items) {
				return false
			}
		}
		return true
	case nodeObject:
		if s.typ != "struct" || !in.spend(s) {
			return false
		}
		next := 0
		for i := range s.fields {
			if m := n.member(s.fields[i].name, &next); m != nil && !in.fits(m, s.fields[i].schema) {
				return false
			}
		}
		return true
	}
	return false // nodeBig
}

// append appends the schema of a payload as the JsonConverter writes it, without the closing brace.
func (s *schema) append(dst []byte) []byte {
	return s.appendNamed(dst, append(make([]byte, 0, 256), payloadField...))
}

// appendNamed is append for any part of a payload. A struct's name is its path, such as payload.customer, and that
// path starts again inside an array of arrays.
func (s *schema) appendNamed(dst, name []byte) []byte {
	dst = append(append(append(dst, `{"type":"`...), s.typ...), '"')
	switch s.typ {
	case "struct":
		dst = append(dst, `,"fields":[`...)
		prefix := name
		if len(name) > 0 {
			prefix = append(prefix, '.')
		}
		for i, f := range s.fields {
			if i > 0 {
				dst = append(dst, ',')
			}
			dst = append(f.schema.appendNamed(dst, append(prefix, f.name...)), `,"field":`...)
			dst = append(appendJSONString(dst, f.name), '}')
		}
		dst = append(dst, ']')
	case "array":
		if s.items.typ != "struct" {
			name = name[len(name):]
		}
		dst = append(s.items.appendNamed(append(dst, `,"items":`...), name), '}')
	}
	dst = append(dst, `,"optional":true`...)
	if s.typ == "struct" && len(name) > 0 {
		dst = appendJSONString(append(dst, `,"name":`...), name)
	}
	return dst
}
