// Package quote keeps users' text as text in terminals and in the shell commands and SQL that the relay prints.
package quote

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Terminal returns s with control characters, line breaks, direction overrides and invalid UTF-8 written as Go
// escapes. Other text is unchanged, so applying it twice is harmless.
func Terminal(s string) string {
	if isPrintableASCII(s) {
		return s
	}
	return escape(s, func(char string) string { return strings.Trim(strconv.Quote(char), `"`) })
}

func isPrintableASCII(s string) bool {
	for i := range len(s) {
		if s[i] < ' ' || s[i] > '~' {
			return false
		}
	}
	return true
}

// escape replaces each character that a terminal would not show as text.
func escape(s string, replace func(char string) string) string {
	var b strings.Builder
	for s != "" {
		r, size := utf8.DecodeRuneInString(s)
		char := s[:size]
		if r == utf8.RuneError && size == 1 || unicode.In(r, unicode.Cc, unicode.Zl, unicode.Zp, unicode.Bidi_Control) {
			char = replace(char)
		}
		b.WriteString(char)
		s = s[size:]
	}
	return b.String()
}

const shellSafe = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-.,:/@%+="

// Shell returns s as one shell word, quoted only if needed. Text that Terminal would escape uses the $'...' form.
func Shell(s string) string {
	switch {
	case s != "" && s[0] != '=' && strings.Trim(s, shellSafe) == "":
		return s
	case Terminal(s) == s:
		return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
	}
	return "$'" + escape(strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(s), octal) + "'"
}

func octal(char string) string {
	var b strings.Builder
	for _, c := range []byte(char) {
		fmt.Fprintf(&b, `\%03o`, c)
	}
	return b.String()
}

var sqlEscapes = strings.NewReplacer(`'`, `''`, `\`, `\\`, "\x00", `\0`, "\n", `\n`, "\r", `\r`, "\t", `\t`)

// SQL returns s as a MySQL string literal for the default sql_mode. Under NO_BACKSLASH_ESCAPES it is still one literal.
func SQL(s string) string { return "'" + sqlEscapes.Replace(s) + "'" }
