package router_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/jsonb"
	"outbox-relay/router"
	"outbox-relay/router/debezium"
)

// document is the cell of a JSON column.
func document(t *testing.T, printed string) event.Cell {
	t.Helper()
	doc, err := jsonb.Encode(nil, []byte(printed))
	if err != nil {
		t.Fatal(err)
	}
	return raw(doc)
}

func sampleRow(t *testing.T) (*event.Table, []event.Cell) {
	const doc = `{"a": {"id": 7}, "n": null, "s": "x\"é", "|}": [1, 2]}`
	return table(ofType("doc", event.ColumnJSON, 4), varchar("txt"), varbinary("blob"), varchar("class"),
			varchar("nothing"), varbinary("bytes")),
		[]event.Cell{document(t, doc), text(doc), text(doc), text(`App\Events\$Größe`), null, raw([]byte{0xff})}
}

func valueRule(value string) router.Rule {
	return router.Rule{Table: "app.t", Preset: "none", Topic: "t", Key: "k", Value: value}
}

func TestPathsAndFilters(t *testing.T) {
	t.Parallel()
	tbl, cells := sampleRow(t)
	for template, want := range map[string]string{
		`{doc->>$.a.id} {txt->>$.a.id} {blob->>$.a.id}`:       `7 7 7`,
		`{doc->$.s} {doc->>$.s} {txt->>$.n}`:                  `"x\"é" x"é null`,
		"{ `doc` ->> '$.\"|}\"[last]' | json }":               `"2"`,
		`{class|lower} {class|upper}`:                         `app\events\$größe APP\EVENTS\$GRÖßE`,
		`{class|replace:/öß/oess/|topic|lower}`:               `app.events.groesse`,
		`{{"c":{class|json},"n":{nothing|json}}}`:             `{"c":"App\\Events\\$Größe","n":null}`,
		`{nothing|upper|or:doc->>$.no|or:txt->>$.s}`:          `x"é`,
		`{nothing|or:'a|b'|upper} {nothing|or:@table}`:        `A|B t`,
		`{doc->>$.a.id|or:class}`:                             `7`,
		`{doc->>"$.a.id"} {nothing|or:"it's"}`:                `7 it's`,
		`{bytes|base64|json}`:                                 `"/w=="`,
		`{class|replace:#^(\w{3}|x)\\(?<b>\w+).*#${b}/$1$$#}`: `Events/App$`,
		`{@database|upper}.{@table}`:                          `APP.t`,
	} {
		if got := mustRoute(t, tbl, cells, valueRule(template)).Value; string(got) != want {
			t.Errorf("%s = %s, want %s", template, got, want)
		}
	}
	for template, want := range map[string]router.Reason{
		`{class|topic}`:       router.ReasonInvalidFilter,
		`{class->$.a}`:        router.ReasonInvalidJSON,
		`{class->$.a|or:txt}`: router.ReasonInvalidJSON,
		`{bytes->$}`:          router.ReasonInvalidJSON,
		`{bytes|json}`:        router.ReasonInvalidFilter,
		`{doc->$.no}`:         router.ReasonNullValue,
		`{nothing->$.a|json}`: router.ReasonNullValue,
		`x{txt->$.no}`:        router.ReasonNullInTemplate,
	} {
		if p, _ := poisoned(t, tbl, cells, valueRule(template)); p.Reason != want {
			t.Errorf("%s: %v, want %s", template, p, want)
		}
	}
}

func TestBase64IsDecoded(t *testing.T) {
	t.Parallel()
	tbl, rule := table(varchar("envelope")), valueRule("{envelope->>$.data|from_base64}")
	rule.Tombstone = true
	row := func(data string) []event.Cell { return []event.Cell{text(`{"data": ` + data + `}`)} }
	for data, want := range map[string][]byte{
		`"+/8="`: {0xfb, 0xff}, `"-_8"`: {0xfb, 0xff}, `"e3\r\n0=\n"`: []byte("{}"), `""`: {}, `null`: nil,
		`"null"`: {0x9e, 0xe9, 0x65},
	} {
		if got := mustRoute(t, tbl, row(data), rule).Value; string(got) != string(want) || (got == nil) != (want == nil) {
			t.Errorf("%s = %#v, want %#v", data, got, want)
		}
	}
	for _, data := range []string{`"a"`, `"e30=e30="`, `{"a": 1}`, `"+_8"`} {
		if p, _ := poisoned(t, tbl, row(data), rule); p.Reason != router.ReasonInvalidFilter {
			t.Errorf("%s: %v", data, p)
		}
	}
}

