package check

import (
	"strings"
	"testing"

	"outbox-relay/config"
	"outbox-relay/router"
)

func TestEachRuleOfATableNeedsItsHeaders(t *testing.T) {
	t.Parallel()
	without := config.Table{Table: config.TableName{Schema: "a", Table: "o"}}
	with := without
	with.Headers = []config.Header{{Name: "*", Value: "{headers}"}}
	some := func(rule config.Table) config.Table {
		rule.When = map[string][]string{"event_type": {"Failed"}}
		return rule
	}

	for name, c := range map[string]struct {
		rules []config.Table
		want  string
	}{
		"both have them":        {[]config.Table{some(with), with}, ""},
		"the first lacks them":  {[]config.Table{some(without), with}, "tables[0]"},
		"the last lacks them":   {[]config.Table{some(with), without}, "tables[1]"},
		"both lack them":        {[]config.Table{some(without), without}, "tables[0] tables[1]"},
		"a pattern gets no row": {[]config.Table{with, {Table: config.TableName{Schema: "%", Table: "o"}}}, ""},
		"another table":         {[]config.Table{{Table: config.TableName{Schema: "b", Table: "o"}}, with}, ""},
	} {
		got := rulesWithoutHeaders(&config.Config{Tables: c.rules}, router.TableName{Schema: "a", Name: "o"})
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
