package schemaregistry

import (
	"bytes"
	"cmp"
	"reflect"
	"slices"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"outbox-relay/internal/mysql/jsonpath"
)

// The library for JSON Schema takes a payload as maps, and allocates several times for each value in it. Most
// subschemas only list types and members, which can be checked on the payload's index instead. An outline does that,
// and passes a value to the library wherever its subschema has any other keyword.
//
// An outline can only accept a payload. If it does not, the library validates the whole payload, so every refusal and
// its message come from the library.

// outline is a subschema. A nil outline accepts any value.
type outline struct {
	schema *jsonschema.Schema

	// kinds are the kinds of values that need no library. There are none if the subschema has another keyword.
	kinds    [jsonpath.Null + 1]bool
	integers bool // the type integer is allowed

	ref, items *outline
	members    map[string]outlineMember
	others     *outline // for the members that are not listed
	closed     bool     // such members are not allowed
	required   int      // the number of required members
}

type outlineMember struct {
	*outline
	listed   bool // under properties
	required int  // its position among the required members, from 1
}

var kindsOfType = map[string][]jsonpath.Kind{
	"null": {jsonpath.Null}, "boolean": {jsonpath.True, jsonpath.False}, "number": {jsonpath.Number},
	"string": {jsonpath.String}, "array": {jsonpath.Array}, "object": {jsonpath.Object},
}

// outlines has the subschemas that were compiled so far.
type outlines map[*jsonschema.Schema]*outline

// compile takes a keyword's value, and returns nil unless that value is a subschema.
func (known outlines) compile(subschema any) *outline {
	s, _ := subschema.(*jsonschema.Schema)
	if s == nil || known[s] != nil {
		return known[s]
	}
	o := &outline{schema: s, members: map[string]outlineMember{}, closed: s.AdditionalProperties == false}
	known[s] = o

	_, isTuple := s.Items.([]*jsonschema.Schema)
	switch {
	case hasOnly(s, "Ref") && s.Ref != nil && s.Ref.Ref == nil: // only the library detects a cycle of references
		o.ref = known.compile(s.Ref)
	case isTuple || !hasOnly(s, "Types", "Properties", "Required", "AdditionalProperties", "Items", "Items2020"):
		return o
	}
	for name, kinds := range kindsOfType {
		for _, kind := range kinds {
			o.kinds[kind] = s.Types == nil || slices.Contains(s.Types.ToStrings(), name)
		}
	}
	o.integers = s.Types != nil && slices.Contains(s.Types.ToStrings(), "integer")
	o.items, o.others = cmp.Or(known.compile(s.Items), known.compile(s.Items2020)), known.compile(s.AdditionalProperties)
	for name, member := range s.Properties {
		o.members[name] = outlineMember{outline: known.compile(member), listed: true}
	}
	for _, name := range s.Required {
		o.required++
		m := o.members[name]
		m.required = o.required
		o.members[name] = m
	}
	return o
}

// annotations are the fields of a schema that do not affect validation.
var annotations = []string{
	"DraftVersion", "Location", "ID", "Anchor", "Title", "Description", "Default", "Comment", "ReadOnly", "WriteOnly",
	"Examples", "Deprecated",
}

// hasOnly reports whether s sets no other keywords than these. It reads the fields by reflection, so that a keyword
// that a later release of the library adds is never skipped.
func hasOnly(s *jsonschema.Schema, keywords ...string) bool {
	for field, v := range reflect.ValueOf(s).Elem().Fields() {
		known := slices.Contains(keywords, field.Name) || slices.Contains(annotations, field.Name)
		if field.IsExported() && !known && !v.IsZero() {
			return false
		}
	}
	return true
}

// accepts reports whether v is certainly valid. It counts at least as many steps as the library would.
func (o *outline) accepts(v jsonpath.Value, budget *stepBudget) bool {
	if o == nil {
		return true
	}
	kind := v.Kind()
	if !o.kinds[kind] && (kind != jsonpath.Number || !o.integers || bytes.ContainsAny(v.Raw(), ".eE")) {
		return o.schema.Validate(decode(v)) == nil
	}
	budget.left--
	switch {
	case o.ref != nil:
		return o.ref.accepts(v, budget)
	case kind == jsonpath.Object:
		return o.acceptsMembers(v, budget)
	}
	for element := range v.Children() {
		if !o.items.accepts(element, budget) {
			return false
		}
	}
	return true
}

// acceptsMembers also checks a member that a later one replaces, which at worst leaves the decision to the library.
func (o *outline) acceptsMembers(object jsonpath.Value, budget *stepBudget) bool {
	present := make([]bool, 1+o.required)
	for v := range object.Children() {
		m := o.members[string(v.Name().Text())]
		if !m.listed {
			m.outline = o.others
		}
		if !m.listed && o.closed || !m.accepts(v, budget) {
			return false
		}
		present[m.required] = true
	}
	return !slices.Contains(present[1:], false)
}
