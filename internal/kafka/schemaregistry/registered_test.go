package schemaregistry

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"outbox-relay/router"
)

// doubled returns 40 definitions, each of which uses the one before it twice.
func doubled(format string) string {
	var steps []string
	for i := range 40 {
		steps = append(steps, fmt.Sprintf(format, i+1, i))
	}
	return strings.Join(steps, ",")
}

func TestSchemasAsRegistriesHoldThem(t *testing.T) {
	t.Parallel()
	const (
		decimal = `{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}`
		buyer   = `{"oneOf":[{"type":"null"},{"type":"object","required":["age"],"properties":{"age":{"type":"integer"}}}]}`
		long    = `{"pattern":"^(a|[)b]){1500,2000}$"}`
	)
	invalid := record(`{"name":"a","type":"string","default":null},{"name":"b","type":"int","default":"0"}`)
	branching := `"definitions":{"d0":{},` +
		doubled(`"d%d":{"allOf":[{"$ref":"#/definitions/d%d"},{"$ref":"#/definitions/d%[2]d"}]}`) + "}"
	growing := func(fields string) string {
		return record(`{"name":"f","type":["null",{"type":"record","name":"R0","fields":[]},` +
			doubled(`{"type":"record","name":"R%d","fields":[`+fields+`]}`) + `]},{"name":"g","type":"R40","default":{}}`)
	}
	as := func(n int) string { return `"` + strings.Repeat("a", n) + `"` }
	m := newMockRegistry(t)
	for name, c := range map[string]struct {
		format              Format
		schema, value, want string
	}{
		"text is not base64":     {Avro, `["bytes","string"]`, `"Paid"`, "07020850616964"},
		"text is not a decimal":  {Avro, `["null",` + decimal + `,"string"]`, `"01"`, "0704043031"},
		"tagged bytes":           {Avro, `["bytes","string"]`, `{"bytes":"/w=="}`, "070002ff"},
		"seconds are not millis": {Avro, `{"type":"long","logicalType":"timestamp-millis"}`, `1.000`, "does not fit"},
		"unused invalid default": {Avro, invalid, `{"a":"x","b":1}`, "07027802"},
		"used invalid default":   {Avro, invalid, `{"a":"x"}`, `poison: "/b" is missing, and its default is invalid`},
		"nested defaults": {Avro, record(`{"name":"a","default":[{"b":1}],"type":{"type":"array","items":` +
			`{"type":"record","name":"S","fields":[{"name":"b","type":["float","int"]},` +
			`{"name":"c","type":{"type":"fixed","name":"F","size":1},"default":"\u00ff"}]}}}`), `{}`, "0702000000803fff00"},
		"hyphen in a namespace": {Avro, `{"type":"enum","name":"E","namespace":"web-shop","symbols":["A"]}`, `"A"`, "0700"},
		"doubled defaults": {
			Avro, growing(`{"name":"a","type":{"type":"array","items":"R%d"},"default":[{},{}]}`), `{}`, "larger than 1 MiB",
		},
		"doubled records": {
			AvroBinary, growing(`{"name":"a","type":"R%d"},{"name":"b","type":"R%[2]d"}`), "\x00", "more than 100000 fields",
		},
		"unicode escapes":      {JSONSchema, `{"pattern":"^[\\u0020-\\u007e]\\ud83d\\ude00$"}`, `"x😀"`, "072278f09f988022"},
		"large count":          {JSONSchema, long, as(2000), "072261"},
		"above a large count":  {JSONSchema, long, as(2001), `violates the keyword "pattern"`},
		"below a large count":  {JSONSchema, long, as(1499), `violates the keyword "pattern"`},
		"nested counts":        {JSONSchema, `{"pattern":"^(a{1,63}\\.?){1,20}$"}`, as(70), "072261"},
		"lookahead":            {JSONSchema, `{"pattern":"(?=a)"}`, `"a"`, "lookahead"},
		"nullable member":      {JSONSchema, buyer, `{"age":"x"}`, `poison: "/age" must be of type integer`},
		"nullable, incomplete": {JSONSchema, buyer, `{}`, `poison: "/age" is missing`},
		"nullable, wrong type": {JSONSchema, buyer, `1`, `poison: it must be of type null or object`},
		"format":               {JSONSchema, `{"format":"date"}`, `"x"`, `violates the keyword "format"`},
		"branching":            {JSONSchema, `{"$ref":"#/definitions/d40",` + branching + `}`, `{}`, "even an empty value"},
		"branching member": {
			JSONSchema, `{"items":{"$ref":"#/definitions/d40"},` + branching + `}`, `[1]`, "too many steps",
		},
	} {
		m.responses.Store(subject+"/3", version{ID: 7, Schema: c.schema})
		got := encode(t, NewEncoder(&m.Client, []Rule{{Format: c.format, Version: 3}}), c.value)
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %.300s, want %s", name, got, c.want)
		}
	}
}

