package sandbox_test

import (
	"flag"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

// setShort sets -short until the test ends. Tests that call it are not parallel.
func setShort(t *testing.T, short bool) {
	t.Helper()
	before := testing.Short()
	sandbox.Require(t, flag.Set("test.short", strconv.FormatBool(short)))
	t.Cleanup(func() { sandbox.Require(t, flag.Set("test.short", strconv.FormatBool(before))) })
}

func TestShortSkipsAndLeavesTheCacheEmpty(t *testing.T) {
	onlyPrograms(t)
	setShort(t, true)
	t.Setenv("TEST_REQUIRE_TOOLS", "1")
	wantSkipsAndAnEmptyCache(t)
}

func TestPlainGoTestSkipsAndLeavesTheCacheEmpty(t *testing.T) {
	onlyPrograms(t)
	t.Setenv("TEST_SERVERS", "")
	t.Setenv("TEST_REQUIRE_TOOLS", "")
	wantSkipsAndAnEmptyCache(t)
}

func wantSkipsAndAnEmptyCache(t *testing.T) {
	ctx := t.Context()
	for name, use := range map[string]func(sandbox.TB){
		"SharedMySQL":     func(tb sandbox.TB) { sandbox.SharedMySQL(tb) },
		"SharedKafka":     func(tb sandbox.TB) { sandbox.SharedKafka(tb) },
		"Flavor.Shared":   func(tb sandbox.TB) { sandbox.MariaDB11.Shared(tb) },
		"RunMySQL":        func(tb sandbox.TB) { sandbox.RunMySQL(tb, sandbox.MySQLOptions{}) },
		"RunKafka":        func(tb sandbox.TB) { sandbox.RunKafka(tb, sandbox.KafkaOptions{}) },
		"RunGroup":        func(tb sandbox.TB) { sandbox.RunGroup(tb, 3, sandbox.MySQLOptions{}) },
		"RunGalera":       func(tb sandbox.TB) { sandbox.RunGalera(tb, sandbox.GaleraOptions{Nodes: 3}) },
		"RunRegistry":     func(tb sandbox.TB) { sandbox.RunRegistry(tb) },
		"Program":         func(tb sandbox.TB) { sandbox.Program(tb, "helm") },
		"KafkaTool":       func(tb sandbox.TB) { sandbox.KafkaTool(tb, "kafka-topics") },
		"ConfluentPython": func(tb sandbox.TB) { sandbox.ConfluentPython(tb) },
		"GoBuild":         func(tb sandbox.TB) { sandbox.Require(tb, sandbox.GoBuild(ctx, os.DevNull, ".")) },
		"Relay":           func(tb sandbox.TB) { sandbox.Require(tb, errorOf(sandbox.Relay(ctx, sandbox.Build{}))) },
		"MySQLClient":     func(tb sandbox.TB) { sandbox.Require(tb, errorOf(sandbox.MySQLClient(ctx, "mysql"))) },
		"ReleaseBinary": func(tb sandbox.TB) {
			sandbox.Require(tb, errorOf(sandbox.ReleaseBinary(ctx, sandbox.LatestRelease)))
		},
		"StartMySQL": func(tb sandbox.TB) {
			sandbox.Require(tb, errorOf(sandbox.StartMySQL(ctx, sandbox.MySQLOptions{})))
		},
		"StartKafka": func(tb sandbox.TB) {
			sandbox.Require(tb, errorOf(sandbox.StartKafka(ctx, sandbox.KafkaOptions{})))
		},
		"ConnectCommand": func(tb sandbox.TB) {
			sandbox.Require(tb, errorOf(sandbox.ConnectCommand(ctx, func(string) {}, "worker", "connector")))
		},
	} {
		t.Run(name, func(t *testing.T) {
			use(t)
			t.Error("the test was not skipped")
		})
	}
	sandbox.RunProxy(t, sandbox.ReserveAddr(t))
	if entries, err := os.ReadDir(os.Getenv("OUTBOX_RELAY_CACHE")); err != nil || len(entries) > 0 {
		t.Errorf("the cache has %v: %v", entries, err)
	}
}

func errorOf[T any](_ T, err error) error { return err }

func TestWhoGetsServers(t *testing.T) {
	if !sandbox.ProgramHasServers() {
		t.Error("a program such as the demo gets no servers")
	}

	const command = "run: TEST_SERVERS=1 go test -C "
	for _, c := range []struct {
		servers, require string
		short            bool
		want             string
	}{
		{want: "skip"},
		{servers: "0", want: "skip"},
		{servers: "1", want: "run"},
		{servers: "1", require: "1", want: "run"},
		{require: "1", want: "fail"},
		{short: true, want: "skip"},
		{short: true, servers: "1", want: "skip"},
		{short: true, require: "1", want: "skip"},
	} {
		t.Setenv("TEST_SERVERS", c.servers)
		t.Setenv("TEST_REQUIRE_TOOLS", c.require)
		setShort(t, c.short)

		ofTest := &outcome{T: t, got: "run"}
		sandbox.NeedServers(ofTest)

		for who, o := range map[string]*outcome{"a test": ofTest, "TestMain": outcomeOfMain(t)} {
			if o.got != c.want || strings.Contains(o.message, command) != (c.want != "run") {
				t.Errorf("%+v: %s got %q, with the message %q", c, who, o.got, o.message)
			}
		}
	}
}

func outcomeOfMain(t *testing.T) *outcome {
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.short="+strconv.FormatBool(testing.Short()))
	cmd.Env = append(os.Environ(), "SANDBOX_TEST_ROLE=main")
	out, err := cmd.Output()

	o := &outcome{got: "skip", message: string(out)}
	if err != nil {
		o.got = "fail"
	} else if o.message == "the examples run\n" {
		o.got = "run"
	}
	return o
}

func TestASkipSelectsOnlyItsTest(t *testing.T) {
	for name, want := range map[string]string{
		"TestCase":          `-run '^TestCase$'`,
		"TestCase/8.0/(V7)": `-run '^TestCase$/^8\.0$/^\(V7\)$'`,
		"BenchmarkInbox":    `-run '^$' -bench '^BenchmarkInbox$'`,
	} {
		if got := sandbox.SelectionOf(name); got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}
