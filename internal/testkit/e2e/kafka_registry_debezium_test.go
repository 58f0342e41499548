package e2e_test

import (
	"fmt"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// confluentReadsThePreset runs the setups of docs/adopt/debezium.md. The Avro schemas have the form that Connect's
// converters register: each field is optional, and so is the whole value.
func confluentReadsThePreset(t *testing.T, registry *sandbox.Registry) {
	t.Parallel()
	const (
		text   = `["null", {"type": "string", "connect.version": 1, "connect.name": "io.debezium.data.Json"}]`
		record = `["null", {"type": "record", "name": "payload", "connect.name": "payload", "fields": [
			{"name": "n", "type": ["null", "int"], "default": null},
			{"name": "tags", "type": ["null", {"type": "array", "items": ["null", "string"]}], "default": null}]}]`
		envelope = `{"type": "record", "name": "Value", "fields": [{"name": "payload", "type": ` + record + `},
			{"name": "eventType", "type": "string"}]}`

		document = `{"n": 7, "tags": ["a"]}`
		expanded = "value_converter: json, expand_json: true"
		encoded  = "value_converter: binary, payload: encoded"
	)
	cases := []struct{ options, format, schemaType, schema, encoded, want string }{
		{"value_converter: json", "avro", "AVRO", text, "", `"{\"n\":7,\"tags\":[\"a\"]}"`},
		{expanded, "avro", "AVRO", record, "", document},
		{
			expanded + `, additional: ["type:envelope:eventType"]`, "avro", "AVRO", envelope, "",
			`{"payload": ` + document + `, "eventType": "Placed"}`,
		},
		{encoded, "avro-binary, version: 1", "AVRO", avroRecord(`"int"`), "\x0e", `{"n": 7}`},
		{encoded, "protobuf", "PROTOBUF", `syntax = "proto3"; message B { string value = 1; }`, "\x0a\x02hi", `"hi"`},
	}

	k := sandbox.SharedKafka(t)
	o := e2e.SiteOptions{Config: "schema_registry: {url: " + registry.URL() + "}"}
	args := []string{"testdata/deserialize.py", strings.Join(k.Addrs(), ","), registry.URL()}
	var want []string
	for i, c := range cases {
		topic := k.NewTopic(t, 1, nil)
		registry.Register(t, topic+"-value", c.schemaType, c.schema)
		o.Rules += fmt.Sprintf("  - {table: <database>.events, when: {id: '%d'}, preset: debezium, schema: {format: %s},"+
			" debezium: {topic_replacement: %s, key_converter: string, %s}}\n", i, c.format, topic, c.options)
		args, want = append(args, c.format+"="+topic), append(want, c.want)
	}
	python := sandbox.ConfluentPython(t, args...)

	s := site(t, o)
	sandbox.Require(t, s.ExecMany(testContext(t), `CREATE TABLE events (id CHAR(36) PRIMARY KEY, aggregatetype TEXT,
aggregateid TEXT, type TEXT, payload JSON, encoded BLOB); GRANT SELECT ON events TO `+s.Database()))
	for i, c := range cases {
		_, err := s.DB.Exec("INSERT INTO events VALUES (?, 'order', 'k', 'Placed', ?, ?)", i, document, c.encoded)
		sandbox.Require(t, err)
	}
	waitRelayed(t, s, start(t, s, e2e.RelayOptions{}))

	var stderr strings.Builder
	python.Stderr = &stderr
	if out, err := python.Output(); err != nil || string(out) != strings.Join(want, "\n")+"\n" {
		t.Errorf("%v\n%s%s", err, out, &stderr)
	}
}
