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
func (e *Evaluator) children(v span, visit func(child)) {
	switch opening := e.doc[v.from]; {
	case opening == '[', opening == '{' && e.printed:
		skipContainer(e.doc, int(v.from), visit)
	case opening == '{':
		base := len(e.members)
		skipContainer(e.doc, int(v.from), func(c child) { e.members = append(e.members, c) })
		own := e.members[base:]
		slices.SortFunc(own, func(a, b child) int {
			return cmp.Or(e.compareNames(a, b), cmp.Compare(a.name.from, b.name.from))
		})
		for i, c := range own {
			if i+1 == len(own) || e.compareNames(c, own[i+1]) != 0 {
				visit(c)
			}
		}
		e.members = e.members[:base]
	}
}

func (e *Evaluator) compareNames(a, b child) int {
	x, y := e.name(a, 0), e.name(b, 1)
	return cmp.Or(len(x)-len(y), bytes.Compare(x, y))
}

// print appends a value as MySQL prints it after parsing.
func (e *Evaluator) print(v span) {
	switch text := v.in(e.doc); text[0] {
	case '{', '[':
		e.out = append(e.out, text[0])
		start := len(e.out)
		e.children(v, func(c child) {
			if len(e.out) > start {
				e.out = append(e.out, ", "...)
			}
			if text[0] == '{' {
				e.print(c.name)
				e.out = append(e.out, ": "...)
			}
			e.print(c.value)
		})
		e.out = append(e.out, text[len(text)-1])
	case '"':
		if bytes.IndexByte(text, '\\') < 0 {
			e.out = append(e.out, text...)
		} else {
			e.out = AppendQuoted(e.out, e.name(child{name: v}, 0))
		}
	case 't', 'f', 'n':
		e.out = append(e.out, text...)
	default:
		e.out = appendNumber(e.out, text)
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
	if whole && len(text) < 19 {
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
