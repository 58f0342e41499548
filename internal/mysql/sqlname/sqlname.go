// Package sqlname parses and quotes MySQL identifiers and table names.
package sqlname

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// maxIdentifier is MySQL's limit for schema and table names, in characters.
const maxIdentifier = 64

// Error is a name that cannot be parsed.
type Error struct {
	Message string
	Hint    string // how to write it instead
}

func (e *Error) Error() string { return e.Message + "; " + e.Hint }

// Parse reads schema.table. A part that contains a dot or a quote must be in backquotes, with each backquote doubled.
func Parse(text string) (schema, table string, err error) {
	schema, rest, err := cutPart(text)
	if err != nil {
		return "", "", err
	}
	rest, found := strings.CutPrefix(rest, ".")
	if !found {
		return "", "", &Error{fmt.Sprintf("%q lacks a schema", text), "write schema.table"}
	}
	table, rest, err = cutPart(rest)
	if err != nil {
		return "", "", err
	}
	if rest != "" && strings.Contains(text, ",") {
		return "", "", &Error{fmt.Sprintf("%q is a list of tables", text),
			"separate tables with spaces on the command line, and give each table its own rule in a file"}
	}
	if rest != "" {
		return "", "", &Error{fmt.Sprintf("%q has more than two parts", text), "put a part with a dot in backquotes"}
	}
	return schema, table, nil
}

// cutPart reads one identifier from the start of text.
func cutPart(text string) (name, rest string, err error) {
	inner, quoted := strings.CutPrefix(text, "`")
	if quoted {
		if name, rest, err = CutQuoted(inner); err != nil {
			return "", "", err
		}
	} else {
		name, _, _ = strings.Cut(text, ".")
		rest = text[len(name):]
	}
	switch {
	case name == "":
		err = &Error{"a part of the name is empty", "write schema.table"}
	case !quoted && strings.ContainsAny(name, "`\"'"):
		err = &Error{fmt.Sprintf("%q contains a quote", name), "put the part in backquotes and double each backquote"}
	case !quoted && strings.Trim(name, " \t\r\n") != name, strings.HasSuffix(name, " "):
		err = fmt.Errorf("%q begins or ends with white space", name)
	case !utf8.ValidString(name):
		err = fmt.Errorf("%q is not valid UTF-8", name)
	case strings.Contains(name, "\x00"):
		err = fmt.Errorf("%q contains a zero byte", name)
	case utf8.RuneCountInString(name) > maxIdentifier:
		err = fmt.Errorf("%q is longer than %d characters, MySQL's limit", name, maxIdentifier)
	}
	return name, rest, err
}

// CutQuoted reads an identifier up to its closing backquote. text starts after the opening one.
func CutQuoted(text string) (name, rest string, err error) {
	var b strings.Builder
	for {
		part, after, found := strings.Cut(text, "`")
		if !found {
			return "", "", errors.New("a backquote is not closed")
		}
		b.WriteString(part)
		text, found = strings.CutPrefix(after, "`")
		if !found {
			return b.String(), text, nil
		}
		b.WriteByte('`')
	}
}

// Quote returns the identifier in backquotes, for use in SQL.
func Quote(name string) string { return "`" + strings.ReplaceAll(name, "`", "``") + "`" }

// tableName is the underlying type of the TableName of packages catalog and router, so both are assignable to it.
type tableName = struct {
	Schema string `json:"Schema"`
	Name   string `json:"Name"`
}

// QuoteTable returns schema.table in backquotes, for use in SQL.
func QuoteTable(t tableName) string { return Quote(t.Schema) + "." + Quote(t.Name) }

// Display returns the identifier as Parse reads it, in backquotes only if needed. Checkpoints store this form.
// It is not safe in SQL.
func Display(name string) string {
	special := func(c rune) bool { return c <= ' ' || c == 0x7f || strings.ContainsRune(".`'\"", c) }
	if name == "" || strings.ContainsFunc(name, special) {
		return Quote(name)
	}
	return name
}

// Literal returns an SQL expression for s that means the same in every sql_mode.
func Literal(s string) string { return fmt.Sprintf("CONVERT(x'%x' USING utf8mb4)", s) }

// Plain reports whether s can stand between single quotes in every sql_mode, character set and terminal.
func Plain(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r > '~' || r == '\'' || r == '\\' })
}
