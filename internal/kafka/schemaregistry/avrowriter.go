package schemaregistry

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"
	"uuid"

	"github.com/twmb/avro/atype"
)

// stepsPerByte bounds the work on a value. Trying the branches of recursive unions can take exponential time.
const stepsPerByte = 200

// avroWriter converts decoded JSON to Avro. The library encodes the scalars. It is not given whole values, because it
// drops unknown members, writes maps in random order and quotes the payload in its errors.
type avroWriter struct {
	out    []byte
	budget int
	// literal is set for a default: its bytes are code points, and a union takes the first branch that fits.
	literal bool
}

func (w *avroWriter) value(t *avroType, v any) *misfit {
	w.budget--
	if w.budget < 0 {
		return &misfit{problem: "fits too many branches of nested unions"}
	}
	object, isObject := v.(map[string]any)
	array, isArray := v.([]any)
	switch kind := t.node.Type; {
	case t.scalar != nil && w.literal:
		if encoded, err := encodeScalarDefault(t.scalar, v); err == nil {
			w.out = append(w.out, encoded...)
			return nil
		}
	case t.scalar != nil:
		if native, ok := t.native(v); ok {
			if out, err := t.scalar.AppendEncode(w.out, native); err == nil {
				w.out = out
				return nil
			}
		}
	case kind == atype.Union:
		return w.union(t, v)
	case kind == atype.Array && isArray:
		return w.array(t.element, array)
	case kind == atype.Map && isObject:
		return w.dictionary(t.element, object)
	case t.fields != nil && isObject:
		return w.record(t.fields, object)
	}
	return t.mismatch()
}

func (w *avroWriter) long(n int) { w.out = binary.AppendVarint(w.out, int64(n)) }

func (w *avroWriter) array(t *avroType, array []any) *misfit {
	if len(array) > 0 {
		w.long(len(array))
	}
	for i, v := range array {
		if m := w.value(t, v); m != nil {
			return m.inside(strconv.Itoa(i))
		}
	}
	w.long(0)
	return nil
}

func (w *avroWriter) dictionary(t *avroType, object map[string]any) *misfit {
	if len(object) > 0 {
		w.long(len(object))
	}
	for _, key := range slices.Sorted(maps.Keys(object)) {
		w.long(len(key))
		w.out = append(w.out, key...)
		if m := w.value(t, object[key]); m != nil {
			return m.inside(key)
		}
	}
	w.long(0)
	return nil
}

func (w *avroWriter) record(fields []avroField, object map[string]any) *misfit {
	used := 0
	for _, f := range fields {
		switch v, present := object[f.key]; {
		case present:
			used++
			if m := w.value(f.avroType, v); m != nil {
				return m.inside(f.key)
			}
		case f.fallback != nil:
			encoded, ok := f.fallback.encode(f.avroType)
			if !ok || w.literal && len(w.out) > maxDefault {
				return (&misfit{problem: "is missing, and its default is invalid or larger than 1 MiB"}).inside(f.key)
			}
			w.out = append(w.out, encoded...)
		case w.value(f.avroType, nil) != nil:
			return (&misfit{problem: "is missing"}).inside(f.key)
		}
	}
	if used == len(object) || w.literal {
		return nil
	}
	unknown := maps.Clone(object)
	for _, f := range fields {
		delete(unknown, f.key)
	}
	return (&misfit{problem: "is not in the schema"}).inside(slices.Min(slices.Collect(maps.Keys(unknown))))
}

// union writes the first branch that v fits, or else the one that it names as in {"string": "x"}.
func (w *avroWriter) union(t *avroType, v any) *misfit {
	start, deepest := len(w.out), &misfit{}
	fits := func(b avroBranch, v any) bool {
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
	} else if _, isText := v.(string); isText { // text stays text if it can, though it may look like base64 or a number
		for _, b := range branches {
			if (b.node.Type == atype.String || b.node.Type == atype.Enum) && fits(b, v) {
				return nil
			}
		}
	}
	for _, b := range branches {
		if (v == nil) == (b.name == atype.Null) && fits(b, v) {
			return nil
		}
	}
	object, _ := v.(map[string]any)
	for _, b := range t.branches {
		if inner, tagged := object[b.name]; tagged && len(object) == 1 && fits(b, inner) {
			return nil
		}
	}
	if deepest.pointer != "" {
		return deepest
	}
	return t.mismatch()
}

// native returns what the library takes for a scalar, and false for a JSON value of the wrong kind.
func (t *avroType) native(v any) (any, bool) {
	text, isText := v.(string)
	number, isNumber := v.(json.Number)
	kind, logical := t.node.Type, t.node.LogicalType
	isBytes := kind == atype.Bytes || kind == atype.Fixed
	switch {
	case kind == atype.Null:
		return nil, v == nil
	case isBytes && (logical == atype.Decimal || logical == atype.BigDecimal):
		text += string(number)
		if !isBoundedNumber(text) {
			return nil, false
		}
		return new(big.Rat).SetString(text)
	case logical == atype.UUID:
		_, err := uuid.Parse(text)
		return text, len(text) == 36 && err == nil
	case isBytes:
		b, err := base64.StdEncoding.DecodeString(text)
		return b, isText && err == nil
	case kind == atype.String, kind == atype.Enum:
		return text, isText
	case kind == atype.Float:
		return parseFloat(string(number), 32)
	case kind == atype.Double:
		return parseFloat(string(number), 64)
	case kind == atype.Long && isText && strings.Contains(logical, "timestamp"):
		return parseTime(text, strings.HasPrefix(logical, "local-"))
	case isNumber && logical != "" && strings.Contains(string(number), "."): // probably seconds, whatever the unit
		return nil, false
	case kind == atype.Int, kind == atype.Long:
		return v, isNumber || isText && logical != ""
	}
	b, isBool := v.(bool)
	return b, isBool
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
func parseFloat(text string, bits int) (float64, bool) {
	f, err := strconv.ParseFloat(text, bits)
	return f, err == nil && (strings.ContainsAny(text, ".eE") || strconv.FormatFloat(f, 'f', 0, 64) == text)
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
