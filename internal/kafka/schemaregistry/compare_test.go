package schemaregistry

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"outbox-relay/internal/mysql/jsonpath"
	"outbox-relay/internal/testkit/randomjson"
)

// parseWithLibraries is the oracle for parseJSON and decode.
func parseWithLibraries(text string) (any, error) {
	if !jsontext.Value(text).IsValid(jsontext.AllowDuplicateNames(true)) {
		return nil, errNotJSON
	}
	for d := jsontext.NewDecoder(strings.NewReader(text), jsontext.AllowDuplicateNames(true)); ; {
		if _, err := d.ReadToken(); err != nil {
			break
		}
		if d.StackDepth() > 100 {
			return nil, errNotJSON
		}
	}
	v, err := jsonschema.UnmarshalJSON(strings.NewReader(text))
	for todo := []any{v}; len(todo) > 0; todo = todo[1:] {
		switch v := todo[0].(type) {
		case json.Number:
			if !isBoundedNumber([]byte(v)) {
				return nil, errNumber
			}
		case []any:
			todo = append(todo, v...)
		case map[string]any:
			for _, member := range v {
				todo = append(todo, member)
			}
		}
	}
	return v, err
}

func TestPayloadsAreParsedAsByTheLibraries(t *testing.T) {
	t.Parallel()
	g, results := randomjson.New(1), map[error]int{}
	var doc jsonpath.Document
	for range 10_000 {
		text := g.Damage(g.Value(3))
		want, wantErr := parseWithLibraries(text)
		err := parseJSON(&doc, []byte(text))
		if !errors.Is(err, wantErr) || err == nil && !reflect.DeepEqual(decode(doc.Root()), want) {
			t.Fatalf("%q: got error %v, want %v and %v", text, err, want, wantErr)
		}
		results[err]++
	}
	if min(results[nil], results[errNotJSON], results[errNumber]) < 100 {
		t.Errorf("some results are too rare: %v", results)
	}
}

// randomJSONSchema returns the members of a subschema. Most subschemas have only the keywords of an outline.
func randomJSONSchema(g randomjson.Generator, levels int) string {
	sub := func() string {
		if levels == 0 || g.IntN(8) == 0 {
			return g.Pick("{}", "true", "false", `{"$ref":"#"}`, `{"$ref":"#/$defs/d"}`, `{"type":"integer"}`)
		}
		return "{" + randomJSONSchema(g, levels-1) + "}"
	}
	keywords := []string{`"title":"t"`}
	for _, k := range []func() string{
		func() string {
			return `"type":` + g.Pick(`"object"`, `"array"`, `"integer"`, `"number"`, `["string","null"]`,
				`["object","array","boolean"]`, `["integer","string","object"]`)
		},
		func() string { return `"properties":{"a":` + sub() + `,"b":` + sub() + "}" },
		func() string { return `"required":` + g.Pick(`["a"]`, `["a","b"]`, `["c"]`) },
		func() string { return `"additionalProperties":` + sub() },
		func() string { return `"items":` + g.Pick(sub(), sub(), sub(), "["+sub()+"]") },
		func() string {
			return g.Pick(`"minimum":1`, `"maxLength":1`, `"enum":[1,"a",null]`, `"format":"date"`, `"maxProperties":1`,
				`"not":`+sub(), `"oneOf":[`+sub()+","+sub()+"]", `"$ref":"#/$defs/d"`, `"unevaluatedProperties":false`,
				`"patternProperties":{"^a":`+sub()+"}", `"prefixItems":[`+sub()+"]", `"uniqueItems":true`)
		},
	} {
		if g.IntN(3) == 0 {
			keywords = append(keywords, k())
		}
	}
	return strings.Join(keywords, ",")
}

func randomRootSchema(g randomjson.Generator) string {
	draft := g.Pick("http://json-schema.org/draft-07/schema", "https://json-schema.org/draft/2019-09/schema",
		"https://json-schema.org/draft/2020-12/schema")
	return fmt.Sprintf(`{"$schema":%q,"$defs":{"d":{%s}},%s}`, draft, randomJSONSchema(g, 1), randomJSONSchema(g, 2))
}

func TestOutlinesAcceptWhatTheLibraryAccepts(t *testing.T) {
	t.Parallel()
	g, results := randomjson.New(2), map[bool]int{}
	var doc jsonpath.Document
	for range 300 {
		schema, c := randomRootSchema(g), jsonschema.NewCompiler()
		c.UseLoader(referenceLoader{{rootURL, schema}})
		library, err := c.Compile(rootURL)
		if err != nil {
			continue // the latest draft has no list of items
		}
		codec, err := jsonSchemaCodec(schema, nil, &doc)
		if err != nil {
			t.Fatal(err)
		}
		for range 60 {
			text := g.Value(3)
			v, err := parseWithLibraries(text)
			valid := err == nil && library.Validate(v) == nil
			if out, err := codec(nil, []byte(text)); valid != (err == nil) || valid && string(out) != text {
				t.Fatalf("%s with %s: got %q and %v, but valid is %t", text, schema, out, err, valid)
			}
			results[valid]++
		}
	}
	if min(results[true], results[false]) < 2000 {
		t.Errorf("some results are too rare: %v", results)
	}
}

