package preflight

import (
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/permission"
)

func TestAnACLIsWidenedOnlyToWhatIsClosed(t *testing.T) {
	t.Parallel()
	const probe, prefixed = admin.ProbeSuffix, "e. --resource-pattern-type prefixed"
	for name, c := range map[string]struct {
		needed, closedProbe string
		topics, want        []string
	}{
		"an open prefix":           {"e.", "", []string{"e.a", "e.b"}, []string{"e.a", "e.b"}},
		"a closed prefix":          {"e.", "e." + probe, []string{"e.a", "e.b"}, []string{prefixed}},
		"another prefix is closed": {"e.", "f." + probe, []string{"e.a"}, []string{"e.a"}},
		"no visible topic":         {"e.", "e." + probe, []string{"e." + probe}, []string{prefixed}},
		"one topic of any":         {"*", probe, []string{"a"}, []string{"a"}},
		"no topic of any":          {"*", probe, []string{probe}, []string{"'*'"}},
	} {
		needed := admin.Publishing(c.needed)
		needed.Prefixed = c.needed != admin.AnyName
		k := &cluster{denied: map[string]permission.Denied{c.closedProbe: {admin.Write}}}
		k.commands.Needs = func() []admin.ACL { return []admin.ACL{needed} }

		var got []string
		for _, command := range k.allowTopics(admin.Write, c.topics...) {
			_, resource, _ := strings.Cut(command, " --topic ")
			got = append(got, resource)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestAUserWithACLsForSingleTopicsIsNotGivenThePrefix(t *testing.T) {
	t.Parallel()
	const probe = "e." + admin.ProbeSuffix
	needed := admin.Publishing("e.")
	needed.Prefixed = true
	k := &cluster{denied: map[string]permission.Denied{probe: {admin.Write}}, singleTopics: []string{probe}}
	k.commands.Needs = func() []admin.ACL { return []admin.ACL{needed} }

	if got := k.allowTopics(admin.Write, "e.a"); len(got) != 1 || !strings.HasSuffix(got[0], " --topic e.a") {
		t.Errorf("got %q", got)
	}
}
