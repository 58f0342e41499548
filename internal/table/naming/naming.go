// Package naming reads what the names of an outbox table's columns and statuses say about publishing.
package naming

import (
	"regexp"
	"slices"
	"strings"
)

var (
	separators  = strings.NewReplacer("_", "", "-", "", " ", "")
	wordPattern = regexp.MustCompile(`[A-Z]?[a-z]+|[A-Z]+`)
)

// Fold returns a name in lower case and without separators.
func Fold(name string) string { return separators.Replace(strings.ToLower(name)) }

// Among reports whether a space-separated list has a text, in any case and spelling.
func Among(text, list string) bool {
	return slices.ContainsFunc(strings.Fields(list), func(word string) bool { return Fold(word) == Fold(text) })
}

// Words splits a name in snake case or camel case.
func Words(name string) []string { return wordPattern.FindAllString(name, -1) }

// HasWord reports whether a word of a name is Among a list.
func HasWord(name, list string) bool {
	return slices.ContainsFunc(Words(name), func(word string) bool { return Among(word, list) })
}

// ConsistsOf reports whether each word of a name is Among a list.
func ConsistsOf(name, list string) bool {
	return !slices.ContainsFunc(Words(name), func(word string) bool { return !Among(word, list) })
}