func TestOutlinesLeaveRareSchemasToTheLibrary(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ schema, value, want string }{
		"dynamic reference": {`{"$schema":"https://json-schema.org/draft/2020-12/schema",
			"properties":{"a":{"$ref":"list"}},"$defs":{"strict":{"$dynamicAnchor":"item","type":"string"},
			"list":{"$id":"list","items":{"$dynamicRef":"#item"},"$defs":{"any":{"$dynamicAnchor":"item"}}}}}`,
			`{"a":[1]}`, `"/a/0" must be of type string`},
		"recursive reference": {`{"$schema":"https://json-schema.org/draft/2019-09/schema","$ref":"strict#/$defs/in",
			"$defs":{"strict":{"$id":"strict","$recursiveAnchor":true,"$defs":{"in":{"type":"array","items":{"$ref":"list"}}}},
			"list":{"$id":"list","$recursiveAnchor":true,"items":{"$recursiveRef":"#"}}}}`,
			`[[1]]`, `"/0/0" must be of type array`},
		"cycle": {`{"items":{"$ref":"#/items"}}`, `[1]`, `"/0" is not allowed`},
		"too many steps": {`{"items":{"not":{"$ref":"#/definitions/d40"}},"definitions":{"d0":{},` +
			doubled(`"d%d":{"allOf":[{"$ref":"#/definitions/d%d"},{"$ref":"#/definitions/d%[2]d"}]}`) + "}}",
			`[1]`, errTooManySteps.Error()},
		"exponent": {`{"type":"integer"}`, `1e-1`, "it must be of type integer"},
	} {
		codec, err := jsonSchemaCodec(c.schema, nil, new(jsonpath.Document))
		if err == nil {
			_, err = codec(nil, []byte(c.value))
		}
		if fmt.Sprint(err) != c.want {
			t.Errorf("%s: got %v, want %s", name, err, c.want)
		}
	}
}

func TestOutlinesCountTheLibrarysSteps(t *testing.T) {
	t.Parallel()
	c := jsonschema.NewCompiler()
	c.UseLoader(referenceLoader{{rootURL, orderJSONSchema}})
	budget := limitSteps(c.MustCompile(rootURL))
	var doc jsonpath.Document
	doc.Parse(order(3))
	err := budget.validateDocument(doc.Root(), 0)
	afterOutline := budget.left
	if err := errors.Join(err, budget.validate(decode(doc.Root()), 0)); err != nil || afterOutline != budget.left {
		t.Errorf("the outline leaves %d steps and the library %d, with error %v", afterOutline, budget.left, err)
	}
}

// randomAvro returns a schema, and a function that returns values which mostly fit it.
func randomAvro(g randomjson.Generator, levels int) (schema string, value func() string) {
	if levels == 0 {
		if g.IntN(2) == 0 {
			return g.Pick(`"int"`, `"long"`, `"float"`, `"double"`, `{"type":"int","logicalType":"date"}`,
				`{"type":"long","logicalType":"timestamp-millis"}`,
				`{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}`), g.Number
		}
		return g.Pick(`"string"`, `"string"`, `"string"`, `"bytes"`, `{"type":"string","logicalType":"uuid"}`), g.Text
	}
	first, a := randomAvro(g, levels-1)
	second, b := randomAvro(g, g.IntN(levels))
	other := func() string { return g.Pick("", "", "", `,"\u0061":`+a(), ","+g.Name()+":"+g.Value(1)) }
	switch g.IntN(5) {
	case 0:
		return `{"type":"array","items":` + first + "}", func() string { return "[" + g.Pick("", a(), a()+", "+a()) + "]" }
	case 1:
		return `{"type":"map","values":` + first + "}", func() string { return "{" + g.Name() + ":" + a() + other() + "}" }
	case 2:
		return `["null","boolean",` + first + "," + second + "]", func() string {
			return g.Pick("null", "true", a(), b(), `{"string":1,"string":`+a()+"}", `{"long":`+b()+other()+"}")
		}
	}
	schema = fmt.Sprintf(`{"type":"record","name":"R%d","fields":[{"name":"a","type":%s},{"name":"b","type":%s%s}]}`,
		g.Uint32(), first, second, g.Pick("", `,"default":`+b()))
	return schema, func() string { return "{" + g.Pick("", `"b":`+b()+",", `"b":`+b()+",") + `"a":` + a() + other() + "}" }
}

// The library's parser resolves repeated names and escapes, and its encoder sorts the members. Neither may change the
// bytes or the refusal, and the library must be able to read those bytes.
func TestAvroDoesNotDependOnThePayloadsSpelling(t *testing.T) {
	t.Parallel()
	g, results := randomjson.New(3), map[bool]int{}
	for range 300 {
		text, value := randomAvro(g, g.IntN(4))
		schema, err := parseAvro(text, nil)
		if err != nil {
			continue // a union has a type twice, or another union
		}
		root, err := namedTypes{}.compile(schema.Root(), "")
		if err != nil {
			t.Fatal(err)
		}
		codec := avroCodec(root, new(jsonpath.Document))
		for range 40 {
			payload := g.Damage(value())
			got, err := codec(nil, []byte(payload))
			var want []byte
			v, wantErr := parseWithLibraries(payload)
			if wantErr == nil {
				want, wantErr = codec(nil, []byte(jsonText(v)))
			}
			if !bytes.Equal(got, want) || fmt.Sprint(err) != fmt.Sprint(wantErr) {
				t.Fatalf("%q with %s: got %x and %v, want %x and %v", payload, text, got, err, want, wantErr)
			}
			if _, unreadable := avroBinaryCodec(schema)(nil, got); err == nil && unreadable != nil {
				t.Fatalf("%q with %s: the library cannot read %x", payload, text, got)
			}
			results[err == nil]++
		}
	}
	if min(results[true], results[false]) < 2000 {
		t.Errorf("some results are too rare: %v", results)
	}
}
