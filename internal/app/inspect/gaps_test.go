package inspect

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/testkit/sandbox"
)

func TestWhichSourcesContinueARule(t *testing.T) {
	t.Parallel()
	const polls = ", mode: poll"
	for name, c := range map[string]struct {
		own, other string
		want       bool
	}{
		"a snapshot":                  {"", `address: "db1:3306", start: snapshot`, true},
		"another address of a server": {"", `address: "db2:3306", start: latest`, true},
		"another shard":               {"", `address: "db3:3306", start: snapshot`, false},
		"polling after the binlog":    {"", `address: "db1:3306"` + polls, false},
		"polling after polling":       {polls, `address: "db1:3306"` + polls, true},
		"a snapshot after polling":    {polls, `address: "db1:3306", start: snapshot`, true},
		"latest after polling":        {polls, `address: "db1:3306", start: latest`, false},
	} {
		file := filepath.Join(t.TempDir(), "relay.yaml")
		sandbox.Require(t, os.WriteFile(file, fmt.Appendf(nil, `name: orders
source: {user: relay}
kafka: {brokers: [k1:9092]}
sources:
  - {name: own, address: ["db1:3306", "db2:3306"]%s, tables: [{table: app.own, after_publish: {action: mark}}]}
  - {name: other, %s, tables: [{table: app.moved, after_publish: {action: mark}}]}
`, c.own, c.other), 0o600))
		process, err := config.Load(config.Options{File: file})
		sandbox.Require(t, err)

		got := Gaps{Config: process.Each()[0], Flags: setup.RunOptions{Process: process}}.Elsewhere()
		if (fmt.Sprint(got) == "[app.moved]") != c.want || !c.want && got != nil {
			t.Errorf("%s: the tables elsewhere are %v", name, got)
		}
	}
}

func TestWhichEditsMayIgnoreARow(t *testing.T) {
	t.Parallel()
	rule := func(otherwise string, when, whenNot []string) config.Table {
		t := config.Table{Otherwise: otherwise}
		if when != nil {
			t.When = map[string][]string{"type": when}
		}
		if whenNot != nil {
			t.WhenNot = map[string][]string{"type": whenNot}
		}
		return t
	}
	a, b, ignore := []string{"a"}, []string{"b"}, config.PolicyIgnore

	for name, c := range map[string]struct {
		old   config.Table
		rules []config.Table
		want  bool
	}{
		"the rule stays":         {rule(ignore, a, nil), []config.Table{rule(ignore, b, nil), rule(ignore, a, nil)}, false},
		"the rule is removed":    {rule(ignore, a, nil), []config.Table{rule(ignore, b, nil)}, true},
		"a rule takes all rows":  {rule(ignore, a, nil), []config.Table{rule(ignore, nil, nil)}, false},
		"other rows would halt":  {rule(ignore, a, nil), []config.Table{rule(config.PolicyPoison, b, nil)}, false},
		"when is added":          {rule(config.PolicyPoison, nil, nil), []config.Table{rule(ignore, a, nil)}, true},
		"when_not is added":      {rule(ignore, a, nil), []config.Table{rule(ignore, a, b)}, true},
		"only when_not is added": {rule(ignore, nil, nil), []config.Table{rule(ignore, nil, b)}, true},
	} {
		if got := mayIgnoreRowsOf(c.old, c.rules); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
