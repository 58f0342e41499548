package schemaregistry

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"

	"outbox-relay/internal/mysql/jsonpath"
)

// rootURL is the base of relative references in a schema without $id.
const rootURL = "registry:///subject"

func jsonSchemaCodec(text string, dependencies []dependency, doc *jsonpath.Document) (codec, error) {
	c := jsonschema.NewCompiler()
	c.DefaultDraft(jsonschema.Draft7) // as Confluent's
	c.UseRegexpEngine(compilePattern)
	c.UseLoader(append(referenceLoader{{rootURL, text}}, dependencies...))
	schema, err := c.Compile(rootURL)
	if err != nil {
		return nil, fmt.Errorf("%.400s", strings.Join(strings.Fields(err.Error()), " "))
	}
	budget := limitSteps(schema)
	for _, least := range []any{nil, false, json.Number("0"), "", []any{}, map[string]any{}} {
		if errors.Is(budget.validate(least, 0), errTooManySteps) {
			return nil, fmt.Errorf("it needs more than %d steps to validate even an empty value", baseSteps)
		}
	}
	return func(dst, value []byte) ([]byte, error) {
		defer doc.Release()
		err := parseJSON(doc, value)
		if err == nil {
			err = budget.validateDocument(doc.Root(), len(value))
		}
		if invalid, ok := errors.AsType[*jsonschema.ValidationError](err); ok {
			return nil, describeViolation(invalid)
		}
		return append(dst, value...), err
	}, nil
}

// referenceLoader resolves $ref among the registry's references. It reads no file and contacts no server.
type referenceLoader []dependency

// Load returns the reference with the longest name that location ends with.
func (l referenceLoader) Load(location string) (any, error) {
	unescaped, _ := url.PathUnescape(location)
	var best dependency
	for _, d := range l {
		name := "/" + strings.TrimLeft(d.name, "./")
		named := strings.HasSuffix("/"+location, name) || strings.HasSuffix("/"+unescaped, name)
		if named && len(d.name) > len(best.name) {
			best = d
		}
	}
	if best.name == "" {
		return nil, errors.New("it is not among the schema's references in the registry")
	}
	var doc jsonpath.Document
	if err := parseJSON(&doc, []byte(best.schema)); err != nil {
		return nil, err
	}
	document := decode(doc.Root())
	anchorReferences(document, false)
	return document, nil
}

// anchorReferences makes each relative $ref under an id such as urn:shop:order absolute. Such an id has no path to
// resolve it against.
func anchorReferences(v any, opaque bool) {
	switch v := v.(type) {
	case []any:
		for _, element := range v {
			anchorReferences(element, opaque)
		}
	case map[string]any:
		parsed := func(key string) *url.URL {
			text, _ := v[key].(string)
			u, _ := url.Parse(text)
			return cmp.Or(u, &url.URL{})
		}
		for _, id := range []*url.URL{parsed("id"), parsed("$id")} {
			opaque = id.Opaque != "" || opaque && !id.IsAbs()
		}
		if ref := parsed("$ref"); opaque && !ref.IsAbs() && ref.Path != "" {
			v["$ref"] = "registry:///" + strings.TrimLeft(ref.String(), "./")
		}
		for _, member := range v {
			anchorReferences(member, opaque)
		}
	}
}

// closestViolation returns the innermost violation of the alternative that the value came closest to.
func closestViolation(e *jsonschema.ValidationError) *jsonschema.ValidationError {
	closeness := func(e *jsonschema.ValidationError) int {
		if _, wrongType := e.ErrorKind.(*kind.Type); wrongType {
			return 2 * len(e.InstanceLocation)
		}
		return 2*len(e.InstanceLocation) + 1
	}
	best := e
	for i, cause := range e.Causes {
		cause = closestViolation(cause)
		known, _ := best.ErrorKind.(*kind.Type)
		other, _ := cause.ErrorKind.(*kind.Type)
		switch {
		case i == 0 || closeness(cause) > closeness(best):
			best = cause
		case known != nil && other != nil && slices.Equal(best.InstanceLocation, cause.InstanceLocation):
			known.Want = slices.Compact(slices.Sorted(slices.Values(slices.Concat(known.Want, other.Want))))
		}
	}
	return best
}

// describeViolation describes one violation. The library's own messages quote the payload.
func describeViolation(e *jsonschema.ValidationError) *misfit {
	e = closestViolation(e)
	m := &misfit{problem: "is not allowed"}
	switch k := e.ErrorKind.(type) {
	case *kind.Type:
		m.problem = "must be of type " + strings.Join(k.Want, " or ")
	case *kind.Required:
		m = (&misfit{problem: "is missing"}).inside(k.Missing[0])
	case *kind.AdditionalProperties:
		m = (&misfit{problem: "is not in the schema"}).inside(slices.Min(k.Properties))
	default:
		if keyword := k.KeywordPath(); len(keyword) > 0 {
			m.problem = fmt.Sprintf("violates the keyword %q", keyword[0])
		}
	}
	for _, step := range slices.Backward(e.InstanceLocation) {
		m = m.inside(step)
	}
	return m
}
