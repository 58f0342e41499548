package deploytest

import (
	"strings"
	"testing"
)

func TestTheChartTakesTablesPerSource(t *testing.T) {
	t.Parallel()
	values := write(t, t.TempDir()+"/values.yaml", `config:
  tables: null
  source: {address: null}
  sources:
    - {name: a, address: "db1:3306", tables: [{table: shop.outbox}]}
    - {name: b, address: "db2:3306", tables: [{table: users.outbox, when: {reset_password: "1"}}]}
`)
	if out := output(t, render(t, "-f", values)); !strings.Contains(out, "table: users.outbox") {
		t.Errorf("the entry's rules are missing:\n%s", out)
	}
	for _, c := range []struct{ values, set, want string }{
		{"--values=" + values, "config.sources[2].name=c", "tables"},
		{"--values=" + values, "config.sources[1].password=x", "would put a secret"},
		{groupsExample, "config.sources[0].relay_name=old,config.sources[5].relay_name=old", "the relay name old"},
	} {
		out, err := render(t, c.values, "--set", c.set).CombinedOutput()
		if err == nil || !strings.Contains(string(out), c.want) {
			t.Errorf("%s: want an error with %q, got %v:\n%.300s", c.set, c.want, err, out)
		}
	}
}
