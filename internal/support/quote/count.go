package quote

import (
	"fmt"
	"strings"
)

type integer interface {
	~int | ~int32 | ~int64 | ~uint64
}

// Count returns n with the singular or the plural of noun, as in "1 row" and "2 rows".
func Count[N integer](n N, noun string) string { return Counted(n, noun, noun+"s") }

// Counted returns n with the words that agree with it, as in "1 row is" and "2 rows are".
func Counted[N integer](n N, one, many string) string {
	return fmt.Sprintf("%d %s", n, Plural(n, one, many))
}

// Plural returns one if n is 1, and otherwise many.
func Plural[N integer](n N, one, many string) string {
	if n == 1 {
		return one
	}
	return many
}

// Join returns the text of each item, with a separator between them. It does not escape the texts.
func Join[T any](items []T, separator string, text func(T) string) string {
	parts := make([]string, len(items))
	for i, item := range items {
		parts[i] = text(item)
	}
	return strings.Join(parts, separator)
}

// List joins at most limit names and counts the rest, as in "a, b and 3 more". It does not escape the names.
func List(names []string, limit int) string {
	if len(names) <= limit {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:limit], ", "), len(names)-limit)
}
