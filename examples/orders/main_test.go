package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"outbox-relay/examples/orders/internal/lab"
	"outbox-relay/internal/testkit/sandbox"
)

var (
	backlog     = flag.Int("backlog", 100_000, "events in the backlog scenario")
	orders      = flag.Int("orders", 150, "orders in TestRandomKills")
	kills       = flag.Int("kills", 10, "kills in TestRandomKills")
	seed        = flag.Uint64("seed", 1, "seed of TestRandomKills")
	screenshots = flag.String("screenshots", "", "directory for the screenshots of the page")
)

// shared serves all tests, one at a time, because they kill its processes.
var shared *lab.System

func TestMain(m *testing.M) {
	if os.Getenv(lab.ServiceVariable) != "" {
		main()
		return
	}
	m.Run()
	if shared != nil {
		shared.Close()
	}
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

func system(tb testing.TB) *lab.System {
	tb.Helper()
	sandbox.NeedServers(tb)
	if shared == nil {
		var err error
		shared, err = lab.Start(context.Background(), func(line string) { fmt.Println(line) })
		must(tb, err)
		shared.Backlog = *backlog
	}
	return shared
}

func newRun(tb testing.TB) *lab.Run {
	tb.Helper()
	s := system(tb)
	tb.Cleanup(func() {
		if tb.Failed() {
			logs, _ := filepath.Glob(filepath.Join(s.Dir, "*.log"))
			for _, path := range logs {
				text, _ := os.ReadFile(path)
				tb.Logf("the end of %s:\n%s", filepath.Base(path), text[max(0, len(text)-1000):])
			}
		}
	})
	run, err := s.NewRun(tb.Context())
	must(tb, err)
	return run
}
