package takeover

import (
	"bytes"
	"slices"
	"strings"

	"outbox-relay/internal/mysql/jsonpath"
	"outbox-relay/internal/readback/outboxread"
)

// envelope returns the template of a JSON object that the old sender builds from a row, or none.
func (s *sample) envelope(sent texts) []template {
	e := &envelope{sample: s}
	text, ok := e.object(sent, 0)
	if !ok || len(e.used) == 0 {
		return nil
	}

	// A payload that is rebuilt from its members would lose those that only later events have.
	for _, t := range e.used {
		isWhole := func(other template) bool { return other.isColumn() && other.column.Name == t.column.Name }
		if t.isMember && !slices.ContainsFunc(e.used, isWhole) {
			return nil
		}
	}
	return []template{{text: text, hasOffset: slices.ContainsFunc(e.used, func(t template) bool { return t.hasOffset })}}
}

type envelope struct {
	sample *sample
	used   []template // the references in it
}

// object needs the same members in every record.
func (e *envelope) object(sent texts, depth int) (string, bool) {
	names, values := membersOf(sent)
	if len(names) == 0 || len(names) > maxSources || depth == maxDepth {
		return "", false
	}

	var members []string
	for _, name := range names {
		if values[name].hasNull() {
			return "", false
		}
		text, ok := e.member(name, values[name], depth)
		if !ok {
			return "", false
		}
		members = append(members, literal(name)+":"+text)
	}
	return "{{" + strings.Join(members, ",") + "}}", true
}

// member returns the template of a member's JSON. A string passes the filter json, so that no row can break out of it.
func (e *envelope) member(name string, sent texts, depth int) (string, bool) {
	plain, isString := make(texts, len(sent)), false
	for i, text := range sent {
		if string(text) != "null" {
			plain[i] = notNull(outboxread.Unquoted(text))
			isString = isString || bytes.HasPrefix(text, []byte(`"`))
		}
	}

	for _, t := range e.sample.templatesOf(name, plain) {
		switch {
		case t.isConstant:
			return literal(string(sent[0])), true
		case t.reference == "":
			continue
		case t.isMember && t.unfiltered == "":
			t.reference = strings.Replace(t.reference, "->>$", "->$", 1) + "|or:'null'"
		case isString:
			t.reference += "|json"
		case t.mayBeNull():
			t.reference += "|or:'null'"
		}
		e.used = append(e.used, t)
		return "{" + t.reference + "}", true
	}
	return e.object(sent, depth+1)
}

// membersOf returns the quoted names of some objects' members, and their JSON. That is nil where an object lacks one.
func membersOf(objects texts) (names []string, values map[string]texts) {
	values = map[string]texts{}
	for i, object := range objects {
		jsonpath.Members(bytes.TrimSpace(object), func(quoted, value []byte) {
			name := string(quoted)
			if values[name] == nil && len(names) <= maxSources {
				names = append(names, name)
				values[name] = make(texts, len(objects))
			}
			if values[name] != nil {
				values[name][i] = value
			}
		})
	}
	return names, values
}