func TestTextThatIsNotValidInItsCharsetIsPoison(t *testing.T) {
	t.Parallel()
	cells := []event.Cell{text("{\"a\":\"caf\xe9\"}")}
	for _, template := range []string{"{txt}", "{txt->>$.a}"} {
		if p, _ := poisoned(t, table(varchar("txt")), cells, valueRule(template)); p.Reason != router.ReasonUndecodable {
			t.Errorf("%s: %v", template, p)
		}
	}
}

func TestPathConvertsTheCharset(t *testing.T) {
	t.Parallel()
	latin1 := varchar("txt")
	latin1.Collation = 8
	rec := mustRoute(t, table(latin1), []event.Cell{text("{\"\xe9\":\"\xfc\"}")}, valueRule("{txt->>$.é}"))
	if string(rec.Value) != "ü" {
		t.Errorf("value %q", rec.Value)
	}
}

func TestColumnsNamedLikePathsOrVariablesAreStillColumns(t *testing.T) {
	t.Parallel()
	tbl := table(varchar("@table"), varchar("a->$.b"), varchar("eur->$usd"), varchar("a|lower"), varchar("a"))
	rule := valueRule("{@table}{a->$.b|hex}{eur->$usd}")
	rule.When = map[string][]string{"a|lower": {"4"}, "a->$.b": {"2"}}
	rec := mustRoute(t, tbl, []event.Cell{text("1"), text("2"), text("3"), text("4"), text(`{"b":0}`)}, rule)
	if string(rec.Value) != "1323" {
		t.Errorf("value %s", rec.Value)
	}
}

func TestConditionsOnPathsAndNull(t *testing.T) {
	t.Parallel()
	tbl, cells := sampleRow(t)
	for _, c := range []struct {
		key, value string
		listed     bool
	}{
		{"doc->>$.a.id", "7", true}, {"{txt->>$.s|upper}", `X"É`, true}, {"txt->>$.A.id", "7", false},
		{"nothing", router.Null, true}, {"nothing", "", false}, {"class", router.Null, false},
		{"doc->$.no", router.Null, true}, {"doc->>$.n", router.Null, false}, {"@table", "t", true},
	} {
		when, whenNot := valueRule("v"), valueRule("v")
		when.When = map[string][]string{c.key: {"other", c.value}}
		whenNot.WhenNot = when.When
		if (mustRoute(t, tbl, cells, when, whenNot).Rule == 0) != c.listed ||
			(mustRoute(t, tbl, cells, whenNot, when).Rule == 1) != c.listed {
			t.Errorf("%+v: the wrong rule matched", c)
		}
	}
}

// Rules share the parsed columns and the values of their references, but only within one row.
func TestRulesShareWhatTheyReadOfARow(t *testing.T) {
	t.Parallel()
	latin := varchar("b")
	latin.Collation = 8
	var rules []router.Rule
	for _, values := range [][2]string{{"1", "x"}, {"1", "é"}, {"2", "x"}, {"2", router.Null}, {router.Null, "x"}} {
		rule := valueRule("{a->>$.v}{b->$**.v|or:a->$.v}{a->$.o}")
		rule.When = map[string][]string{"a->>$.k": {values[0]}, "b->>$.k": {values[1]}}
		rule.Otherwise = "ignore"
		rules = append(rules, rule)
	}
	r, binding := prepare(t, table(varchar("a"), latin), rules...)
	var rec router.Record
	for _, c := range []struct {
		a, b event.Cell
		want string
	}{
		{text(`{"k":1,"v":"p","o":{"z":1,"y":2}}`), text("{\"k\":\"\xe9\",\"v\":3}"), `routed 1 p[3]{"y": 2, "z": 1}`},
		{text(`{"k":3}`), text(`{"k":"x"}`), "ignored 0 "},
		{text(`{"k":2,"v":4,"o":5}`), null, "routed 3 445"},
		{text(`{"k":2,`), null, "rejected 0 "},
		{text(`{"v":6,"o":7}`), text(`{"k":"x","v":8}`), "routed 4 6[8]7"},
	} {
		outcome, _ := r.Route(binding, []event.Cell{c.a, c.b}, meta, 0, &rec)
		if got := fmt.Sprintf("%s %d %s", outcome, rec.Rule, rec.Value); got != c.want {
			t.Errorf("%s and %s: got %q, want %q", c.a.Raw, c.b.Raw, got, c.want)
		}
	}
	if documents, references := router.SharedByRules(r); documents != 2 || references != 2 {
		t.Errorf("the rules use %d documents and %d references, want 2 of each", documents, references)
	}
}

