package takeover

import (
	"bytes"
	"slices"
	"strings"

	"outbox-relay/internal/readback/outboxread"
)

// envelope returns the template of the JSON that the old sender builds from a row, or one without text. It leaves out
// the members that no template yields for every record, and returns their paths.
func (s *sample) envelope() (_ template, unfit []string) {
	e := &envelope{sample: s}
	text, ok := e.container("$", s.sent(valuePart), 0)
	if !ok || len(e.used) == 0 {
		return template{}, nil
	}

	// A payload that is rebuilt from its members would lose those that only later events have.
	for _, t := range e.used {
		isWhole := func(other template) bool { return other.isColumn() && other.column.Name == t.column.Name }
		if t.isMember && !slices.ContainsFunc(e.used, isWhole) {
			return template{}, nil
		}
	}
	hasOffset := slices.ContainsFunc(e.used, func(t template) bool { return t.hasOffset })
	return template{text: text, hasOffset: hasOffset}, e.unfit
}

type envelope struct {
	sample *sample
	used   []template // the references in it
	unfit  []string
}

// container returns the template of an object or array, if any of its members fits.
func (e *envelope) container(path string, sent texts, depth int) (string, bool) {
	members := membersOf(sent)
	if len(members) > maxSources || depth == maxDepth {
		return "", false
	}

	var fitting, unfit []string
	for n, m := range members {
		before := *e
		text, ok := e.member(path+m.step, m.label, m.texts, depth)

		// A later element that fits only in part is another row of a batch.
		otherRow := m.label == "" && n > 0 && len(e.unfit) > len(before.unfit)
		if ok && !otherRow && !describesConnector(m) {
			fitting = append(fitting, literal(m.label)+text)
		} else {
			*e = before
			unfit = append(unfit, path+m.step)
		}
	}
	if len(fitting) == 0 {
		return "", false
	}

	e.unfit = append(e.unfit, unfit...)
	if members[0].label == "" {
		return "[" + strings.Join(fitting, ",") + "]", true
	}
	return "{{" + strings.Join(fitting, ",") + "}}", true
}

// member returns the template of a member's JSON. A string passes the filter json, so that no row can break out of it.
func (e *envelope) member(path, name string, sent texts, depth int) (string, bool) {
	if sent.hasNull() {
		return "", false
	}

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
	return e.container(path, sent, depth+1)
}
