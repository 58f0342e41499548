package display

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"outbox-relay/internal/support/quote"
)

// Width leaves room for a label within 120 columns.
const Width = 104

// LineFunc prints one labelled line. An empty label continues the line before.
type LineFunc = func(label, format string, args ...any)

// Labelled returns a LineFunc that writes to b. Text from rows and servers is escaped.
func Labelled(b *strings.Builder, indent, labelWidth int) LineFunc {
	return func(label, format string, args ...any) {
		fmt.Fprintf(b, "%*s%-*s %s\n", indent, "", labelWidth, label, quote.Terminal(fmt.Sprintf(format, args...)))
	}
}

// Message prints text in short lines, and then each command on a line of its own.
func Message(line LineFunc, label, text string, commands ...string) {
	for _, part := range append(ShortLines(text), commands...) {
		line(label, "%s", part)
		label = ""
	}
}

// ShortLines breaks a long message at its punctuation, so that phrases can be searched for and commands copied.
func ShortLines(text string) (lines []string) {
	for text != "" {
		end := LineEnd(text)
		lines = append(lines, text[:end])
		text = strings.TrimPrefix(text[end:], " ")
	}
	return lines
}

// LineEnd returns the length of the first line. It prefers the strongest punctuation that fits.
func LineEnd(text string) int {
	if len(text) <= Width {
		return len(text)
	}
	ends := clauseEnds(text)
	for _, mark := range []byte(".;:,") {
		for _, end := range slices.Backward(ends) {
			worthBreaking := mark == '.' || mark == ';' || end > Width/4
			if end <= Width && text[end-1] == mark && worthBreaking {
				return end
			}
		}
	}
	for _, end := range ends {
		if end > Width {
			return end
		}
	}
	return len(text)
}

// clauseTokens matches what must stay whole (quoted text, brackets, settings and SQL), and the other punctuation.
var clauseTokens = regexp.MustCompile(`\B'[^']*'|"(?:\\.|[^"\\])*"|\([^()]*\)|\{[^{}]*\}|` +
	`\b(?:set|add|with|under|write) [a-z_.]+: |\b(?:GRANT|ALTER|UPDATE) [^;]*|[;:,] |\. [A-Z][a-z]`)

func clauseEnds(text string) (ends []int) {
	for _, match := range clauseTokens.FindAllStringIndex(text, -1) {
		if strings.IndexByte(".;:,", text[match[0]]) >= 0 && !quote.InSetting(text, match[0]+1) {
			ends = append(ends, match[0]+1)
		}
	}
	return ends
}
