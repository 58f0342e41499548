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
	if got := afterCollection(); got >= 2*limit {
		t.Errorf("a buffer of %d bytes raised the limit to %d", limit, got)
	}
	runtime.KeepAlive(live)
	sandbox.Eventually(t, "the limit to return", func() bool { return afterCollection() == limit })

	pointers := make([]*byte, limit/8)
	sandbox.Eventually(t, "data with pointers to get more room", func() bool { return afterCollection() > 3*limit })
	runtime.KeepAlive(pointers)
}
