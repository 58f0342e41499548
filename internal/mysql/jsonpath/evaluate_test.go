package jsonpath_test

import (
	"encoding/json"
	"strings"
	"testing"

	"outbox-relay/internal/mysql/jsonpath"
)

func parse(tb testing.TB, text string) *jsonpath.Path {
	tb.Helper()
	p, rest, err := jsonpath.Cut(text, "")
	if err != nil || rest != "" {
		tb.Fatalf("%s: rest %q, %v", text, rest, err)
	}
	return p
}

func TestNumbersInTextAreNeverRounded(t *testing.T) {
	t.Parallel()
	const doc = "[18446744073709551617, -9223372036854775809, 12345678901234567.89, 1e999, 1e-999]"
	if got, _, err := new(jsonpath.Evaluator).Text(nil, []byte(doc), parse(t, "$")); string(got) != doc {
		t.Errorf("%s, %v", got, err)
	}
}

func TestRepeatedDescentEnds(t *testing.T) {
	t.Parallel()
	doc := strings.Repeat(`{"a":`, 99) + `{"b":1` + strings.Repeat("}", 100)
	got, _, err := new(jsonpath.Evaluator).Text(nil, []byte(doc), parse(t, "$"+strings.Repeat("**.a", 40)+".b"))
	if string(got) != "[1]" {
		t.Errorf("%s, %v", got, err)
	}
}

func TestEveryChangedByteIsValidated(t *testing.T) {
	t.Parallel()
	const doc = ` {"a": {"b":1, "a longer name" : [-0.5e+3,10,2.5, true,false,null,{ },[]]},"\n":"a long \" text","z":""} `
	var e jsonpath.Evaluator
	path := parse(t, "$.a.b")
	for i := range len(doc) {
		texts := []string{doc[:i], doc[i:], doc[:i] + doc[i+1:]}
		for c := range 256 {
			head := doc[:i] + string([]byte{byte(c)})
			texts = append(texts, head+doc[i:], head+doc[i+1:])
		}
		for _, text := range texts {
			b := []byte(text)
			if _, _, err := e.Text(nil, b, path); json.Valid(b) != (err == nil) || jsonpath.Valid(b) != (err == nil) {
				t.Fatalf("%q: %v", text, err)
			}
		}
	}
}

func TestNestedMembers(t *testing.T) {
	t.Parallel()
	for doc, want := range map[string]string{
		`{"a":{"b":1},"a":{"b":2,"\u0062" :3}}`: "3",
		`{"a":{"b":1},"c":{"b":2},"b":3}`:       "1",
		`{"a":{"b":1},"a":{},"c":{"b":2}}`:      "",
		`{"a":{"b":1},"a":[{"b":2}]}`:           "",
		`{"a":{"a":{"b":1}},"c":{"a":{"b":2}}}`: "",
		`[{"a":{"b":1}}]`:                       "",
	} {
		got, _, err := new(jsonpath.Evaluator).Text(nil, []byte(doc), parse(t, "$.a.b"))
		if err != nil || string(got) != want {
			t.Errorf("%s: %s, %v", doc, got, err)
		}
	}
}

// Not parallel: allocations of other tests would count.
func TestTextDoesNotAllocate(t *testing.T) {
	var e jsonpath.Evaluator
	doc, out := []byte(`{"b":[1.50,{"z":"\u00e9","y":2}],"a":{"id":7}}`), make([]byte, 0, 1024)
	for _, text := range []string{"$", "$.a.id", "$**[last]"} {
		p := parse(t, text)
		if n := testing.AllocsPerRun(10, func() { e.Text(out, doc, p) }); n != 0 {
			t.Errorf("%s: %v allocations", text, n)
		}
	}
}

func FuzzEvaluate(f *testing.F) {
	f.Add(`$**.a[0 to last].*`, []byte(`{"a":[{"b":1.50,"b":"\ud83d\ude00"}]}`))
	f.Add(`$."a"[last]`, []byte{0, 1, 0, 12, 0, 11, 0, 1, 0, 5, 7, 0, 'a'})
	f.Fuzz(func(t *testing.T, text string, doc []byte) {
		p, _, err := jsonpath.Cut(text, "")
		if err != nil {
			return
		}
		var e jsonpath.Evaluator
		if out, found, err := e.Text(nil, doc, p); found && !json.Valid(out) || err == nil && !json.Valid(doc) {
			t.Errorf("text: %q, %v", out, err)
		}
		if out, found, _ := e.Binary(nil, doc, p); found && !json.Valid(out) {
			t.Errorf("binary: %q", out)
		}
	})
}
