package jsonpath

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"slices"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"
)

// The skip functions validate what starts at b[i]. They return the index after it, or invalid.
const invalid = -1

// maxDepth is MySQL's limit on nested objects and arrays.
const maxDepth = 100

// MaxLevels is the highest limit on them that the scanner supports.
const MaxLevels = 1000

// next returns the first byte from b[i] on that is not white space, and its index. The byte is 0 at the end.
func next(b []byte, i int) (byte, int) {
	for ; uint(i) < uint(len(b)); i++ {
		if c := b[i]; c > ' ' || c != ' ' && c != '\n' && c != '\t' && c != '\r' {
			return c, i
		}
	}
	return 0, i
}

// scanner validates JSON, and lists its tokens if indexes is set.
type scanner struct {
	indexes bool
	tokens  []token
	closing [MaxLevels + 1]byte // the bracket that ends the open container, by depth
}

func (s *scanner) note(from, to int, inner int32) {
	if s.indexes {
		s.tokens = append(s.tokens, token{span{uint32(from), uint32(to)}, inner})
	}
}

// skip sees every text document whole, so it is one loop that makes no calls for the usual tokens.
func (s *scanner) skip(b []byte, i, levels int) int {
	var c byte
	var open int32     // the token of the innermost open container, whose field inner holds the previous value of open
	b = slices.Clip(b) // frees a register
	for depth := 0; ; i = skipSpace(b, i+1) {
		if s.closing[depth] == '}' {
			c, i = next(b, i)
			if c != '"' {
				return invalid
			}
			from := i
			if i = skipPlain(b, i+1) + 1; !at(b, i-1, '"') {
				i = skipString(b, from)
			}
			s.note(from, i, 0)
			c, i = next(b, i)
			if c != ':' {
				return invalid
			}
			i = skipSpace(b, i+1)
		}
		c, i = next(b, i)
		from := i
		switch {
		case c == '"':
			if i = skipPlain(b, i+1) + 1; !at(b, i-1, '"') {
				i = skipString(b, from)
			}
		case c-'1' <= 8:
			i = skipDigits(b, i)
			if !at(b, i, ',') {
				i = skipFraction(b, i)
			}
		case c == '{', c == '[':
			if depth == levels {
				return invalid
			}
			if first, end := next(b, i+1); first == c+2 { // } or ]
				i = end + 1
				break
			}
			depth++
			s.closing[depth] = c + 2
			s.note(from, from, open)
			open = int32(len(s.tokens) - 1)
			continue
		case c == 't':
			i = skipWord(b, i, "true")
		case c == 'f':
			i = skipWord(b, i, "false")
		case c == 'n':
			i = skipWord(b, i, "null")
		default:
			i = skipNumber(b, i)
		}
		s.note(from, i, 0)
		for depth > 0 && !at(b, i, ',') {
			c, i = next(b, i)
			if c == s.closing[depth] {
				i, depth, open = i+1, depth-1, s.close(open, i+1)
			} else if c != ',' {
				return invalid
			}
		}
		if depth == 0 {
			return i
		}
	}
}

// close completes the token of a container, and returns the index of the enclosing container's token.
func (s *scanner) close(open int32, to int) (outer int32) {
	if s.indexes {
		t := &s.tokens[open]
		outer, t.inner, t.to = t.inner, int32(len(s.tokens))-open-1, uint32(to)
	}
	return outer
}

func at(b []byte, i int, c byte) bool { return uint(i) < uint(len(b)) && b[i] == c }

// skipSpace skips the one space that many writers put after a colon or a comma, faster than next.
func skipSpace(b []byte, i int) int {
	if at(b, i, ' ') {
		return i + 1
	}
	return i
}

// span is a part of a document. A row has at most 1 GiB.
type span struct{ from, to uint32 }

func (s span) in(b []byte) []byte { return b[s.from:s.to] }

// child is a member of an object, whose name includes the quotes, or an element of an array.
type child struct{ name, value span }

// skipContainer calls visit for each child of an object or array.
func skipContainer(b []byte, i int, visit func(child)) int {
	var s scanner
	closing := b[i] + 2 // of both { and [
	c, i := next(b, i+1)
	if c == closing {
		return i + 1
	}
	for {
		var name span
		if closing == '}' {
			if c != '"' {
				return invalid
			}
			end := skipString(b, i)
			name = span{uint32(i), uint32(end)}
			c, i = next(b, end)
			if c != ':' {
				return invalid
			}
			_, i = next(b, i+1)
		}
		from, to := i, s.skip(b, i, maxDepth)
		c, i = next(b, to)
		if c != ',' && c != closing {
			return invalid
		}
		visit(child{name, span{uint32(from), uint32(to)}})
		if c == closing {
			return i + 1
		}
		c, i = next(b, i+1)
	}
}