func TestTableThatAConditionExcludesNeedsNoColumns(t *testing.T) {
	t.Parallel()
	rule := router.Rule{Table: "app.%", When: map[string][]string{"a": {"1"}}}
	rule.WhenNot = map[string][]string{"@table": {"t"}}
	for _, rule.Preset = range []string{"outbox", "debezium", "cloudevents"} {
		if p, _ := poisoned(t, table(varchar("x")), []event.Cell{null}, rule); p.Reason != router.ReasonUnmatched {
			t.Error(p)
		}
	}
}

func TestUnmatchedRowKeepsItsValueWhenTheLastRuleExcludesItsTable(t *testing.T) {
	t.Parallel()
	own, other := valueRule("{a}"), valueRule("{b}")
	own.When, other.When = map[string][]string{"a": {"1"}}, map[string][]string{"@table": {"other"}}
	p, rec := poisoned(t, table(varchar("a")), []event.Cell{text("2")}, own, other)
	if p.Reason != router.ReasonUnmatched || string(rec.Value) != "2" {
		t.Errorf("value %q: %v", rec.Value, p)
	}
}

func TestSpreadOfTextAndPaths(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ template, doc, want string }{
		{"{h}", `{"bb":{"x":1.50}, "\u0061":"0","a":"\/","c":null}`, `a="/" c=NULL bb="{\"x\": 1.5}"`},
		{"{h->$.meta}", `{"meta":{"a":1}}`, `a="1"`},
		{"{h->>$.meta}", `{"meta":"{\"a\":1}"}`, `a="1"`},
		{"{h->$.meta}", `{}`, ""}, {"{h}", ` [ ] `, ""}, {"{h}", `null`, ""}, {"{h}", ``, ""},
	} {
		rule := valueRule("v")
		rule.Headers = []router.HeaderRule{{Name: "*", Value: c.template}}
		got := showHeaders(t, mustRoute(t, table(varchar("h")), []event.Cell{text(c.doc)}, rule).Headers)
		if got := strings.Join(got[:len(got)-1], " "); got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
		poisoned(t, table(varchar("h")), []event.Cell{text(c.doc + "}")}, rule)
	}
}

func TestTopicFromAFallbackIsNotRemembered(t *testing.T) {
	t.Parallel()
	rule := valueRule("v")
	rule.Topic = "{a->>$.topic|or:b}"
	r, b := prepare(t, table(varchar("a"), varchar("b")), rule)
	var rec router.Record
	for _, want := range []string{"one", "two"} {
		if _, err := r.Route(b, []event.Cell{text("{}"), text(want)}, meta, 0, &rec); err != nil || rec.Topic != want {
			t.Errorf("topic %s, want %s: %v", rec.Topic, want, err)
		}
	}
}

func TestRenamedColumns(t *testing.T) {
	t.Parallel()
	tbl, cells := sampleRow(t)
	columns := map[string]string{
		"id": "bytes|hex", "aggregate_type": "@table", "aggregate_id": "doc->>$.a.id", "event_type": "class",
		"payload": "txt",
	}
	for preset, header := range map[string]string{"outbox": `id="ff"`, "cloudevents": `ce_id="ff"`} {
		rec := mustRoute(t, tbl, cells, router.Rule{Table: "app.t", Preset: preset, Columns: columns})
		if rec.Topic != "outbox.event.t" || string(rec.Key) != "7" || !slices.Contains(showHeaders(t, rec.Headers), header) {
			t.Errorf("%s: %s %s %v", preset, rec.Topic, rec.Key, showHeaders(t, rec.Headers))
		}
	}
	_, err := router.New(router.Options{Rules: []router.Rule{{Table: "a.t", Columns: map[string]string{"body": "x"}}}})
	if err == nil || !strings.Contains(err.Error(), "columns.body: not a column of the preset") {
		t.Errorf("error %v", err)
	}
}

