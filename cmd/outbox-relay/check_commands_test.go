package main

import (
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

// Pasted without their flags, these commands read another configuration, or did not know which source was meant.
//
//tier:long
func TestTheCommandsThatCheckPrintsSelectItsConfigurationAndSource(t *testing.T) {
	t.Parallel()
	m, k := sandbox.SharedMySQL(t), sandbox.SharedKafka(t)
	db := m.NewDatabase(t)
	user := "u" + db[len(db)-8:]
	mysqlExec(t, m, "CREATE TABLE "+db+".odd (n INT PRIMARY KEY, status TEXT)",
		"CREATE TABLE "+db+".o (id SERIAL PRIMARY KEY, payload TEXT, status TEXT)",
		"CREATE USER "+user+" IDENTIFIED BY 'relay'", "GRANT SELECT ON "+db+".* TO "+user)
	t.Cleanup(func() { mysqlExec(t, m, "DROP USER "+user) })
	dir := t.TempDir()
	file := filepath.Join(dir, "shards.yaml")
	sandbox.Require(t, os.WriteFile(file, []byte(`
name: `+user+`
source: {user: `+user+`, password: relay}
sources:
  - {name: a, address: "`+m.Addr()+`", tables: [{table: `+db+`.odd}]}
  - name: b
    address: "`+m.Addr()+`"
    tables: [{table: `+db+`.o, preset: none, topic: t, key: "{id}", value: "{payload}", after_publish: {action: mark}}]
kafka: {brokers: ["`+k.Addrs()[0]+`"]}
checkpoint: {path: "`+dir+`/{name}"}
http: {address: "127.0.0.1:0"}`), 0o600))
	check := func(args ...string) string {
		c := newSite(t, "").start(append([]string{"check", "--config", file}, args...)...)
		if code := c.wait(); code != 1 {
			t.Fatalf("exit code %d:\n%s%s", code, c.out.String(), c.err.String())
		}
		return c.out.String()
	}
	var report struct {
		Sources []struct {
			Name  string
			Items []struct{ Commands []string }
		}
	}
	sandbox.Require(t, json.Unmarshal([]byte(check("--json")), &report))
	printed := check()
	var verbs []string
	for _, source := range report.Sources {
		for _, item := range source.Items {
			for _, command := range item.Commands {
				args, ok := strings.CutPrefix(command, "outbox-relay ")
				if !ok {
					continue
				}
				if !strings.HasSuffix(command, " --config "+file+" --source "+source.Name) ||
					!strings.Contains(printed, "  "+command+"\n") {
					t.Errorf("%s lacks its flags, or a line of its own in\n%s", command, printed)
				}
				c, rest, err := (&cli{out: io.Discard, err: io.Discard}).rootCommand().Find(strings.Fields(args))
				sandbox.Require(t, err)
				sandbox.Require(t, c.ParseFlags(rest))
				sandbox.Require(t, c.ValidateArgs(c.Flags().Args()))
				verbs = append(verbs, c.Name())
			}
		}
	}
	if n := strings.Count(printed, "outbox-relay "); n != len(verbs) {
		t.Errorf("%d commands are printed, but %d are separate values:\n%s", n, len(verbs), printed)
	}
	for _, verb := range []string{"init", "set", "grants"} {
		if !slices.Contains(verbs, verb) {
			t.Errorf("no %s command in\n%s", verb, printed)
		}
	}
}
