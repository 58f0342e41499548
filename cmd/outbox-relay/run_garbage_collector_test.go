package main

import (
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

func TestTheCollectorsLimitFollowsTheLiveData(t *testing.T) {
	t.Parallel()
	const child = "TEST_COLLECTOR_CHILD"
	if os.Getenv(child) == "" { // the limit belongs to the process
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), child+"=1")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v:\n%s", err, out)
		}
		return
	}
	const limit = 64 << 20
	afterCollection := func() int64 {
		runtime.GC()
		return debug.SetMemoryLimit(-1)
	}
	keepRoomForGarbage(limit)
	live := make([]byte, limit)
	sandbox.Eventually(t, "the limit to rise", func() bool { return afterCollection() > limit+garbageRoom })
	runtime.KeepAlive(live)
	sandbox.Eventually(t, "the limit to return", func() bool { return afterCollection() == limit })
}
