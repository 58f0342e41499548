package schemaregistry

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"outbox-relay/router"
)

// mockRegistry serves what the real one in the end-to-end tests cannot: TLS, logins, references and bad responses.
type mockRegistry struct {
	Client
	responses sync.Map // by subject/version: a version or an HTTP status
	requests  atomic.Int32
}

func newMockRegistry(t testing.TB) *mockRegistry {
	m, mux := new(mockRegistry), http.NewServeMux()
	mux.HandleFunc("/api/subjects/{subject}/versions/{version}", func(w http.ResponseWriter, r *http.Request) {
		m.requests.Add(1)
		response, _ := m.responses.LoadOrStore(r.PathValue("subject")+"/"+r.PathValue("version"), http.StatusNotFound)
		if user, password, _ := r.BasicAuth(); user != "relay" || password != "secret" {
			response = http.StatusUnauthorized
		}
		if code, ok := response.(int); ok {
			http.Redirect(w, r, r.URL.Path, code)
		} else {
			json.NewEncoder(w).Encode(response)
		}
	})
	server := httptest.NewTLSServer(mux)
	t.Cleanup(server.Close)
	trusting := server.Client().Transport.(*http.Transport).TLSClientConfig
	m.Client = Client{
		URL: server.URL + "/api/", User: "relay", Password: func(context.Context) (string, error) { return "secret", nil },
		TLS: func(string) (*tls.Config, error) { return trusting, nil },
	}
	return m
}

const subject = "a/b c?"

// encode returns the framed value in hexadecimal, or the kind and text of the error.
func encode(t *testing.T, e *Encoder, value string) string {
	t.Helper()
	rec := &router.Record{Subject: subject, Value: []byte(value)}
	err := e.Encode(t.Context(), rec)
	if err == nil {
		err = e.Encode(t.Context(), rec) // must change nothing
	}
	if err == nil {
		return fmt.Sprintf("%x", rec.Value)
	}
	if string(rec.Value) != value || rec.Subject != subject || strings.Contains(err.Error(), "private") {
		t.Errorf("the record was changed or quoted: %v", err)
	}
	if p, ok := errors.AsType[*router.Poison](err); ok {
		return "poison: " + p.Err.Error()
	}
	return "stall: " + err.Error()
}

func record(fields string) string {
	return `{"type":"record","name":"R","namespace":"n","fields":[` + fields + `]}`
}