func TestReferencesResolveAsInConfluentsClients(t *testing.T) {
	t.Parallel()
	m := newMockRegistry(t)
	sum := func(first, second string) string {
		return fmt.Sprintf(`{"type":"record","name":"Sum","fields":[{"name":%q,"type":"int"},{"name":%q,"type":"int"}]}`,
			first, second)
	}
	m.responses.Store("sum/1", version{Schema: sum("tax", "net")})
	m.responses.Store(":.live:sum/1", version{Schema: sum("net", "tax")})
	m.responses.Store(":.live:sum/2", version{Schema: sum("tax", "net")})
	m.responses.Store(":.live:line/1", version{
		Schema: record(`{"name":"sum","type":"Sum"}`), References: []reference{{"Sum", "sum", 1}},
	})
	m.responses.Store(":.live:s/latest", version{
		Schema: `["n.R","Sum"]`, References: []reference{{"n.R", "line", 1}, {"Sum", "sum", 2}},
	})
	rec := &router.Record{Subject: ":.live:s", Value: []byte(`{"net":1,"tax":2}`)}
	err := NewEncoder(&m.Client, []Rule{{Format: Avro}}).Encode(t.Context(), rec)
	if got := fmt.Sprintf("%x", rec.Value); err != nil || got != "0000000000020204" {
		t.Errorf("%s, %v", got, err)
	}
	m.responses.Store("r/1", version{Schema: `{"required":["a"]}`})
	for _, c := range [][2]string{{"urn:shop:order", "r.json"}, {"http://shop/order", "a b.json"}} {
		m.responses.Store(subject+"/latest", version{
			Schema: fmt.Sprintf(`{"$id":%q,"items":{"$ref":%q}}`, c[0], c[1]), References: []reference{{c[1], "r", 1}},
		})
		if got := encode(t, NewEncoder(&m.Client, []Rule{{Format: JSONSchema}}), `[{}]`); got != `poison: "/0/a" is missing` {
			t.Errorf("%s: %s", c, got)
		}
	}
}

func TestFieldsToEncryptAreNotPublishedInTheClear(t *testing.T) {
	t.Parallel()
	m, now := newMockRegistry(t), time.Now()
	e := NewEncoder(&m.Client, []Rule{{Format: Avro}})
	e.now, e.refreshTimeout = func() time.Time { return now }, time.Hour
	for _, step := range [][2]string{
		{`"domainRules":[{"mode":"READ"},{"mode":"WRITE","disabled":true}],"migrationRules":[{"mode":"UPGRADE"}]`, "0102"},
		{`"domainRules":[{"name":"hide","type":"ENCRYPT","mode":"WRITEREAD"}]`, `write rule "hide" of type "ENCRYPT"`},
		{`"encodingRules":[{"name":"all","mode":"WRITEREAD"}]`, `write rule "all"`},
	} {
		m.responses.Store(subject+"/latest", json.RawMessage(`{"id":1,"schema":"\"int\"","ruleSet":{`+step[0]+`}}`))
		now = now.Add(refreshInterval)
		if got := encode(t, e, "1"); !strings.Contains(got, step[1]) || strings.HasPrefix(got, "poison") {
			t.Errorf("%s: %s", step[0], got)
		}
	}
}

func TestRowCommittedAfterALookupGetsAnotherOne(t *testing.T) {
	t.Parallel()
	m, now := newMockRegistry(t), time.Now()
	e := NewEncoder(&m.Client, []Rule{{Format: Avro}})
	e.now = func() time.Time { return now }
	m.responses.Store(subject+"/latest", version{ID: 1, Schema: `"int"`})
	for range 200 {
		encode(t, e, "true")
	}
	m.responses.Store(subject+"/latest", version{ID: 2, Schema: `"boolean"`})
	err := e.Encode(t.Context(), &router.Record{Subject: subject, Value: []byte("true"), TimestampMillis: now.UnixMilli()})
	if n := m.requests.Load(); err != nil || n != 2 {
		t.Errorf("%v after %d requests, want 2 for 200 old rows and a new one", err, n)
	}
}

func TestRefusalsShowTheReasonAndRetryAfterIsHonored(t *testing.T) {
	t.Parallel()
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if requests.Add(1) == 1 {
			http.Error(w, `{"message":"Read is denied with secret"}`, http.StatusForbidden)
			return
		}
		w.Header().Set("Retry-After", "300")
		w.WriteHeader(http.StatusTooManyRequests)
	}))
	defer server.Close()
	c := newMockRegistry(t).Client
	c.URL = server.URL
	for _, want := range []string{"Read is denied", "HTTP 429", "HTTP 429"} {
		if got := fmt.Sprint(c.Ping(t.Context())); !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	if n := requests.Load(); n != 2 {
		t.Errorf("%d requests, want 2", n)
	}
}
