package schemaregistry

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/avro"
	"github.com/twmb/avro/atype"

	"outbox-relay/internal/mysql/jsonpath"
)

// parseAvro accepts what Confluent's registry does: any names, and defaults that do not fit their fields.
func parseAvro(text string, dependencies []dependency) (*avro.Schema, error) {
	var names avro.SchemaCache
	for _, d := range dependencies {
		if _, err := names.Parse(withoutDefaults(d.schema), anyNames); err != nil {
			return nil, fmt.Errorf("reference %q: %w", d.name, err)
		}
	}
	return names.Parse(withoutDefaults(text), anyNames)
}

var anyNames = avro.WithLaxNames(nil)

var errNotAvro = errors.New("it is not one Avro datum of this schema, without a frame or file header")

func avroBinaryCodec(schema *avro.Schema) codec {
	return func(dst, value []byte) ([]byte, error) {
		var datum any
		if rest, err := schema.Decode(value, &datum); err != nil || len(rest) > 0 {
			return nil, errNotAvro
		}
		return append(dst, value...), nil
	}
}

func avroCodec(root *avroType, doc *jsonpath.Document) codec {
	w := new(avroWriter)
	return func(dst, value []byte) ([]byte, error) {
		defer doc.Release()
		if err := parseJSON(doc, value); err != nil {
			return nil, err
		}
		w.out, w.budget = dst, stepsPerByte*(len(value)+100)
		m := w.value(root, doc.Root())
		dst, w.out = w.out, nil
		if m != nil {
			return nil, m
		}
		return dst, nil
	}
}

// avroType is a schema with its references resolved.
type avroType struct {
	node     *avro.SchemaNode
	name     string       // in a tagged union
	scalar   *avro.Schema // nil for the types that contain others
	element  *avroType    // of an array or a map
	fields   []avroField
	byKey    map[string]int // the indexes of the fields
	branches []avroBranch   // in the order in which they are tried
	size     int            // the number of fields in a record and in those that it always contains
}

// maxFields bounds avroType.size. Records that contain another one twice double it at each level.
const maxFields = 100_000

type avroField struct {
	*avroType
	key      string
	fallback *avroDefault // nil without one
}

type avroBranch struct {
	*avroType
	index int
}

// namedTypes are the records, enums and fixed types that were compiled so far, by full name.
type namedTypes map[string]*avroType

func fullName(namespace, name string) string {
	if namespace == "" || strings.Contains(name, ".") {
		return name
	}
	return namespace + "." + name
}

func (named namedTypes) compile(n *avro.SchemaNode, namespace string) (t *avroType, err error) {
	for _, name := range []string{fullName(namespace, n.Type), n.Type} {
		if t := named[name]; t != nil && n.Name == "" {
			return t, nil
		}
	}
	t = &avroType{node: n, name: n.Type}
	if slices.Contains([]string{atype.Record, atype.Error, atype.Enum, atype.Fixed}, n.Type) {
		t.name = fullName(n.Namespace, n.Name)
		named[t.name] = t
	}
	switch n.Type {
	case atype.Record, atype.Error:
		t.fields, err = named.fields(n, t.name[:max(strings.LastIndexByte(t.name, '.'), 0)])
		t.byKey = make(map[string]int, len(t.fields))
		size := 0
		for i, f := range t.fields {
			t.byKey[f.key] = i
			size += 1 + f.size
		}
		t.size = size
		if size > maxFields {
			return nil, fmt.Errorf("a record expands to more than %d fields", maxFields)
		}
	case atype.Array:
		t.element, err = named.compile(n.Items, namespace)
	case atype.Map:
		t.element, err = named.compile(n.Values, namespace)
	case atype.Union:
		t.branches, err = named.branches(n, namespace)
	default:
		t.scalar, err = n.Schema(anyNames)
	}
	return t, err
}

func (named namedTypes) fields(record *avro.SchemaNode, namespace string) ([]avroField, error) {
	fields := make([]avroField, len(record.Fields))
	for i := range record.Fields {
		f := &record.Fields[i]
		t, err := named.compile(&f.Type, namespace)
		fields[i] = avroField{avroType: t, key: f.Name}
		if text, ok := f.Props[defaultProperty].(string); ok {
			fields[i].fallback = &avroDefault{text: text}
		}
		if err != nil {
			return nil, fmt.Errorf("field %s: %w", f.Name, err)
		}
	}
	return fields, nil
}

func (named namedTypes) branches(union *avro.SchemaNode, namespace string) ([]avroBranch, error) {
	var branches []avroBranch
	for i := range union.Branches {
		t, err := named.compile(&union.Branches[i], namespace)
		if err != nil {
			return nil, err
		}
		branches = append(branches, avroBranch{t, i})
	}
	rounding := map[string]int{atype.Double: 1, atype.Float: 2} // exact types first
	slices.SortStableFunc(branches, func(a, b avroBranch) int { return rounding[a.name] - rounding[b.name] })
	return branches, nil
}
