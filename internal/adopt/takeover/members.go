package takeover

import (
	"bytes"
	"fmt"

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

// differingMembers returns the paths of the innermost members in which two documents differ.
func differingMembers(path string, both texts, depth int) (paths []string) {
	if depth == maxDepth || len(membersOf(both[:1])) == 0 || len(membersOf(both[1:])) == 0 {
		return nil
	}

	for _, m := range membersOf(both) {
		if watch.SameJSON(fmt.Appendf(nil, "[%s]", m.texts[0]), fmt.Appendf(nil, "[%s]", m.texts[1])) {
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
