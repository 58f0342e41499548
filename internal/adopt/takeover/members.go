package takeover

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"

	"outbox-relay/internal/adopt/watch"
	"outbox-relay/internal/mysql/jsonpath"
	"outbox-relay/internal/readback/outboxread"
)

// member is a member of several objects, or an element of several arrays.
type member struct {
	step  string // of its path
	label string // what precedes its value: the quoted name and a colon, or nothing in an array
	texts texts  // its JSON; nil where it is absent
}

// membersOf stops once it has more than maxSources.
func membersOf(documents texts) (members []member) {
	known := map[string]texts{}
	for i, document := range documents {
		add := func(step, label string, value []byte) {
			if known[step] == nil && len(members) <= maxSources {
				known[step] = make(texts, len(documents))
				members = append(members, member{step, label, known[step]})
			}
			if known[step] != nil {
				known[step][i] = value
			}
		}

		jsonpath.Members(bytes.TrimSpace(document), func(name, value []byte) {
			add(jsonpath.Step(outboxread.Unquoted(name)), string(name)+":", value)
		})
		for n, value := range jsonpath.Elements(document) {
			add(fmt.Sprintf("[%d]", n), "", value)
		}
	}
	return members
}

// sameMembers reports whether two objects or arrays are equal if the JSON inside their strings is parsed too. Debezium
// sends a JSON column as a string of compact JSON, whereas the filter json keeps the spaces that MySQL prints.
func sameMembers(both texts, depth int) bool {
	if depth == maxDepth || !json.Valid(both[0]) || !json.Valid(both[1]) {
		return false
	}

	members := membersOf(both)
	differs := func(m member) bool { return !m.isSame(depth) }
	return len(members) > 0 && len(members) <= maxSources && !slices.ContainsFunc(members, differs)
}

// isSame reports whether a member means the same in two documents, in the sense of sameMembers.
func (m member) isSame(depth int) bool {
	a, b := m.texts[0], m.texts[1]
	areStrings := bytes.HasPrefix(a, []byte(`"`)) && bytes.HasPrefix(b, []byte(`"`))
	return watch.SameJSON(fmt.Appendf(nil, "[%s]", a), fmt.Appendf(nil, "[%s]", b)) ||
		areStrings && watch.SameJSON(outboxread.Unquoted(a), outboxread.Unquoted(b)) || sameMembers(m.texts, depth+1)
}

// differingMembers returns the paths of the innermost members in which two documents differ.
func differingMembers(path string, both texts, depth int) (paths []string) {
	if depth == maxDepth || len(membersOf(both[:1])) == 0 || len(membersOf(both[1:])) == 0 {
		return nil
	}

	for _, m := range membersOf(both) {
		if m.isSame(depth) {
			continue
		}
		inner := differingMembers(path+m.step, m.texts, depth+1)
		if len(inner) == 0 {
			inner = []string{path + m.step}
		}
		paths = append(paths, inner...)
	}
	return paths
}
