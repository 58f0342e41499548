package jsonpath

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"

	"outbox-relay/binlog/value/scalar"
)

// children visits what v contains in MySQL's order: shorter names first, and of equal names only the last.
func (e *Evaluator) children(v Value, visit func(Value)) {
	if e.printed || v.Kind() != Object {
		for c := range v.Children() {
			visit(c)
		}
		return
	}
	base, ordered := len(e.members), true
	for c := range v.Children() {
		ordered = ordered && (len(e.members) == base || compareNames(e.members[len(e.members)-1], c) < 0)
		e.members = append(e.members, c)
	}
	own := e.members[base:]
	if !ordered {
		slices.SortFunc(own, func(a, b Value) int { return cmp.Or(compareNames(a, b), b.index-a.index) })
		own = slices.CompactFunc(own, func(a, b Value) bool { return compareNames(a, b) == 0 })
	}
	for _, c := range own {
		visit(c)
	}
	e.members = e.members[:base]
}

func compareNames(a, b Value) int {
	x, y := a.Name().Text(), b.Name().Text()
	if len(x) != len(y) {
		return len(x) - len(y)
	}
	return bytes.Compare(x, y)
}

// print appends a value as MySQL prints it after parsing.
func (e *Evaluator) print(v Value) {
	switch text, kind := v.Raw(), v.Kind(); {
	case kind == Object, kind == Array:
		e.out = append(e.out, text[0])
		start := len(e.out)
		e.children(v, func(c Value) {
			if len(e.out) > start {
				e.out = append(e.out, ", "...)
			}
			if kind == Object {
				e.print(c.Name())
				e.out = append(e.out, ": "...)
			}
			e.print(c)
		})
		e.out = append(e.out, text[len(text)-1])
	case kind == String && bytes.IndexByte(text, '\\') >= 0:
		e.out = AppendQuoted(e.out, v.Text())
	case kind == Number:
		e.out = appendNumber(e.out, text)
	default:
		e.out = append(e.out, text...)
	}
}

// AppendQuoted is JSON_QUOTE.
func AppendQuoted(dst, text []byte) []byte {
	const hex = "0123456789abcdef"
	dst = append(dst, '"')
	from := 0
	for i, c := range text {
		if c >= ' ' && c != '"' && c != '\\' {
			continue
		}
		dst, from = append(dst, text[from:i]...), i+1
		if short := strings.IndexByte("\"\\\b\f\n\r\t", c); short >= 0 {
			dst = append(dst, '\\', `"\bfnrt`[short])
		} else {
			dst = append(dst, '\\', 'u', '0', '0', hex[c>>4], hex[c&15])
		}
	}
	return append(append(dst, text[from:]...), '"')
}

// appendNumber prints a number as MySQL does, unless that would change its value.
func appendNumber(dst, text []byte) []byte {
	if string(text) == "-0" {
		return append(dst, '0')
	}
	whole := len(text) == 1 || skipDigits(text, 1) == len(text)
	if whole && len(text) < 19 || isShortDecimal(text) {
		return append(dst, text...)
	}
	f, err := strconv.ParseFloat(string(text), 64)
	if err != nil || whole && f >= math.MinInt64 && f < math.MaxUint64 {
		return append(dst, text...)
	}
	var before, after [32]byte
	out := scalar.AppendDouble(dst, f, ".0")
	if !bytes.Equal(significand(before[:0], text), significand(after[:0], out[len(dst):])) {
		return append(dst, text...)
	}
	return out
}

// isShortDecimal recognizes numbers such as 19.99, which a double prints unchanged: they have at most 15 digits, no
// exponent, and no zero at the end.
func isShortDecimal(text []byte) bool {
	text = bytes.TrimPrefix(text, []byte("-"))
	point := skipDigits(text, 0)
	return len(text) <= 16 && at(text, point, '.') && skipDigits(text, point+1) == len(text) &&
		text[len(text)-1] != '0'
}

// significand returns the significant digits of a number, in buf.
func significand(buf, number []byte) []byte {
	for _, c := range number {
		if c == 'e' || c == 'E' {
			break
		}
		if c >= '0' {
			buf = append(buf, c)
		}
	}
	return bytes.Trim(buf, "0")
}
