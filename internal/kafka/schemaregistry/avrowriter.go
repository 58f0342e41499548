package schemaregistry

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"
	"uuid"

	"github.com/twmb/avro/atype"

	"outbox-relay/internal/mysql/jsonpath"
)

// stepsPerByte bounds the work on a value. Trying the branches of recursive unions can take exponential time.
const stepsPerByte = 200

// avroWriter converts JSON to Avro. The library encodes the scalars, except for plain text. It is not given whole
// values, because it drops unknown members, writes maps in random order and quotes the payload in its errors.
type avroWriter struct {
	out    []byte
	budget int
	// literal is set for a default: its bytes are code points, and a union takes the first branch that fits.
	literal bool

	members []jsonpath.Value // a stack: the members for the fields of the records being written

	// The library gets pointers to these, because putting a value itself into an interface would allocate.
	integer int64
	float   float64
}

// null stands for a missing member.
var null = func() jsonpath.Value {
	var doc jsonpath.Document
	doc.Parse([]byte("null"))
	return doc.Root()
}()

func (w *avroWriter) value(t *avroType, v jsonpath.Value) *misfit {
	w.budget--
	if w.budget < 0 {
		return &misfit{problem: "fits too many branches of nested unions"}
	}
	switch kind := t.node.Type; {
	case t.scalar != nil && w.literal:
		if encoded, err := encodeScalarDefault(t.scalar, v.Raw()); err == nil {
			w.out = append(w.out, encoded...)
			return nil
		}
	case kind == atype.String && t.node.LogicalType == "" && v.Kind() == jsonpath.String:
		w.text(v.Text())
		return nil
	case t.scalar != nil:
		if native, ok := w.native(t, v); ok {
			if out, err := t.scalar.AppendEncode(w.out, native); err == nil {
				w.out = out
				return nil
			}
		}
	case kind == atype.Union:
		return w.union(t, v)
	case kind == atype.Array && v.Kind() == jsonpath.Array:
		return w.array(t.element, v)
	case kind == atype.Map && v.Kind() == jsonpath.Object:
		return w.dictionary(t.element, v)
	case t.fields != nil && v.Kind() == jsonpath.Object:
		return w.record(t, v)
	}
	return t.mismatch()
}

func (w *avroWriter) long(n int) { w.out = binary.AppendVarint(w.out, int64(n)) }

func (w *avroWriter) text(text []byte) {
	w.long(len(text))
	w.out = append(w.out, text...)
}

func (w *avroWriter) array(t *avroType, array jsonpath.Value) *misfit {
	if n := array.Len(); n > 0 {
		w.long(n)
	}
	i := 0
	for v := range array.Children() {
		if m := w.value(t, v); m != nil {
			return m.inside(strconv.Itoa(i))
		}
		i++
	}
	w.long(0)
	return nil
}

func (w *avroWriter) dictionary(t *avroType, object jsonpath.Value) *misfit {
	members := sortedMembers(object)
	if len(members) > 0 {
		w.long(len(members))
	}
	for _, member := range members {
		w.text(member.key)
		if m := w.value(t, member.Value); m != nil {
			return m.inside(string(member.key))
		}
	}
	w.long(0)
	return nil
}

type member struct {
	jsonpath.Value
	key []byte
}

// sortedMembers returns an object's members by name. Of members with equal names, the last one counts.
func sortedMembers(object jsonpath.Value) []member {
	members := make([]member, 0, object.Len())
	for v := range object.Children() {
		members = append(members, member{v, v.Name().Text()})
	}
	slices.Reverse(members)
	slices.SortStableFunc(members, func(a, b member) int { return bytes.Compare(a.key, b.key) })
	return slices.CompactFunc(members, func(a, b member) bool { return bytes.Equal(a.key, b.key) })
}

func (w *avroWriter) record(t *avroType, object jsonpath.Value) *misfit {
	base := len(w.members)
	w.members = append(w.members, make([]jsonpath.Value, len(t.fields))...)
	defer func() { w.members = w.members[:base] }()
	var unknown []byte // the least of the names that are not in the schema
	for v := range object.Children() {
		key := v.Name().Text()
		if i, known := t.byKey[string(key)]; known {
			w.members[base+i] = v
		} else if unknown == nil || bytes.Compare(key, unknown) < 0 {
			unknown = key
		}
	}

	for i, f := range t.fields {
		switch v := w.members[base+i]; {
		case v != jsonpath.Value{}:
			if m := w.value(f.avroType, v); m != nil {
				return m.inside(f.key)
			}
		case f.fallback != nil:
			encoded, ok := f.fallback.encode(f.avroType)
			if !ok || w.literal && len(w.out) > maxDefault {
				return (&misfit{problem: "is missing, and its default is invalid or larger than 1 MiB"}).inside(f.key)
			}
			w.out = append(w.out, encoded...)
		case w.value(f.avroType, null) != nil:
			return (&misfit{problem: "is missing"}).inside(f.key)
		}
	}
	if unknown == nil || w.literal {
		return nil
	}
	return (&misfit{problem: "is not in the schema"}).inside(string(unknown))
}

