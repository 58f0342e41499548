package debezium

import (
	"encoding/json"
	"encoding/json/jsontext"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/randomjson"
)

// agrees reports whether an expanded value has the content of the original. The expansion omits nulls, empty arrays and
// the members that the first element of an array lacks, and fills the gaps in an array's objects with null.
func agrees(expanded, original any) bool {
	switch expanded := expanded.(type) {
	case map[string]any:
		object, ok := original.(map[string]any)
		for name, member := range expanded {
			ok = ok && agrees(member, object[name])
		}
		return ok
	case []any:
		array, ok := original.([]any)
		ok = ok && len(array) == len(expanded)
		for i := range expanded {
			ok = ok && agrees(expanded[i], array[i])
		}
		return ok
	}
	return expanded == original
}

func TestPayloadsAreReadAsByTheLibrary(t *testing.T) {
	t.Parallel()
	g, expansions := randomjson.New(1), 0
	var p parser // reused, as for the rows of a table
	for range 10_000 {
		text := strings.ToValidUTF8(g.Damage(g.Value(3)), "?") // the column's charset has been checked
		if root, s := p.expand([]byte(text), g.IntN(2) == 0); s != nil {
			expansions++
			out := root.appendJSON(nil, s)
			first, err := jsontext.NewDecoder(strings.NewReader(text), jsontext.AllowDuplicateNames(true)).ReadValue()
			var expanded, original any
			_ = json.Unmarshal(first, &original) // fails only for a number beyond a double, which agrees then notices
			if err != nil || json.Unmarshal(out, &expanded) != nil || !agrees(expanded, original) {
				t.Fatalf("%q became %q, %v", text, out, err)
			}
		}
		p.forget()
	}
	if expansions < 2000 {
		t.Errorf("only %d payloads were expanded", expansions)
	}
}

func TestLimitsOfTheExpansion(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		most    int
		payload func(n int) string
	}{
		"digits":   {1000, func(n int) string { return `{"a":-0.` + strings.Repeat("1", n-1) + "}" }},
		"exponent": {308, func(n int) string { return `{"a":1` + strings.Repeat("0", n) + ".0}" }},
		"name":     {50_000, func(n int) string { return `{"` + strings.Repeat("n", n) + `":1}` }},
		"levels":   {1000, func(n int) string { return strings.Repeat(`{"a":`, n) + "1" + strings.Repeat("}", n) }},
		"values":   {1 << 20, func(n int) string { return `{"a":[` + strings.Repeat("1,", n-3) + "1]}" }},
	} {
		within, _ := new(parser).expand([]byte(c.payload(c.most)), false)
		beyond, _ := new(parser).expand([]byte(c.payload(c.most+1)), false)
		if within == nil || beyond != nil {
			t.Errorf("%s: expanded at the limit: %t, and beyond it: %t", name, within != nil, beyond != nil)
		}
	}
}

func TestStructsAreNamedByTheirPaths(t *testing.T) {
	t.Parallel()
	_, s := new(parser).expand([]byte(`{"a":{"b":[{"c":{}}]},"d":[[{"e":{"f":{}}}]]}`), false)
	var names []string
	for _, rest := range strings.Split(string(s.append(nil)), `"name":"`)[1:] {
		name, _, _ := strings.Cut(rest, `"`)
		names = append(names, name)
	}
	if got, want := strings.Join(names, " "), "payload.a.b.c payload.a.b payload.a e.f e payload"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