func skipWord(b []byte, i int, word string) int {
	if end := i + len(word); end <= len(b) && string(b[i:end]) == word {
		return end
	}
	return invalid
}

func skipNumber(b []byte, i int) int {
	if at(b, i, '-') {
		i++
	}
	if at(b, i, '0') {
		return skipFraction(b, i+1)
	}
	return skipFraction(b, skipDigits(b, i))
}

// skipFraction skips a fraction and an exponent, which are both optional.
func skipFraction(b []byte, i int) int {
	if at(b, i, '.') {
		i = skipDigits(b, i+1)
	}
	if at(b, i, 'e') || at(b, i, 'E') {
		i++
		if at(b, i, '+') || at(b, i, '-') {
			i++
		}
		i = skipDigits(b, i)
	}
	return i
}

func skipDigits(b []byte, from int) int {
	i := from
	for uint(i) < uint(len(b)) && b[i]-'0' <= 9 {
		i++
	}
	if i == from {
		return invalid
	}
	return i
}

// skipPlain advances to the next quote, backslash or control character. It may stop early in the last eight bytes.
func skipPlain(b []byte, i int) int {
	const ones, high = 0x0101010101010101, 0x8080808080808080
	for ; i < len(b)-8; i += 8 {
		// Flipping bit 1 turns a quote into 0x20, and leaves the control characters below that.
		x := binary.LittleEndian.Uint64(b[i : i+8])
		x = ((x ^ ones*2 - ones*0x21) | (x ^ ones*'\\' - ones)) &^ x & high
		if x != 0 {
			return i + bits.TrailingZeros64(x)>>3
		}
	}
	return i
}

// skipString takes b[i] for the opening quote.
func skipString(b []byte, i int) int {
	for i++; i < len(b); {
		i = skipPlain(b, i)
		switch c := b[i]; {
		case c == '"':
			return i + 1
		case c == '\\':
			_, size := unescape(b[i:])
			if size == 0 {
				return invalid
			}
			i += size
		case c < ' ':
			return invalid
		default:
			i++
		}
	}
	return invalid
}

var shortEscapes = [256]byte{'"': '"', '\\': '\\', '/': '/', 'b': '\b', 'f': '\f', 'n': '\n', 'r': '\r', 't': '\t'}

// unescape decodes the escape sequence at the start of b. Its size is 0 if it is invalid.
func unescape(b []byte) (r rune, size int) {
	if len(b) > 1 && shortEscapes[b[1]] != 0 {
		return rune(shortEscapes[b[1]]), 2
	}
	r = codeUnit(b)
	if r == invalid {
		return 0, 0
	}
	if !utf16.IsSurrogate(r) {
		return r, 6
	}
	r = utf16.DecodeRune(r, codeUnit(b[6:]))
	if r == utf8.RuneError {
		return 0, 0
	}
	return r, 12
}

func codeUnit(b []byte) rune {
	if len(b) < 6 || b[0] != '\\' || b[1] != 'u' {
		return invalid
	}
	n, err := strconv.ParseUint(string(b[2:6]), 16, 16)
	if err != nil {
		return invalid
	}
	return rune(n)
}

// AppendUnquoted is JSON_UNQUOTE for a valid JSON value: it appends the text of a string, and anything else as it is.
// The value may start where dst ends, since the result is never longer.
func AppendUnquoted(dst, value []byte) []byte {
	if value[0] != '"' {
		return append(dst, value...)
	}
	for value = value[1 : len(value)-1]; ; {
		i := bytes.IndexByte(value, '\\')
		if i < 0 {
			return append(dst, value...)
		}
		r, size := unescape(value[i:])
		dst = utf8.AppendRune(append(dst, value[:i]...), r)
		value = value[i+max(size, 1):]
	}
}

// Members calls visit with the JSON texts of each name and value of an object. It reports whether text is an object.
func Members(text []byte, visit func(name, value []byte)) bool {
	return len(text) > 0 && text[0] == '{' &&
		skipContainer(text, 0, func(c child) { visit(c.name.in(text), c.value.in(text)) }) == len(text)
}

// Valid reports whether MySQL would accept UTF-8 text as a document.
func Valid(text []byte) bool {
	_, end := next(text, new(scanner).skip(text, 0, maxDepth))
	return end == len(text)
}
