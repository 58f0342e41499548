package main

import (
	"runtime"
	"testing"

	"outbox-relay/config"
)

// Not parallel: the number of processors is the process's.
func TestOneProcessorForEachSourceAndAudit(t *testing.T) {
	before := runtime.GOMAXPROCS(4)
	t.Cleanup(func() { runtime.GOMAXPROCS(before) })
	for _, c := range []struct {
		environment   string
		audit         bool
		sources, want int
	}{
		{"", false, 0, 1},
		{"", false, 1, 1},
		{"", false, 3, 3},
		{"", false, 20, 4},
		{"2", false, 1, 4},
		{"", true, 0, 2},
		{"", true, 3, 4},
	} {
		runtime.GOMAXPROCS(4)
		t.Setenv("GOMAXPROCS", c.environment)
		limitProcessors(&config.Config{Sources: make([]config.NamedSource, c.sources), Audit: config.Audit{Enabled: c.audit}})
		if got := runtime.GOMAXPROCS(0); got != c.want {
			t.Errorf("%+v: %d processors", c, got)
		}
	}
}
