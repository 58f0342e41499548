package display

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"outbox-relay/internal/support/quote"
)

// This file breaks long messages into lines for a terminal. Ordinary word wrapping would split phrases that an operator
// searches for, and settings or SQL statements that an operator copies. Lines are therefore broken only at punctuation,
// and a clause that is too long stays on one line.

// Width is the preferred maximum length of a line of text, in bytes. It leaves room for a label within 120 columns.
const Width = 104

// LineFunc prints a label and one line of formatted text. A line with an empty label continues the previous line.
type LineFunc = func(label, format string, args ...any)

// Labelled returns a LineFunc that writes to b. Each line has indent spaces, the label padded to labelWidth, and the
// text. Control characters in the text are escaped, because the text may come from rows or servers.
func Labelled(b *strings.Builder, indent, labelWidth int) LineFunc {
	return func(label, format string, args ...any) {
		fmt.Fprintf(b, "%*s%-*s %s\n", indent, "", labelWidth, label, quote.Terminal(fmt.Sprintf(format, args...)))
	}
}

// Message prints text in short lines, and then each command on its own line. Only the first line has the label.
func Message(line LineFunc, label, text string, commands ...string) {
	for _, part := range append(ShortLines(text), commands...) {
		line(label, "%s", part)
		label = ""
	}
}

// ShortLines breaks text into lines at its punctuation. LineEnd chooses each break.
func ShortLines(text string) (lines []string) {
	for text != "" {
		end := LineEnd(text)
		lines = append(lines, text[:end])
		text = strings.TrimPrefix(text[end:], " ")
	}
	return lines
}

// LineEnd returns the length of the first line of text. Among the breaks that fit into Width, it prefers a full stop,
// then a semicolon, a colon and a comma, and it takes the last break of that kind.
func LineEnd(text string) int {
	if len(text) <= Width {
		return len(text)
	}

	ends := clauseEnds(text)
	for _, mark := range []byte(".;:,") {
		for _, end := range slices.Backward(ends) {
			// A colon or a comma near the start would leave a very short line.
			worthBreaking := mark == '.' || mark == ';' || end > Width/4
			if end <= Width && text[end-1] == mark && worthBreaking {
				return end
			}
		}
	}

	// No suitable break fits into Width, so the line ends at the first break after Width.
	for _, end := range ends {
		if end > Width {
			return end
		}
	}
	return len(text)
}

// clauseTokens matches two kinds of text. The first kind must not be broken: quoted text, text in parentheses or
// braces, settings, and SQL statements. The second kind is the punctuation at which a line may end. Matches do not
// overlap, so punctuation inside the first kind is never matched on its own.
var clauseTokens = regexp.MustCompile(`\B'[^']*'|"(?:\\.|[^"\\])*"|\([^()]*\)|\{[^{}]*\}|` +
	`\b(?:set|add|with|under|write) [a-z_.]+: |\b(?:GRANT|ALTER|UPDATE) [^;]*|[;:,] |\. [A-Z][a-z]`)

// clauseEnds returns the offsets at which a line may end, in ascending order. Each is just after a punctuation mark.
func clauseEnds(text string) (ends []int) {
	for _, match := range clauseTokens.FindAllStringIndex(text, -1) {
		if strings.IndexByte(".;:,", text[match[0]]) >= 0 && !quote.InSetting(text, match[0]+1) {
			ends = append(ends, match[0]+1)
		}
	}
	return ends
}
