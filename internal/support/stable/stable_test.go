package stable

import (
	"crypto/sha256"
	"encoding/hex"
	"io"
	"testing"
	"unicode"
)

// The sums are those of strconv.Quote, unicode.ToUpper and unicode.ToLower in Go 1.26.
func TestEveryCharacterIsTreatedAsInGo126(t *testing.T) {
	for name, c := range map[string]struct {
		convert func(rune) string
		want    string
	}{
		"Quote": {
			func(r rune) string { return Quote(string(r)) },
			"43460c814caca9055af7a71b085e6205c04368606859e4e2f15c24e6cee19a0c",
		},
		"ToUpper": {
			func(r rune) string { return string(ToUpper(r)) },
			"4493e54c2b3f036539f49d1bba8f49fcb896c9b7ddce1f2febbd072230042f42",
		},
		"ToLower": {
			func(r rune) string { return string(ToLower(r)) },
			"5d2935329bc0401b92e606471c352eafde111cdb66f4a17511e7b99546d78e5e",
		},
	} {
		sum := sha256.New()
		for r := range unicode.MaxRune + 1 {
			io.WriteString(sum, c.convert(r))
		}
		if got := hex.EncodeToString(sum.Sum(nil)); got != c.want {
			t.Errorf("the results of %s have the sum %s, want %s", name, got, c.want)
		}
	}
}

func TestQuoteAll(t *testing.T) {
	for want, texts := range map[string][]string{
		``:                          nil,
		`""`:                        {""},
		`"é\"\xff" "\u20c1"`:        {"é\"\xff", "\u20C1"},
		`"\U0001fae9 \\U0001fae9'"`: {"\U0001FAE9 \\U0001fae9'"},
	} {
		if got := QuoteAll(texts...); got != want {
			t.Errorf("QuoteAll(%+q) = %s, want %s", texts, got, want)
		}
	}
}

func TestJSONKeepsTheFormOfVersion1(t *testing.T) {
	value := []any{[]string(nil), map[string]int(nil), map[string]int{"b": 1, "a": 2}, "<&>\u2028\b订单"}
	if got, want := string(JSON(value)), `[null,null,{"a":2,"b":1},"\u003c\u0026\u003e\u2028\b订单"]`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestJSONDoesNotIgnoreAnError(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("a value that cannot be encoded was accepted")
		}
	}()
	JSON([]any{func() {}})
}
