package schemaregistry

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/twmb/avro"

	"outbox-relay/internal/mysql/jsonpath"
)

const (
	// defaultProperty holds a field's default as JSON text. The library would refuse a schema for an invalid default
	// that no value needs, and expands nested defaults without limit.
	defaultProperty = "outbox_relay_default"
	maxDefault      = 1 << 20
)

// withoutDefaults moves each field's default to defaultProperty, and drops what only a reader uses.
func withoutDefaults(schema string) string {
	tree, err := jsonschema.UnmarshalJSON(strings.NewReader(schema))
	if err != nil {
		return schema // for the library to explain
	}
	moveDefaults(tree)
	return jsonText(tree)
}

func moveDefaults(node any) {
	switch node := node.(type) {
	case []any:
		for _, element := range node {
			moveDefaults(element)
		}
	case map[string]any:
		if v, ok := node["default"]; ok {
			node[defaultProperty] = jsonText(v)
		}
		for _, key := range []string{"default", "aliases", "order"} {
			delete(node, key)
		}
		for _, key := range []string{"type", "fields", "items", "values"} {
			moveDefaults(node[key])
		}
	}
}

func jsonText(decoded any) string {
	text, _ := json.Marshal(decoded) // cannot fail on what was decoded
	return string(text)
}

// avroDefault is a field's default. It is encoded when a value first needs it.
type avroDefault struct {
	text         string
	tried, valid bool
	encoded      []byte
}

func (d *avroDefault) encode(t *avroType) ([]byte, bool) {
	if !d.tried {
		d.tried = true // so a default that contains itself is invalid
		var doc jsonpath.Document
		w := avroWriter{budget: stepsPerByte*len(d.text) + maxFields, literal: true}
		d.valid = doc.ParsePrefix([]byte(d.text), jsonpath.MaxLevels) > 0 &&
			w.value(t, doc.Root()) == nil && len(w.out) <= maxDefault
		if d.valid {
			d.encoded = w.out
		}
	}
	return d.encoded, d.valid
}

// encodeScalarDefault lets the library fill in a record that has only one field.
func encodeScalarDefault(scalar *avro.Schema, text []byte) ([]byte, error) {
	const record = `{"type":"record","name":%q,"fields":[{"name":"v","type":%s,"default":%s}]}`
	schema, err := avro.Parse(fmt.Sprintf(record, defaultProperty, scalar, text), anyNames)
	if err != nil {
		return nil, err
	}
	return schema.Encode(map[string]any{})
}
