// Package stable produces the text that is stored or hashed, so that every release produces the same bytes.
//
// Go's own quoting and case mappings follow its Unicode tables, which grow with new versions of Go. For example, %q
// writes the emoji U+1FAE9 as an escape in Go 1.26, and as itself in Go 1.27. A hash of that text would then differ
// from the hash that an earlier release has stored. This package stays with Unicode 15, which Go 1.26 has.
package stable

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/rangetable"
)

var unicode15 = rangetable.Assigned("15.0.0")

func inUnicode15(r rune) bool { return r < utf8.RuneSelf || unicode.Is(unicode15, r) }

// Quote returns what the verb %q gives for s under Unicode 15.
func Quote[Text ~string | ~[]byte](s Text) string {
	var quoted strings.Builder
	for _, r := range strconv.Quote(string(s)) {
		if inUnicode15(r) {
			quoted.WriteRune(r)
		} else {
			quoted.WriteString(strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
		}
	}
	return quoted.String()
}

// QuoteAll returns the results of Quote, separated by spaces.
func QuoteAll(texts ...string) string {
	quoted := make([]string, len(texts))
	for i, text := range texts {
		quoted[i] = Quote(text)
	}
	return strings.Join(quoted, " ")
}

// ToLower is unicode.ToLower under Unicode 15.
func ToLower(r rune) rune { return mappedInUnicode15(r, unicode.ToLower(r)) }

// ToUpper is unicode.ToUpper under Unicode 15.
func ToUpper(r rune) rune { return mappedInUnicode15(r, unicode.ToUpper(r)) }

// mappedInUnicode15 returns mapped, or r if the mapping is newer than Unicode 15. Unicode never makes a case pair of
// two characters that it already has, so every newer mapping involves a newer character.
func mappedInUnicode15(r, mapped rune) rune {
	if mapped == r || inUnicode15(r) && inUnicode15(mapped) {
		return mapped
	}
	return r
}

// JSON encodes a value that is stored or hashed. Each field of its structs needs a tag with its name, and a test with
// package pinned. Do not change this function to encoding/json/v2, which writes nil slices, empty members and the
// characters <, > and & differently.
//
// The value must consist of strings, integers, booleans and collections of those, which always encode. JSON panics
// otherwise, because hashing nothing would give all values the same fingerprint.
func JSON(value any) []byte {
	text, err := json.Marshal(value)
	must(err)
	return text
}

// Members returns the members of the object that JSON makes of a struct. It panics for any other value.
func Members(value any) (members map[string]any) {
	must(json.Unmarshal(JSON(value), &members))
	return members
}

func must(err error) {
	if err != nil {
		panic(fmt.Errorf("encoding a value that is stored or hashed: %w", err))
	}
}
