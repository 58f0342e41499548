package sandbox_test

import (
	"flag"
	"os"
	"strconv"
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
