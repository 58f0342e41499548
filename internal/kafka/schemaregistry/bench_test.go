package schemaregistry

import (
	"strings"
	"testing"

	"outbox-relay/router"
)

const (
	orderLine = `{"sku": "SKU-0-54321", "price": 19.99, "quantity": 2}`

	orderAvro = `{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},{"name":"kind","type":"string"},
		{"name":"customer","type":{"type":"record","name":"Customer","fields":[
			{"name":"name","type":"string"},{"name":"email","type":"string"}]}},
		{"name":"total","type":"double"},{"name":"note","type":"string"},
		{"name":"lines","type":{"type":"array","items":{"type":"record","name":"Line","fields":[
			{"name":"sku","type":"string"},{"name":"quantity","type":"long"},{"name":"price","type":"double"}]}}}]}`

	orderJSONSchema = `{"type":"object","required":["id","kind","customer","total","note","lines"],"properties":{
		"id":{"type":"integer"},"kind":{"type":"string"},"total":{"type":"number"},"note":{"type":"string"},
		"customer":{"type":"object","required":["name","email"],"properties":{
			"name":{"type":"string"},"email":{"type":"string"}}},
		"lines":{"type":"array","items":{"type":"object","required":["sku","quantity","price"],"properties":{
			"sku":{"type":"string"},"quantity":{"type":"integer"},"price":{"type":"number"}}}}}}`
)

// order returns a payload as a JSON column prints it. With three lines, it has about 360 bytes.
func order(lines int) []byte {
	return []byte(`{"id": 54321, "kind": "k121", "note": "deliver to the side door please", "lines": [` +
		strings.Repeat(orderLine+", ", lines-1) + orderLine +
		`], "total": 55555.56, "customer": {"name": "Customer number 54321", "email": "c54321@example.com"}}`)
}

// encoding returns a function that encodes the same value each time.
func encoding(tb testing.TB, format Format, schema string, value []byte) func() {
	m := newMockRegistry(tb)
	m.responses.Store(subject+"/latest", version{ID: 1, Schema: schema})
	e, rec, ctx := NewEncoder(&m.Client, []Rule{{Format: format}}), new(router.Record), tb.Context()
	encode := func() {
		rec.Subject, rec.Value = subject, value
		if err := e.Encode(ctx, rec); err != nil {
			tb.Fatal(err)
		}
	}
	encode() // fetches the schema
	return encode
}

func BenchmarkEncode(b *testing.B) {
	for _, c := range []struct {
		name   string
		format Format
		schema string
		lines  int
	}{
		{"avro/small", Avro, orderAvro, 3},
		{"avro/large", Avro, orderAvro, 1000},
		{"json-schema/small", JSONSchema, orderJSONSchema, 3},
		{"json-schema/large", JSONSchema, orderJSONSchema, 1000},
	} {
		b.Run(c.name, func(b *testing.B) {
			value := order(c.lines)
			encode := encoding(b, c.format, c.schema, value)
			b.SetBytes(int64(len(value)))
			b.ReportAllocs()
			for b.Loop() {
				encode()
			}
		})
	}
}
