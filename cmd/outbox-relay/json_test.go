package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"outbox-relay/internal/testkit/sandbox"
)

// jsonCommands has the required arguments of each command with --json, and its exit codes while no relay runs.
var jsonCommands = map[string]struct {
	args                 string
	mysqlDown, kafkaDown int
}{
	"check":            {"", exitFailure, exitFailure},
	"checkpoint show":  {"", exitUnproved, exitOK},
	"config grants":    {"", exitOK, exitOK},
	"dead-letter list": {"", exitOK, exitUnproved},
	"fix":              {"", exitFailure, exitFailure},
	"replay":           {"--ids 1 --yes", exitFailure, exitFailure},
	"status":           {"", exitFailure, exitFailure},
	"trace":            {"1", exitUnproved, exitUnproved},
	"verify":           {"", exitUnproved, exitUnproved},
	"watch":            {"TABLE --topics TOPIC", exitUnproved, exitUnproved},
}

// eachJSONCommand runs a parallel subtest for each command that has --json.
func eachJSONCommand(t *testing.T, table, topic string, test func(t *testing.T, name string, args []string)) {
	each((&cli{out: io.Discard, err: io.Discard}).rootCommand(), func(c *cobra.Command) {
		if c.Flags().Lookup("json") == nil {
			return
		}
		name := strings.TrimPrefix(c.CommandPath(), "outbox-relay ")
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			row, listed := jsonCommands[name]
			if !listed {
				t.Fatal("add this command to jsonCommands")
			}
			args := strings.NewReplacer("TABLE", table, "TOPIC", topic).Replace(row.args)
			test(t, name, strings.Fields(name+" "+args))
		})
	})
}

// wantObjects waits for c, which must exit with code and print count JSON objects and nothing else.
func wantObjects(c *child, code, count int) (objects []map[string]any) {
	c.t.Helper()
	got := c.wait()
	for d := json.NewDecoder(strings.NewReader(c.out.String())); d.More(); {
		var object map[string]any
		if err := d.Decode(&object); err != nil || len(object) == 0 {
			c.t.Fatalf("%v prints something other than an object (%v):\n%s", c.Cmd.Args[1:], err, c.out.String())
		}
		objects = append(objects, object)
	}
	if got != code || len(objects) != count {
		c.t.Fatalf("%v exits with %d and prints %d objects, want %d and %d:\n%s%s",
			c.Cmd.Args[1:], got, len(objects), code, count, c.out.String(), c.err.String())
	}
	return objects
}

// wantFailure waits for c, which must exit with code and print one shownFailure whose message has part.
func wantFailure(c *child, code int, part string) {
	c.t.Helper()
	object := wantObjects(c, code, 1)[0]
	if text, _ := object["error"].(string); object["exit_code"] != float64(code) || !strings.Contains(text, part) {
		c.t.Errorf("%v prints %v, want the exit code %d and an error with %q", c.Cmd.Args[1:], object, code, part)
	}
}

func TestJSONIsOneObjectWhenAServerIsDownOrTheFileIsBad(t *testing.T) {
	t.Parallel()
	m, k := sandbox.SharedMySQL(t), sandbox.SharedKafka(t)
	db, topic, down := m.NewDatabase(t), k.NewTopic(t, 1, nil), sandbox.ReserveAddr(t)
	mysqlExec(t, m, "GRANT ALL ON "+db+".* TO relay", "CREATE TABLE "+db+".o "+outboxColumns,
		"INSERT INTO "+db+".o (aggregate_type, aggregate_id, event_type, payload) "+
			"VALUES ('a', 'b', 'e', '{}'), ('a', NULL, 'e', '{}')")
	s := newSite(t, fmt.Sprintf(`source: {address: %q, user: relay, password: relay, start: snapshot}
tables: [{table: %s.o, topic: %s}]
kafka: {brokers: %q}
poison: {policy: dead_letter, topic: %s}
`, m.Addr(), db, topic, k.Addrs()[0], k.NewTopic(t, 1, nil)))
	bad := s.write("bad.yaml", "tables: [")
	store := []string{"--set=checkpoint.store=mysql", "--set=checkpoint.table=" + db + ".checkpoints"}
	s.exits(0, append([]string{"run", "--until-caught-up"}, store...)...) // the second row becomes a dead letter

	eachJSONCommand(t, db+".o", topic, func(t *testing.T, name string, args []string) {
		own := site{t: t, dir: s.dir}
		start := func(flag string) *child { return own.start(slices.Concat(args, store, []string{flag, "--json"})...) }

		wantFailure(start("--config="+bad), exitConfiguration, "bad.yaml")
		wantObjects(start("--set=source.address="+down), jsonCommands[name].mysqlDown, 1)
		wantObjects(start("--set=kafka.brokers="+down), jsonCommands[name].kafkaDown, 1)
	})
}

