package schemaregistry

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"unicode/utf8"

	"outbox-relay/internal/mysql/jsonpath"
)

var (
	errNotJSON = errors.New("it is not valid JSON of at most 100 levels")
	errNumber  = errors.New("a number has more than 1000 characters, or an exponent of more than 3 digits")

	numberPattern = regexp.MustCompile(`^-?\d+(\.\d+)?([eE][+-]?0*\d{1,3})?$`)
)

// parseJSON validates and indexes a value.
func parseJSON(doc *jsonpath.Document, text []byte) error {
	if !utf8.Valid(text) || !doc.Parse(text) {
		return errNotJSON
	}
	if !numbersAreBounded(doc.Root()) {
		return errNumber
	}
	return nil
}

const maxNumber = 1000 // characters

// isBoundedNumber reports whether text is a number on which exact arithmetic is cheap.
func isBoundedNumber(text []byte) bool { return len(text) <= maxNumber && numberPattern.Match(text) }

// numbersAreBounded ignores a member that a later one with the same name replaces.
func numbersAreBounded(v jsonpath.Value) bool {
	kind := v.Kind()
	if kind == jsonpath.Number {
		text := v.Raw()
		hasExponent := slices.ContainsFunc(text, func(c byte) bool { return c == 'e' || c == 'E' })
		return !hasExponent && len(text) <= maxNumber || isBoundedNumber(text)
	}
	if kind != jsonpath.Object && kind != jsonpath.Array {
		return true
	}
	unbounded := map[string]bool{}
	for child := range v.Children() {
		switch ok := numbersAreBounded(child); {
		case !ok && kind == jsonpath.Array:
			return false
		case !ok:
			unbounded[string(child.Name().Text())] = true
		case len(unbounded) > 0:
			delete(unbounded, string(child.Name().Text()))
		}
	}
	return len(unbounded) == 0
}

// decode returns a value as the library for JSON Schema takes it. Numbers stay json.Number, so that none is rounded.
func decode(v jsonpath.Value) any {
	switch v.Kind() {
	case jsonpath.Object:
		object := map[string]any{}
		for member := range v.Children() {
			object[string(member.Name().Text())] = decode(member)
		}
		return object
	case jsonpath.Array:
		array := make([]any, 0, v.Len())
		for element := range v.Children() {
			array = append(array, decode(element))
		}
		return array
	case jsonpath.String:
		return string(v.Text())
	case jsonpath.Number:
		return json.Number(v.Raw())
	case jsonpath.Null:
		return nil
	}
	return v.Kind() == jsonpath.True
}

// misfit says where and why a JSON value does not fit a schema.
type misfit struct{ pointer, problem string }

func (m *misfit) Error() string {
	if m.pointer == "" {
		return "it " + m.problem
	}
	return fmt.Sprintf("%.200q %s", m.pointer, m.problem)
}

// inside adds the name or index of the enclosing step.
func (m *misfit) inside(step string) *misfit {
	m.pointer = "/" + step + m.pointer
	return m
}
