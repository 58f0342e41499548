// Package randomjson generates payloads for the tests that compare two ways of reading JSON.
package randomjson

import (
	"math/rand/v2"
	"strings"
)

// Generator returns the same texts for the same seed.
type Generator struct{ *rand.Rand }

// New returns a generator.
func New(seed uint64) Generator { return Generator{rand.New(rand.NewPCG(seed, 0))} } //nolint:gosec // for tests

// Pick returns one of the choices.
func (g Generator) Pick(choices ...string) string { return choices[g.IntN(len(choices))] }

// Name returns one of a few names in quotes, so that objects often repeat a name, also in another spelling.
func (g Generator) Name() string {
	return g.Pick(`"a"`, `"a"`, `"b"`, `"b"`, `"c"`, `"\u0061"`, `"ab"`, `"é"`, `""`, `"string"`, `"long"`)
}

// Number returns a number, which is sometimes at the limit of a type or of a parser.
func (g Generator) Number() string {
	if g.IntN(4) > 0 {
		return g.Pick("0", "1", "2", "-7", "19.99", "0.5", "1.0", "70000")
	}
	return g.Pick("-0", "-0.0", "1.50", "1E2", "1e-7", "1e15", "2.5e+1", "2147483647", "2147483648", "-2147483649",
		"16777217", "9007199254740993", "9223372036854775807", "9223372036854775808", "-9223372036854775808",
		"123456789012.345", "1234567890123.456", "0.30000000000000004", "1e39", "1e308", "1e309", "1e999", "1e1000",
		"1E-0001", "1e-9999", strings.Repeat("9", 1000), strings.Repeat("9", 1001), "-0."+strings.Repeat("1", 999))
}

// Text returns a valid string in quotes.
func (g Generator) Text() string {
	return g.Pick(`""`, `"a"`, `"A"`, `"\u0041"`, `"/w=="`, `"12.5"`, `"2026-03-04T05:06:07Z"`, `"2026-03-04"`,
		`"2f4e0c2a-0000-4000-8000-00000000002a"`, `"a longer text, [with] {brackets}\\"`,
		`"\"\/\b\f\n\r\t\u0000\u001F"`, `"\ud83d\ude00 😀\u00e9\ufffd"`)
}

// Value returns a valid value with at most the given levels of objects and arrays.
func (g Generator) Value(levels int) string {
	if levels == 0 || g.IntN(4) == 0 {
		return g.Pick(g.Number(), g.Number(), g.Text(), g.Text(), g.Pick("null", "true", "false"))
	}
	brackets, children := g.Pick("{}", "{}", "[]"), make([]string, g.IntN(4))
	for i := range children {
		children[i] = g.Pick("", "", " ", "\r\n\t") + g.Value(levels-1) + g.Pick("", "", " ")
		if brackets == "{}" {
			children[i] = g.Name() + g.Pick(":", ":", " :") + children[i]
		}
	}
	return brackets[:1] + g.Pick("", " ") + strings.Join(children, ",") + brackets[1:]
}

// Damage returns most texts unchanged. It nests the others about as deeply as a parser allows, or changes a few bytes.
func (g Generator) Damage(text string) string {
	switch n := g.IntN(100); {
	case n == 0:
		levels := []int{97, 98, 99, 100, 997, 998, 999, 1000}[g.IntN(8)]
		return strings.Repeat(`{"a":`, levels) + text + strings.Repeat("}", levels)
	case n < 20:
		at := g.IntN(len(text) + 1)
		return text[:at] + g.Pick("", "", " ", ",", ":", `"`, `\`, "]", "}", "{", "0", "-", ".", "e", "\x00", "\n", "\xff",
			"\xed\xa0\x80", `\ud800`, `\udc00`, `\ud800\u0041`, `\u12`) + text[min(at+g.IntN(3), len(text)):]
	}
	return text
}
