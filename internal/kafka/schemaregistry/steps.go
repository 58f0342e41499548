package schemaregistry

import (
	"errors"
	"maps"
	"slices"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"outbox-relay/internal/mysql/jsonpath"
)

// baseSteps are allowed for any value, besides stepsPerByte.
const baseSteps = 100_000

var errTooManySteps = errors.New("the schema needs too many steps to validate it")

// stepBudget bounds a validation. Subschemas that refer to another one twice can make it take exponential time.
type stepBudget struct {
	root    *jsonschema.Schema
	outline *outline
	left    int
}

// limitSteps gives each subschema a format that counts, because the library checks the format before it descends.
func limitSteps(root *jsonschema.Schema) *stepBudget {
	b, seen := &stepBudget{root: root}, map[*jsonschema.Schema]bool{nil: true}
	b.outline = outlines{}.compile(root) // before every subschema has a format
	for todo := []*jsonschema.Schema{root}; len(todo) > 0; todo = todo[1:] {
		if s := todo[0]; !seen[s] {
			seen[s], s.Format, todo = true, b.counting(s.Format), append(todo, subschemas(s)...)
			if s.DynamicRef != nil || s.RecursiveRef != nil {
				b.outline = &outline{schema: root} // their targets depend on the way from the root
			}
		}
	}
	return b
}

func (b *stepBudget) counting(format *jsonschema.Format) *jsonschema.Format {
	return &jsonschema.Format{Validate: func(v any) error {
		b.left--
		if b.left < 0 {
			return errTooManySteps
		}
		if format == nil {
			return nil
		}
		return format.Validate(v)
	}}
}

// validateDocument is validate for a parsed text.
func (b *stepBudget) validateDocument(v jsonpath.Value, size int) error {
	b.left = baseSteps + stepsPerByte*size
	if b.outline.accepts(v, b) && b.left >= 0 {
		return nil
	}
	return b.validate(decode(v), size)
}

// validate checks a value whose text has size bytes.
func (b *stepBudget) validate(v any, size int) error {
	b.left = baseSteps + stepsPerByte*size
	if err := b.root.Validate(v); b.left >= 0 {
		return err
	}
	return errTooManySteps
}

// subschemas may return nil elements.
func subschemas(s *jsonschema.Schema) []*jsonschema.Schema {
	all := slices.Concat(s.AllOf, s.AnyOf, s.OneOf, s.PrefixItems, []*jsonschema.Schema{
		s.Ref, s.RecursiveRef, s.Not, s.If, s.Then, s.Else, s.PropertyNames, s.UnevaluatedProperties, s.Contains,
		s.Items2020, s.UnevaluatedItems, s.ContentSchema,
	})
	all = slices.AppendSeq(all, maps.Values(s.Properties))
	all = slices.AppendSeq(all, maps.Values(s.PatternProperties))
	all = slices.AppendSeq(all, maps.Values(s.DependentSchemas))
	if s.DynamicRef != nil {
		all = append(all, s.DynamicRef.Ref)
	}
	untyped := []any{s.AdditionalProperties, s.Items, s.AdditionalItems}
	for _, v := range slices.AppendSeq(untyped, maps.Values(s.Dependencies)) {
		switch v := v.(type) {
		case *jsonschema.Schema:
			all = append(all, v)
		case []*jsonschema.Schema:
			all = append(all, v...)
		}
	}
	return all
}
