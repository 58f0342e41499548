// Package wildcard matches database and table names against patterns, in which % matches any run of characters, even an
// empty one. Every other character matches only itself, including _, which is common in names.
package wildcard

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// Any is the character that matches any run of characters.
const Any = '%'

// text is a name or a pattern.
type text interface{ ~string | ~[]byte }

// Is reports whether s is a pattern rather than a plain name.
func Is(s string) bool { return strings.IndexByte(s, Any) >= 0 }

// Match reports whether name matches the pattern. With fold, case is ignored. It runs for every table map and
// allocates nothing for names within MySQL's length limit.
func Match[P, N text](pattern P, name N, fold bool) bool {
	matched, differing := match(pattern, name, fold)
	return matched || fold && differing >= utf8.RuneSelf && matchLowered(pattern, name)
}

// matchLowered ignores case beyond ASCII too.
func matchLowered[P, N text](pattern P, name N) bool {
	var p, n [256]byte
	matched, _ := match(appendLower(p[:0], pattern), appendLower(n[:0], name), false)
	return matched
}

func appendLower[T text](dst []byte, s T) []byte {
	for len(s) > 0 {
		var char [utf8.UTFMax]byte
		r, size := utf8.DecodeRune(char[:copy(char[:], s)])
		dst, s = utf8.AppendRune(dst, unicode.ToLower(r)), s[size:]
	}
	return dst
}

// match backtracks to the last % on a mismatch and lets it cover one more byte. Splitting a character is harmless: the
// bytes of one never occur inside another. fold covers ASCII only; differing is the OR of the bytes that mismatched.
func match[P, N text](pattern P, name N, fold bool) (matched bool, differing byte) {
	p, n := 0, 0
	star, from := -1, 0
	for n < len(name) {
		if p < len(pattern) {
			if pattern[p] == Any {
				star, from = p, n
				p++
				continue
			}
			if same(pattern[p], name[n], fold) {
				p++
				n++
				continue
			}
			differing |= pattern[p] | name[n]
		}
		if star < 0 {
			return false, differing
		}
		from++
		p, n = star+1, from
	}
	for p < len(pattern) && pattern[p] == Any {
		p++
	}
	return p == len(pattern), differing
}

func same(a, b byte, fold bool) bool {
	return a == b || fold && lower(a) == lower(b)
}

func lower(c byte) byte {
	if c >= 'A' && c <= 'Z' {
		return c + 'a' - 'A'
	}
	return c
}