func TestSubject(t *testing.T) {
	t.Parallel()
	tbl, cells := sampleRow(t)
	rule := valueRule("v")
	if rule.Subject = "{@topic|upper}-{doc->$.a.id}"; mustRoute(t, tbl, cells, rule).Subject != "T-7" {
		t.Error("wrong subject")
	}
	for _, rule.Subject = range []string{"{nothing}", "{bytes}", ".."} {
		if p, _ := poisoned(t, tbl, cells, rule); p.Reason != router.ReasonInvalidSubject {
			t.Error(p)
		}
	}
	if rule.Value, rule.Tombstone = "{nothing}", true; mustRoute(t, tbl, cells, rule).Subject != "" {
		t.Error("a tombstone has a subject")
	}
}

// order has about 360 bytes, in the form in which a JSON column prints it.
const order = `{"id": 54321, "kind": "k100", "note": "deliver to the side door please", "lines": [` +
	`{"sku": "SKU-0-54321", "price": 19.99, "quantity": 1}, {"sku": "SKU-1-54321", "price": 20.99, "quantity": 2}, ` +
	`{"sku": "SKU-2-54321", "price": 21.99, "quantity": 3}], "total": 55555.56, ` +
	`"customer": {"name": "Customer number 54321", "email": "c54321@example.com"}}`

// rulesOn returns rules for the values k0, k1 and so on of a reference.
func rulesOn(reference string, count int) (rules []router.Rule) {
	for n := range count {
		rule := valueRule("{payload}")
		rule.When = map[string][]string{reference: {fmt.Sprint("k", n)}}
		rules = append(rules, rule)
	}
	return rules
}

func BenchmarkTextPayload(b *testing.B) {
	tbl := table(varchar("id"), varchar("kind"), varchar("payload"))
	cells := []event.Cell{text("7"), text("k100"), text(order)}
	preset := func(expand bool) []router.Rule {
		return []router.Rule{{Table: valueRule("").Table, Preset: "debezium", Debezium: &debezium.Options{
			Key: "id", RouteBy: "kind", ValueConverter: "json", ExpandJSON: expand,
		}}}
	}
	for _, c := range []struct {
		name  string
		rules []router.Rule
	}{
		{"one-rule", []router.Rule{valueRule("{payload}")}},
		{"200-rules-on-a-column", rulesOn("kind", 200)},
		{"200-rules-on-a-path", rulesOn("payload->>'$.kind'", 200)},
		{"debezium", preset(false)},
		{"debezium-expanded", preset(true)},
	} {
		b.Run(c.name, func(b *testing.B) {
			r, binding := prepare(b, tbl, c.rules...)
			var rec router.Record
			b.ReportAllocs()
			for b.Loop() {
				if _, err := r.Route(binding, cells, meta, 0, &rec); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func BenchmarkNew(b *testing.B) {
	for _, count := range []int{200, 2000} {
		b.Run(fmt.Sprint(count, "-rules"), func(b *testing.B) {
			rules := rulesOn("kind", count)
			for b.Loop() {
				if _, err := router.New(router.Options{Rules: rules}); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func BenchmarkKeyOfTextPayload(b *testing.B) {
	tbl, rows := table(varchar("id"), varchar("payload")), make([][]event.Cell, 1024)
	for n := range rows {
		rows[n] = []event.Cell{text("7"), text(fmt.Sprintf(`{"orderId": %d, "customer": {"id": %d, `+
			`"name": "Zoë Müller %d", "vip": %t}, "currency": "EUR", "total": %[3]d.25, "discount": null, `+
			`"note": "line one, line two", "lines": [{"sku": "A-%[3]d", "quantity": 3, "price": %[3]d.5}], `+
			`"createdAt": "2026-01-02T10:03:00Z"}`, n*199, n*31, n, n%7 == 0))}
	}
	for _, c := range [][2]string{{"column", "{id}"}, {"path", "{payload->>$.customer.id}"}} {
		b.Run(c[0], func(b *testing.B) {
			rule := valueRule("{payload}")
			rule.Key = c[1]
			r, binding := prepare(b, tbl, rule)
			var rec router.Record
			for n := 0; b.Loop(); n++ {
				if _, err := r.Route(binding, rows[n%len(rows)], meta, 0, &rec); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
