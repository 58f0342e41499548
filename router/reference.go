package router

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"outbox-relay/internal/mysql/jsonpath"
	"outbox-relay/internal/mysql/sqlname"
)

// Names that a template can use like columns.
const (
	tableVariable    = "@table"
	databaseVariable = "@database"
	topicVariable    = "@topic" // only in a subject
)

// operand is a column or a variable, with an optional JSON path.
type operand struct {
	column string
	// written is the operand's text unless it has backquotes. A column with exactly this name takes precedence over a
	// variable or a path.
	written  string
	path     *jsonpath.Path
	pathText string // from the arrow on
	unquote  bool   // the arrow is ->>
}

// arrow finds the start of a path, which may be quoted as in SQL.
var arrow = regexp.MustCompile(`(->>? *)(['"])? *\$(?:[.\[* '"|}]|$)`)

var errUnclosed = errors.New("{ without }: double a literal brace")

// parseReference reads an operand, its filters and the closing brace.
func parseReference(text string) (p part, rest string, err error) {
	p.operand, rest, err = cutOperand(text)
	for err == nil && strings.HasPrefix(rest, "|") {
		if len(p.filters) == maxFilters {
			return part{}, "", fmt.Errorf("more than %d filters", maxFilters)
		}
		var f filter
		f, rest, err = cutFilter(rest[1:])
		p.filters = append(p.filters, f)
	}
	if err != nil {
		return part{}, "", err
	}
	if !strings.HasPrefix(rest, "}") {
		return part{}, "", fmt.Errorf("after column %s: } is missing", sqlname.Display(p.column))
	}
	return p, rest[1:], nil
}

// parseBare reads a setting that is one reference, with or without its braces.
func parseBare(text string) (part, error) {
	inside, braced := strings.CutPrefix(text, "{")
	if !braced {
		inside += "}"
	}
	p, rest, err := parseReference(inside)
	if err == nil && rest != "" {
		err = errors.New("takes one column, without other text")
	}
	return p, err
}

func cutOperand(text string) (o operand, rest string, err error) {
	text = strings.TrimLeft(text, " ")
	quoted := strings.HasPrefix(text, "`")
	if quoted {
		if o.column, rest, err = sqlname.CutQuoted(text[1:]); err != nil {
			return operand{}, "", err
		}
		rest = strings.TrimLeft(rest, " ")
	} else {
		end := strings.IndexAny(text, "{}|`")
		if end < 0 {
			return operand{}, "", errUnclosed
		}
		if at := arrow.FindStringIndex(text[:end]); at != nil {
			end = at[0]
		}
		o.column, rest = strings.TrimRight(text[:end], " "), text[end:]
	}
	if o.column == "" {
		return operand{}, "", errors.New("{} names no column")
	}
	if strings.HasPrefix(rest, "->") {
		if rest, err = o.cutPath(rest); err != nil {
			return operand{}, "", fmt.Errorf("JSON path of column %s: %w", sqlname.Display(o.column), err)
		}
	}
	if !quoted {
		o.written = strings.TrimRight(text[:len(text)-len(rest)], " ")
	}
	return o, rest, nil
}

func (o *operand) cutPath(text string) (rest string, err error) {
	m := arrow.FindStringSubmatch(text)
	if m == nil || !strings.HasPrefix(text, m[0]) {
		return "", errors.New("write it like ->>$.order.id")
	}
	if o.path, rest, err = jsonpath.Cut(text[len(m[1])+len(m[2]):], "'|}"+m[2]); err != nil {
		return "", err
	}
	rest, closed := strings.CutPrefix(rest, m[2])
	if !closed {
		return "", errors.New("its quote is not closed")
	}
	o.unquote, o.pathText = strings.HasPrefix(text, "->>"), strings.TrimRight(text[:len(text)-len(rest)], " ")
	return strings.TrimLeft(rest, " "), nil
}

// String returns the text that parses to o.
func (o operand) String() string {
	if o.written != "" {
		return o.written
	}
	if strings.ContainsAny(o.column, "{}|`@>") || strings.Trim(o.column, " ") != o.column {
		return sqlname.Quote(o.column) + o.pathText
	}
	return o.column + o.pathText
}

// plain reports whether p has neither a path nor a filter.
func (p part) plain() bool { return p.path == nil && len(p.filters) == 0 }

func (p part) filterText() string {
	var b strings.Builder
	for _, f := range p.filters {
		b.WriteString("|" + f.text)
	}
	return b.String()
}

// constant returns the text of a part that depends only on the table's name.
func (p part) constant(table TableName) (string, bool) {
	name, ok := p.variable(table)
	text := []byte(name)
	for i := 0; ok && i < len(p.filters); i++ {
		var err error
		text, err = p.filters[i].append(nil, text)
		ok = err == nil
	}
	return string(text), ok
}

func (o operand) variable(table TableName) (string, bool) {
	switch o.written {
	case tableVariable:
		return table.Name, true
	case databaseVariable:
		return table.Schema, true
	}
	return "", false
}
