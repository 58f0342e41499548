package jsonpath_test

import (
	"encoding/json"
	"fmt"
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

func selectBinary(e *jsonpath.Evaluator, doc []byte, p *jsonpath.Path) ([]byte, bool, error) {
	defer e.Release()
	e.LoadBinary(doc)
	return e.Select(nil, p)
}

func TestNumbersInTextAreNeverRounded(t *testing.T) {
	t.Parallel()
	const doc = "[18446744073709551617, -9223372036854775809, 12345678901234567.89, 1e999, 1e-999]"
	if got, _, err := new(jsonpath.Evaluator).Text(nil, []byte(doc), parse(t, "$")); string(got) != doc {
		t.Errorf("%s, %v", got, err)
	}
}

func TestTextIsPrintedAsByMySQL(t *testing.T) {
	t.Parallel()
	for _, c := range [][3]string{
		{"$", "[19.99,-19.99,1.50,1.00,1.5e1,1E2]", "[19.99, -19.99, 1.5, 1.0, 15.0, 100.0]"},
		{"$", "[0.00000000000001,0.0000000000000001]", "[0.00000000000001, 1e-16]"},
		{"$", `{"a":1,"a":2,"b":3}`, `{"a": 2, "b": 3}`},
		{"$", `{"aa":1,"b":2,"\u0062":3,"a":4}`, `{"a": 4, "b": 3, "aa": 1}`},
		{"$**.a", `{"b":{"a":1.50},"a":0,"a":{"c":[],"a":"\u0041"}}`, `[{"a": "A", "c": []}, "A", 1.5]`},
	} {
		if got, _, err := new(jsonpath.Evaluator).Text(nil, []byte(c[1]), parse(t, c[0])); string(got) != c[2] {
			t.Errorf("%s of %s: got %s and %v, want %s", c[0], c[1], got, err, c[2])
		}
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
		if out, found, _ := selectBinary(&e, doc, p); found && !json.Valid(out) {
			t.Errorf("binary: %q", out)
		}
	})
}

func BenchmarkDescendantsOfDeepText(b *testing.B) {
	for _, levels := range []int{5, 95} {
		b.Run(fmt.Sprint(levels, "-levels"), func(b *testing.B) {
			array := "[" + strings.Repeat(`{"id": 1234}, `, 10_000) + "0]"
			doc := []byte(strings.Repeat(`{"a": `, levels) + array + strings.Repeat("}", levels))
			var e jsonpath.Evaluator
			var out []byte
			path := parse(b, "$**.a")
			for b.Loop() {
				out, _, _ = e.Text(out[:0], doc, path)
			}
		})
	}
}