// union writes the first branch that v fits, or else the one that it names as in {"string": "x"}.
func (w *avroWriter) union(t *avroType, v jsonpath.Value) *misfit {
	start, deepest := len(w.out), &misfit{}
	fits := func(b avroBranch, v jsonpath.Value) bool {
		w.out = w.out[:start]
		w.long(b.index)
		m := w.value(b.avroType, v)
		if m != nil && strings.Count(m.pointer, "/") > strings.Count(deepest.pointer, "/") {
			deepest = m
		}
		return m == nil
	}
	branches := t.branches
	if w.literal {
		branches = slices.SortedFunc(slices.Values(branches), func(a, b avroBranch) int { return a.index - b.index })
	} else if v.Kind() == jsonpath.String { // text stays text if it can, though it may look like base64 or a number
		for _, b := range branches {
			if (b.node.Type == atype.String || b.node.Type == atype.Enum) && fits(b, v) {
				return nil
			}
		}
	}
	for _, b := range branches {
		if (v.Kind() == jsonpath.Null) == (b.name == atype.Null) && fits(b, v) {
			return nil
		}
	}
	if v.Kind() == jsonpath.Object {
		members := sortedMembers(v)
		for _, b := range t.branches {
			if len(members) == 1 && string(members[0].key) == b.name && fits(b, members[0].Value) {
				return nil
			}
		}
	}
	if deepest.pointer != "" {
		return deepest
	}
	return t.mismatch()
}

// native returns what the library takes for a scalar, and false for a JSON value of the wrong kind.
func (w *avroWriter) native(t *avroType, v jsonpath.Value) (_ any, ok bool) {
	var text, number []byte
	isText, isNumber := v.Kind() == jsonpath.String, v.Kind() == jsonpath.Number
	if isText {
		text = v.Text()
	} else if isNumber {
		number = v.Raw()
	}
	kind, logical := t.node.Type, t.node.LogicalType
	isBytes := kind == atype.Bytes || kind == atype.Fixed
	switch {
	case kind == atype.Null:
		return nil, v.Kind() == jsonpath.Null
	case isBytes && (logical == atype.Decimal || logical == atype.BigDecimal):
		if isNumber {
			text = number
		} else if !isBoundedNumber(text) {
			return nil, false
		}
		return new(big.Rat).SetString(string(text))
	case logical == atype.UUID:
		_, err := uuid.Parse(string(text))
		return string(text), len(text) == 36 && err == nil
	case isBytes:
		b, err := base64.StdEncoding.AppendDecode(nil, text)
		return b, isText && err == nil
	case kind == atype.String, kind == atype.Enum:
		return string(text), isText
	case kind == atype.Float:
		w.float, ok = parseFloat(number, 32)
		return &w.float, ok
	case kind == atype.Double:
		w.float, ok = parseFloat(number, 64)
		return &w.float, ok
	case kind == atype.Long && isText && strings.Contains(logical, "timestamp"):
		return parseTime(string(text), strings.HasPrefix(logical, "local-"))
	case isNumber && logical != "" && bytes.Contains(number, []byte(".")): // probably seconds, whatever the unit
		return nil, false
	case (kind == atype.Int || kind == atype.Long) && isNumber:
		var err error
		if w.integer, err = strconv.ParseInt(string(number), 10, 64); err == nil {
			return &w.integer, true
		}
		return json.Number(number), true // the library also takes 1.0 and 1e3
	case kind == atype.Int, kind == atype.Long:
		return string(text), isText && logical != ""
	}
	return v.Kind() == jsonpath.True, v.Kind() == jsonpath.True || v.Kind() == jsonpath.False
}

// parseTime reads RFC 3339, also with MySQL's space for the T. Only a local time may lack the zone.
func parseTime(text string, local bool) (time.Time, bool) {
	text = strings.Replace(text, " ", "T", 1)
	at, err := time.Parse(time.RFC3339, text)
	if err != nil && local {
		at, err = time.Parse(time.RFC3339, text+"Z")
	}
	return at, err == nil
}

// parseFloat rounds a fraction, but refuses to change an integer.
func parseFloat(text []byte, bits int) (float64, bool) {
	var buf [32]byte
	f, err := strconv.ParseFloat(string(text), bits)
	return f, err == nil &&
		(bytes.ContainsAny(text, ".eE") || bytes.Equal(strconv.AppendFloat(buf[:0], f, 'f', 0, 64), text))
}

func (t *avroType) mismatch() *misfit { return &misfit{problem: "does not fit type " + t.String()} }

func (t *avroType) String() string {
	switch n := t.node; {
	case n.Type == atype.Union:
		names := make([]string, len(t.branches))
		for _, b := range t.branches {
			names[b.index] = b.String()
		}
		return strings.Join(names, " or ")
	case n.LogicalType == atype.Decimal:
		return fmt.Sprintf("decimal(%d,%d)", n.Precision, n.Scale)
	case strings.HasPrefix(n.LogicalType, "timestamp"):
		return n.LogicalType + " (an integer, or text with a time zone such as 2026-03-04T05:06:07Z)"
	case n.LogicalType != "":
		return n.LogicalType
	case n.Type == atype.Bytes, n.Type == atype.Fixed:
		return t.name + " (base64 text)"
	}
	return t.name
}
