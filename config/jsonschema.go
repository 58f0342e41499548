package config

import (
	"cmp"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// jsonSchema is the part of JSON Schema draft 7 that the configuration needs.
type jsonSchema struct {
	Schema      string                 `json:"$schema,omitempty"`
	Title       string                 `json:"title,omitempty"`
	Description string                 `json:"description,omitempty"`
	Default     any                    `json:"default,omitempty"`
	Type        []string               `json:"type,omitempty"`
	Enum        []any                  `json:"enum,omitempty"`
	Pattern     string                 `json:"pattern,omitempty"`
	AnyOf       []*jsonSchema          `json:"anyOf,omitempty"`
	Items       *jsonSchema            `json:"items,omitempty"`
	Properties  map[string]*jsonSchema `json:"properties,omitempty"`
	Patterns    map[string]bool        `json:"patternProperties,omitempty"`
	Additional  any                    `json:"additionalProperties,omitempty"` // false or a schema
}

// JSONSchema returns a JSON Schema of the configuration file for editors. It covers keys and the forms of values.
// No key is required, since the environment may supply it.
func JSONSchema() []byte {
	root := schemaOf(reflect.ValueOf(Default()).Elem(), nil)
	root.Schema, root.Title = "http://json-schema.org/draft-07/schema#", "outbox-relay configuration"
	root.Patterns = map[string]bool{"^" + extensionPrefix: true}
	root.describe(string(example))
	top := root.Properties
	for _, section := range []*jsonSchema{top["sources"].Items, top["checkpoint"], top["kafka"]} {
		section.describeLike(top["source"])
	}
	top["tables"].Items.Properties["poison"].describeLike(top["poison"])
	top["tables"].Items.Type = append(top["tables"].Items.Type, "string") // a bare table name
	top["sources"].Items.Properties["tables"].Items = top["tables"].Items
	text, err := json.MarshalIndent(root, "", "  ")
	if err != nil {
		panic(fmt.Sprintf("config: printing the schema: %v", err)) // it holds only plain values
	}
	return append(text, '\n')
}

// schemaOf describes the type of v, with v as the default.
func schemaOf(v reflect.Value, choices []string) *jsonSchema {
	switch t := v.Type(); {
	case isSection(t):
		s := &jsonSchema{Type: []string{"object", "null"}, Properties: map[string]*jsonSchema{}, Additional: false}
		for _, f := range fieldsOf(t) {
			s.Properties[f.name] = schemaOf(v.FieldByIndex(f.index), f.choice)
		}
		return s
	case t.Kind() == reflect.Map:
		return &jsonSchema{Type: []string{"object", "null"}, Additional: schemaOf(reflect.Zero(t.Elem()), nil)}
	case t.Kind() == reflect.Slice:
		list := &jsonSchema{Type: []string{"array", "null"}, Items: schemaOf(reflect.Zero(t.Elem()), choices)}
		if isList(t) {
			return &jsonSchema{AnyOf: []*jsonSchema{list, list.Items}}
		}
		return list
	}
	s := scalarSchema(v, choices)
	if !v.IsZero() {
		s.Default = v.Interface()
		if text, ok := s.Default.(fmt.Stringer); ok {
			s.Default = text.String()
		}
	}
	return s
}

func scalarSchema(v reflect.Value, choices []string) *jsonSchema {
	orText := func(s *jsonSchema, pattern string) *jsonSchema {
		text := &jsonSchema{Type: []string{"string", "null"}, Pattern: `^(` + pattern + `)$|\$\{env:`}
		return &jsonSchema{AnyOf: []*jsonSchema{s, text}}
	}
	integer := &jsonSchema{Type: []string{"integer"}}
	switch {
	case len(choices) > 0:
		var enum jsonSchema
		for _, choice := range choices {
			enum.Enum = append(enum.Enum, choice)
		}
		for word, choice := range synonyms {
			if slices.Contains(choices, choice) {
				choices = append(slices.Clip(choices), word)
			}
		}
		return orText(&enum, spellings(slices.Values(choices))+"|")
	case v.Type() == durationType:
		return orText(&jsonSchema{Enum: []any{0}}, `0|([0-9.]+ *[A-Za-zµ]+ *)+`)
	case v.Type() == reflect.TypeFor[Size]():
		return orText(integer, sizeSyntax)
	case v.Kind() == reflect.Bool:
		return orText(&jsonSchema{Enum: []any{true, false, 1, 0}}, spellings(maps.Keys(booleans)))
	case v.CanInt(), v.CanUint():
		return orText(integer, `[+-]?[0-9_]+`)
	}
	return &jsonSchema{Type: []string{"string", "number", "boolean", "null"}}
}

// spellings returns a pattern for words in any case and with any separators. JSON Schema's patterns have no flags.
func spellings(words iter.Seq[string]) string {
	var patterns []string
	for _, word := range slices.Sorted(words) {
		var letters []string
		for _, r := range folded(word) {
			letters = append(letters, fmt.Sprintf("[%c%c]", r, unicode.ToUpper(r)))
		}
		patterns = append(patterns, strings.Join(letters, "[-_ ]?"))
	}
	return strings.Join(patterns, "|")
}

var (
	commentMark = regexp.MustCompile(`^( *)# `)
	exampleKey  = regexp.MustCompile(`^([ -]*)([a-z_0-9]+):(?:$|.*?\s# (.*)| )`)
)

// describeLike copies missing descriptions, since the example explains shared keys only once.
func (s *jsonSchema) describeLike(other *jsonSchema) {
	for name, key := range s.Properties {
		if like := other.Properties[name]; like != nil {
			key.Description = cmp.Or(key.Description, like.Description)
			key.describeLike(like)
		}
	}
}

// describe takes descriptions from the comments above and beside the example's keys, commented ones included.
func (s *jsonSchema) describe(example string) {
	type level struct {
		indent int
		schema *jsonSchema
	}
	open := []level{{-1, s}}
	var above []string
	for line := range strings.SplitSeq(example, "\n") {
		line = commentMark.ReplaceAllString(line, "$1")
		var key *jsonSchema
		m := exampleKey.FindStringSubmatch(line)
		if m != nil {
			open = slices.DeleteFunc(open, func(l level) bool { return l.indent >= len(m[1]) })
			section := open[len(open)-1].schema
			key = cmp.Or(section.Items, section).Properties[m[2]]
		}
		line = strings.TrimLeft(line, " #")
		switch {
		case key != nil:
			key.Description = strings.TrimSpace(strings.Join(above, " ") + " " + m[3])
			open, above = append(open, level{len(m[1]), key}), nil
		case line == "" || line[0] == '-':
			above = nil
		default:
			above = append(above, line)
		}
	}
}
