package debezium_test

import (
	"bytes"
	"slices"
	"strings"

	"outbox-relay/internal/testkit/sandbox"
)

// releases are the versions of Debezium that run, each on a server that it can read.
var releases = []struct {
	version, mysql string
	// adapt turns a golden message into that of the release.
	adapt func(*goldenMessage)
}{
	{"2.7.3.Final", "8.0.33", asOf27},
	{sandbox.DebeziumVersion, "9.7", asOf37},
}

// changedIn37 has the cases whose values differ since Debezium 3.7, with the old and the new text. The preset keeps the
// old one, since the bytes of its records must not change.
var changedIn37 = []struct{ prefix, before, now string }{
	{"placement envelope all types json-schema/", `"int16","optional":true,"field":"flag"`,
		`"int8","optional":true,"field":"flag"`},
	{"expand json-schema/TEXT empty array", `"schema":null`, `"schema":{"type":"string","optional":true}`},
	{"expand json-schema/arr empty", `"schema":null`,
		`"schema":{"type":"string","optional":true,"name":"io.debezium.data.Json","version":1}`},
}

func asOf37(m *goldenMessage) {
	for _, change := range changedIn37 {
		if strings.HasPrefix(m.Case, change.prefix) {
			m.Value = bytes.Replace(m.Value, []byte(change.before), []byte(change.now), 1)
		}
	}
}

// asOf27 changes no key and no value. That release has no context headers, and another name for one option.
func asOf27(m *goldenMessage) {
	m.Headers = slices.DeleteFunc(m.Headers, func(h goldenHeader) bool { return strings.HasPrefix(h.Key, "__debezium.") })

	if m.Options["transforms.outbox.table.field.additional.missing"] == "ignore" {
		m.Options["transforms.outbox.table.fields.additional.error.on.missing"] = "false"
	}
}
