package router

import (
	"errors"
	"strings"
)

// template is a parsed text such as `order.{kind|lower}`, which has two parts: a literal, and a column with a filter.
type template struct {
	parts []part
}

// part is a literal, or a column when column is not empty.
type part struct {
	operand
	literal string
	filters []filter
}

// parseTemplate compiles text. `{{` and `}}` are single braces. A column name that contains a brace, a bar or a
// backquote must be in backquotes, with each backquote doubled. Spaces around names and filters are ignored.
func parseTemplate(text string) (template, error) {
	var t template
	var literal strings.Builder
	for rest := text; rest != ""; {
		at := strings.IndexAny(rest, "{}")
		if at < 0 {
			literal.WriteString(rest)
			break
		}

		literal.WriteString(rest[:at])
		brace := rest[at]
		rest = rest[at+1:]
		if rest != "" && rest[0] == brace { // a doubled brace is literal text
			literal.WriteByte(brace)
			rest = rest[1:]
			continue
		}
		if brace == '}' {
			return template{}, errors.New("} without {: double a literal brace")
		}

		column, after, err := parseReference(rest)
		if err != nil {
			return template{}, err
		}
		if literal.Len() > 0 {
			t.parts = append(t.parts, part{literal: literal.String()})
			literal.Reset()
		}
		t.parts = append(t.parts, column)
		rest = after
	}
	if literal.Len() > 0 {
		t.parts = append(t.parts, part{literal: literal.String()})
	}
	return t, nil
}

// String returns the text that compiles to t.
func (t template) String() string {
	escape := strings.NewReplacer("{", "{{", "}", "}}")
	var b strings.Builder
	for _, p := range t.parts {
		if p.column == "" {
			b.WriteString(escape.Replace(p.literal))
			continue
		}
		b.WriteString("{" + p.operand.String() + p.filterText() + "}")
	}
	return b.String()
}

// single reports whether t is one column and nothing else. Only then does a NULL stay null.
func (t template) single() bool {
	return len(t.parts) == 1 && t.parts[0].column != ""
}

// literalOnly returns the text of a template without columns.
func (t template) literalOnly() (string, bool) {
	switch {
	case len(t.parts) == 0:
		return "", true
	case len(t.parts) == 1 && t.parts[0].column == "":
		return t.parts[0].literal, true
	}
	return "", false
}