func TestFormats(t *testing.T) {
	t.Parallel()
	const (
		decimal = `{"type":"bytes","logicalType":"decimal","precision":22,"scale":2}`
		enum    = `{"type":"enum","name":"E","symbols":["A","B"]}`
		millis  = `{"type":"long","logicalType":"timestamp-millis"}`
		object  = `{"required":["a"],"additionalProperties":false,"properties":{"a":{"maximum":9007199254740992}}}`
	)
	list := record(`{"name":"a","type":"int"},{"name":"next","type":["null","R"],"default":null}`)
	defaults := record(`{"name":"d","type":` + decimal + `,"default":"\u0005"},{"name":"e","type":` + enum +
		`,"default":"B"},{"name":"f","type":["E","string"],"default":"B"},{"name":"n","type":["int","null"]}`)
	m := newMockRegistry(t)
	for _, c := range []struct {
		format              Format
		schema, value, want string
	}{
		{Avro, `"long"`, `9223372036854775807`, "feffffffffffffffff01"},
		{Avro, `"long"`, `9223372036854775808`, "poison: it does not fit type long"},
		{Avro, `"int"`, `1.5`, "poison: it does not fit type int"},
		{Avro, `"int"`, `"1"`, "poison: it does not fit type int"},
		{Avro, `"string"`, `1`, "poison: it does not fit type string"},
		{Avro, `"string"`, `"\ud800private"`, "poison: " + errNotJSON.Error()},
		{Avro, `"double"`, `9007199254740993`, "poison: it does not fit type double"},
		{Avro, `"float"`, `1e39`, "poison: it does not fit type float"},
		{Avro, `"float"`, `1.5`, "0000c03f"},
		{Avro, `["double","long"]`, `1`, "0202"},
		{Avro, `["null","string"]`, `{"string":"a"}`, "020261"},
		{Avro, `["null","boolean"]`, `"private"`, "poison: it does not fit type null or boolean"},
		{Avro, `"bytes"`, `"/w=="`, "02ff"},
		{Avro, decimal, `184467440737095516.17`, "12010000000000000001"},
		{Avro, decimal, `"-0.01"`, "02ff"},
		{Avro, decimal, `0.001`, "poison: it does not fit type decimal(22,2)"},
		{Avro, decimal, `1e21`, "poison: it does not fit type decimal(22,2)"},
		{Avro, decimal, `"private"`, "poison: it does not fit type decimal(22,2)"},
		{Avro, enum, `"private"`, "poison: it does not fit type E"},
		{Avro, millis, `"1970-01-01T01:00:00.001+01:00"`, "02"},
		{Avro, millis, `"1970-01-01 00:00:00.001900Z"`, "02"},
		{Avro, millis, `"1970-01-01 00:00:00"`, "poison: it does not fit type timestamp-millis " +
			"(an integer, or text with a time zone such as 2026-03-04T05:06:07Z)"},
		{Avro, `{"type":"long","logicalType":"local-timestamp-micros"}`, `"1970-01-01 00:00:00.000001"`, "02"},
		{AvroBinary, `{"type":"array","items":"null"}`, "\x80\x80\x80\x10\x00", "poison: " + errNotAvro.Error()},
		{Avro, millis, `1`, "02"},
		{Avro, `{"type":"map","values":{"type":"array","items":"int"}}`, `{"b":[],"a":[1]}`, "04026102020002620000"},
		{Avro, defaults, `{}`, "020502000202"},
		{Avro, list, `{"a":1,"next":{"a":2}}`, "02020400"},
		{Avro, list, `{"a":1,"next":{}}`, `poison: "/next/a" is missing`},
		{Avro, list, `{"a":1,"next":{"a":2,"b":"private"}}`, `poison: "/next/b" is not in the schema`},
		{Avro, list, `{"c":1,"a":1,"b":1,"d":1}`, `poison: "/b" is not in the schema`},
		{AvroBinary, list, "\x02\x00", "0200"},
		{AvroBinary, list, "\x02\x00\x00", "poison: " + errNotAvro.Error()},
		{JSONSchema, object, `{"a": 1}`, "7b2261223a20317d"},
		{JSONSchema, object, `{"a":9007199254740993}`, `poison: "/a" violates the keyword "maximum"`},
		{JSONSchema, object, `{"a":1e9999999999}`, "poison: " + errNumber.Error()},
		{JSONSchema, object, `{}`, `poison: "/a" is missing`},
		{JSONSchema, object, `{"a":1,"b":1}`, `poison: "/b" is not in the schema`},
		{JSONSchema, `{"items":{"pattern":"^x"}}`, `["private"]`, `poison: "/0" violates the keyword "pattern"`},
		{Protobuf, `message M { int32 a = 1; }`, "\x08\x01", "000801"},
		{Protobuf, `message M {}`, "\x00\x00\x00\x00\x07\x00", "poison: " + errNotProtobuf.Error()},
	} {
		m.responses.Store(subject+"/3", version{ID: 7, Schema: c.schema})
		if !strings.HasPrefix(c.want, "poison") {
			c.want = "0000000007" + c.want
		}
		if got := encode(t, NewEncoder(&m.Client, []Rule{{Format: c.format, Version: 3}}), c.value); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestAmbiguousRecursiveUnionsEnd(t *testing.T) {
	t.Parallel()
	m := newMockRegistry(t)
	m.responses.Store(subject+"/latest", version{Schema: record(
		`{"name":"x","type":["R",{"type":"record","name":"S","fields":[{"name":"x","type":["R","S"]}]}]}`)})
	value := strings.Repeat(`{"x":`, 90) + "1" + strings.Repeat("}", 90)
	if got := encode(t, NewEncoder(&m.Client, []Rule{{Format: Avro}}), value); !strings.HasPrefix(got, "poison") {
		t.Error(got)
	}
}

func TestMessageIndexes(t *testing.T) {
	t.Parallel()
	const schema = `package a.b; // message X {
		option o = "message Y {"; enum E { Z = 0; } message /* } */ First { string message = 1; }
		message Second { oneof o { int32 i = 1; } message A {} message B {} }`
	for name, want := range map[string]string{"": "[0]", "Second": "[1]", "a.b.Second.B": "[1 1]", "B": "[]", "X": "[]"} {
		if got := fmt.Sprint(messageIndexes(schema, name)); got != want {
			t.Errorf("%q: %s, want %s", name, got, want)
		}
	}
}

func TestLatestVersionIsCachedAndFollowed(t *testing.T) {
	t.Parallel()
	m, now := newMockRegistry(t), time.Now()
	e := NewEncoder(&m.Client, []Rule{{Format: Avro}})
	e.now, e.refreshTimeout = func() time.Time { return now }, time.Hour
	for _, step := range []struct {
		about       string
		latest      any
		wait        time.Duration
		value, want string
		requests    int32
	}{
		{"first use", version{ID: 1, Schema: `"int"`}, 0, "1", "000000000102", 1},
		{"cached", version{ID: 2, Schema: `"int"`}, 0, "1", "000000000102", 0},
		{"refreshed", version{ID: 2, Schema: `"int"`}, refreshInterval, "1", "000000000202", 1},
		{"failed refresh", 503, refreshInterval, "1", "000000000202", 1},
		{"not repeated", 503, 0, "1", "000000000202", 0},
		{"no poison during an outage", 503, 0, "true", "stall", 1},
		{"a newer value", version{ID: 3, Schema: `"boolean"`}, 0, "true", "000000000301", 1},
		{"a wrong value", version{ID: 3, Schema: `"boolean"`}, time.Second, "[]", "poison", 1},
		{"another that was waiting", version{ID: 3, Schema: `"boolean"`}, 0, "[]", "poison", 0},
	} {
		now = now.Add(step.wait)
		m.responses.Store(subject+"/latest", step.latest)
		got := encode(t, e, step.value)
		if n := m.requests.Swap(0); !strings.HasPrefix(got, step.want) || n != step.requests {
			t.Errorf("%s: %s after %d requests", step.about, got, n)
		}
	}
}

func TestReferencesComeFromTheRegistry(t *testing.T) {
	t.Parallel()
	m := newMockRegistry(t)
	for format, c := range map[Format]struct{ name, referenced, schema string }{
		Avro:       {"n.R", record(`{"name":"a","type":"int"}`), `{"type":"array","items":"n.R"}`},
		JSONSchema: {"./r.json", `{"required":["a"]}`, `{"items":{"$ref":"./r.json"}}`},
	} {
		m.responses.Store("r/2", version{Schema: c.referenced})
		m.responses.Store(subject+"/latest", version{Schema: c.schema, References: []reference{{c.name, "r", 2}}})
		got := encode(t, NewEncoder(&m.Client, []Rule{{Format: format}}), `[{"a":1},{}]`)
		if got != `poison: "/1/a" is missing` {
			t.Errorf("%s: %s", format, got)
		}
	}
}

func TestRegistryErrorsAreNotPoison(t *testing.T) {
	t.Parallel()
	m, file := newMockRegistry(t), filepath.Join(t.TempDir(), "schema.json")
	if err := os.WriteFile(file, []byte("{}"), 0o600); err != nil {
		t.Fatal(err)
	}
	stalls := func(response any, want string) {
		t.Helper()
		m.responses.Store(subject+"/latest", response)
		got := encode(t, NewEncoder(&m.Client, []Rule{{Format: JSONSchema}}), "1")
		if n := m.requests.Swap(0); !strings.HasPrefix(got, "stall") || !strings.Contains(got, want) || n > 1 {
			t.Errorf("%s after %d requests, want %s", got, n, want)
		}
	}
	stalls(404, "register it")
	stalls(302, "HTTP 302")
	stalls("a page", "not that of a Schema Registry")
	stalls(version{Schema: strings.Repeat(" ", maxResponse)}, "larger than 4 MiB")
	stalls(version{Schema: "{}", Type: "AVRO"}, `its type is "AVRO"`)
	stalls(version{Schema: record("")}, "cannot be used with format json-schema")
	for _, keyword := range []string{"$ref", "$schema"} {
		for _, url := range []string{"file://" + file, m.URL + "subjects/x/versions/1"} {
			stalls(version{Schema: fmt.Sprintf("{%q:%q}", keyword, url)}, "not among the schema's references")
		}
	}
	m.User = "other"
	stalls(version{Schema: "{}"}, "refuses access")
	m.TLS = func(string) (*tls.Config, error) { return &tls.Config{}, nil }
	stalls(version{Schema: "{}"}, "certificate")
}
