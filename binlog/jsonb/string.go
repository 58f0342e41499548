package jsonb

import (
	"encoding/binary"
	"slices"
)

// escape holds the character after the backslash for each byte: 'u' for the \u00xx form, or 0 if the byte needs no
// escape.
var escape = func() (t [256]byte) {
	for c := range 0x20 {
		t[c] = 'u'
	}
	t['\b'], t['\f'], t['\n'], t['\r'], t['\t'] = 'b', 'f', 'n', 'r', 't'
	t['"'], t['\\'] = '"', '\\'
	return t
}()

// appendString appends s as a JSON string. Like the server, it escapes only quotes, backslashes and bytes below 0x20.
// hex holds the digits for \u00xx.
//
// It checks and copies eight bytes with one load, since most strings are short keys and words.
func appendString(dst, s []byte, hex string) []byte {
	from := len(dst)
	if cap(dst)-from < len(s)+2 {
		dst = slices.Grow(dst, len(s)+2)
	}
	out := dst[from : from+len(s)+2]
	out[0] = '"'
	out = out[1:]
	at := 0
	for ; len(s)-at >= 8; at += 8 {
		x := binary.LittleEndian.Uint64(s[at:])
		if needsEscape(x) {
			return append(appendEscaped(dst[:from+1+at], s[at:], hex), '"')
		}
		binary.LittleEndian.PutUint64(out[at:], x)
	}
	switch rest := len(s) - at; {
	case rest == 0:
	case at > 0: // the last eight bytes, which overlap those before
		x := binary.LittleEndian.Uint64(s[len(s)-8:])
		if needsEscape(x) {
			return append(appendEscaped(dst[:from+1+at], s[at:], hex), '"')
		}
		binary.LittleEndian.PutUint64(out[len(s)-8:], x)
	case rest >= 4: // the first four and the last four, which may overlap
		first, last := binary.LittleEndian.Uint32(s), binary.LittleEndian.Uint32(s[rest-4:])
		if needsEscape(uint64(first) | uint64(last)<<32) {
			return append(appendEscaped(dst[:from+1], s, hex), '"')
		}
		binary.LittleEndian.PutUint32(out, first)
		binary.LittleEndian.PutUint32(out[rest-4:], last)
	default:
		for i, c := range s {
			if escape[c] != 0 {
				return append(appendEscaped(dst[:from+1], s, hex), '"')
			}
			out[i] = c
		}
	}
	out[len(s)] = '"'
	return dst[:from+len(s)+2]
}

// needsEscape reports whether any of eight bytes needs an escape.
func needsEscape(x uint64) bool { return escapeBits(x) != 0 }

// escapeBits sets the high bit of each byte that needs an escape. It may also set it in bytes above such a byte.
func escapeBits(x uint64) uint64 {
	const ones, high = 0x0101010101010101, 0x8080808080808080
	return ((x ^ (ones * '"') - ones) | (x ^ (ones * '\\') - ones) | (x - ones*0x20)) &^ x & high
}

func appendEscaped(dst, s []byte, hex string) []byte {
	from := 0
	for i, c := range s {
		e := escape[c]
		if e == 0 {
			continue
		}
		dst = append(dst, s[from:i]...)
		from = i + 1
		if e == 'u' {
			dst = append(dst, '\\', 'u', '0', '0', hex[c>>4], hex[c&15])
		} else {
			dst = append(dst, '\\', e)
		}
	}
	return append(dst, s[from:]...)
}
