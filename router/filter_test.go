package router

import "testing"

func TestEveryFilterHasAnExample(t *testing.T) {
	t.Parallel()
	const id, at = "0123456789abcdef", "2026-01-02 03:04:05.678900"
	examples := map[string]struct{ argument, in, want string }{
		"uuid":         {"", id, "30313233-3435-3637-3839-616263646566"},
		"uuid_swapped": {"", id, "34353637-3233-3031-3839-616263646566"},
		"hex":          {"", "ab", "6162"},
		"base64":       {"", "ab", "YWI="},
		"from_base64":  {"", "YWI=", "ab"},
		"lower":        {"", "aB", "ab"},
		"upper":        {"", "aB", "AB"},
		"json":         {"", "ab", `"ab"`},
		"topic":        {"", "a b", "a.b"},
		"or:":          {"'c'", "ab", "ab"},
		"replace:":     {"/a/c/", "ab", "cb"},
		"iso8601":      {"", at, "2026-01-02T03:04:05.6789Z"},
		"iso8601:":     {"1", at, "2026-01-02T03:04:05.6Z"},
		"epoch_ms":     {"", at, "1767323045678"},
		"epoch_us":     {"", at, "1767323045678900"},
		"from_zone:":   {"+01:00", at, "2026-01-02T02:04:05.6789Z"},
	}

	for name := range filterKinds {
		example, found := examples[name]
		f, _, err := cutFilter(name + example.argument + "}")
		if !found || err != nil {
			t.Errorf("filter %s needs a valid example: %v", name, err)
			continue
		}
		if got, err := f.append(nil, []byte(example.in)); err != nil || string(got) != example.want {
			t.Errorf("filter %s returns %q, %v; want %q", name, got, err, example.want)
		}
	}
}

func TestAFilterWithoutAnImplementationDoesNotActAsJSON(t *testing.T) {
	t.Parallel()
	f := filter{kind: 255, text: "trim"}
	if got, err := f.append(nil, []byte("ab")); err == nil {
		t.Errorf("got %s and no error", got)
	}
}
