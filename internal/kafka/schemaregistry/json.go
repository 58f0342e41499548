package schemaregistry

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"unicode/utf8"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"outbox-relay/internal/mysql/jsonpath"
)

var (
	errNotJSON = errors.New("it is not valid JSON of at most 100 levels")
	errNumber  = errors.New("a number has more than 1000 characters, or an exponent of more than 3 digits")

	numberPattern = regexp.MustCompile(`^-?\d+(\.\d+)?([eE][+-]?0*\d{1,3})?$`)
)

// decodeJSON parses a value. Numbers stay json.Number, so that none is rounded.
func decodeJSON(text []byte) (any, error) {
	if !utf8.Valid(text) || !jsonpath.Valid(text) { // encoding/json would silently replace bad characters
		return nil, errNotJSON
	}
	v, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
	if err != nil {
		return nil, errNotJSON
	}
	if !numbersAreBounded(v) {
		return nil, errNumber
	}
	return v, nil
}

// isBoundedNumber reports whether text is a number on which exact arithmetic is cheap.
func isBoundedNumber(text string) bool { return len(text) <= 1000 && numberPattern.MatchString(text) }

func numbersAreBounded(v any) bool {
	ok := true
	switch v := v.(type) {
	case json.Number:
		return len(v) <= len("1e999") || isBoundedNumber(string(v))
	case []any:
		for _, element := range v {
			ok = ok && numbersAreBounded(element)
		}
	case map[string]any:
		for _, member := range v {
			ok = ok && numbersAreBounded(member)
		}
	}
	return ok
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