func TestJSONIsOneObjectAfterAUsageError(t *testing.T) {
	t.Parallel()
	eachJSONCommand(t, "a.b", "c", func(t *testing.T, _ string, args []string) {
		wantFailure(newEmptySite(t).start(append(args, "--no-such-flag", "--json")...), exitUsage, "--no-such-flag")
	})
}

func TestJSONIsOneObjectAfterASignal(t *testing.T) {
	t.Parallel()
	// status has no handler of its own, verify handles the signal, and check would report what the signal has cut short.
	for command, setting := range map[string]string{
		"status": "http.address", "verify": "source.address", "check": "source.address",
	} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			silent, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
			sandbox.Require(t, err)
			defer silent.Close()
			c := siteWithoutServers(t, "").start(command, "--json", "--set="+setting+"="+silent.Addr().String())
			waiting, err := silent.Accept()
			sandbox.Require(t, err)
			defer waiting.Close()

			c.stop()
			wantFailure(c, exitUnproved, "signal")
		})
	}
}

// siteWithoutServers has a valid configuration whose servers are down. sources replaces its only source, unless empty.
func siteWithoutServers(t *testing.T, sources string) *site {
	t.Helper()
	down := sandbox.ReserveAddr(t)
	source := strings.ReplaceAll(cmp.Or(sources, "source: {LOGIN}"), "LOGIN",
		fmt.Sprintf("address: %q, user: relay, password: relay, start: latest", down))
	return newSite(t, fmt.Sprintf("%s\ntables: [{table: a.b}]\nkafka: {brokers: %q}\n", source, down))
}

func TestEachSourceThatFailsHasItsOwnObject(t *testing.T) {
	t.Parallel()
	s := siteWithoutServers(t, "sources: [{name: east, LOGIN}, {name: west, LOGIN, tables: [{table: c.d}]}]")
	want := []string{relayName(t) + "-east", relayName(t) + "-west"}

	for i, object := range wantObjects(s.start("verify", "--json"), exitUnproved, 2) {
		if object["source"] != want[i] || object["error"] == nil {
			t.Errorf("verify prints %v, want a failure of %s", object, want[i])
		}
	}

	c := s.start("checkpoint", "show", "--json")
	var list []shownFailure
	if c.wait() != exitFailure || json.Unmarshal([]byte(c.out.String()), &list) != nil ||
		!slices.EqualFunc(list, want, func(f shownFailure, name string) bool { return f.Source == name }) {
		t.Errorf("checkpoint show exits with %d, and prints %s", c.ExitCode(), c.out.String())
	}
}

func TestStatusTellsAStoppedRelayFromOneThatItCannotAsk(t *testing.T) {
	t.Parallel()
	s := siteWithoutServers(t, "")
	refusing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/healthz" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer refusing.Close()
	there := "--set=http.address=" + refusing.Listener.Addr().String()

	wantFailure(s.start("status", "--json"), exitFailure, "no relay runs")
	wantFailure(s.start("status", "--json", there), exitUnproved, "refuses")
	wantFailure(s.start("status", "--json", "--live"), exitFailure, "no relay runs")
	if got := wantObjects(s.start("status", "--json", "--live", there), exitOK, 1)[0]; got["alive"] != true {
		t.Errorf("status --live prints %v", got)
	}
}

func TestAsksForJSON(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]bool{
		"verify": false, "verify --json": true, "verify --json=true": true, "verify --json --json=false": false,
		"verify --json=maybe": true, "trace -- --json": false, "trace --json -- 1": true,
	} {
		if got := asksForJSON(strings.Fields(line)); got != want {
			t.Errorf("%s: got %t", line, got)
		}
	}
}
