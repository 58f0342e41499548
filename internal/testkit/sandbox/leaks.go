package sandbox

import (
	"fmt"
	"os"
	"runtime/pprof"
	"strings"
)

// RunAndCheckLeaks is m.Run for a TestMain. If the tests pass but have leaked a goroutine, it prints the stacks and
// exits with 1.
func RunAndCheckLeaks(m interface{ Run() int }) {
	if m.Run() != 0 {
		return
	}
	if stacks := leakedGoroutines(); stacks != "" {
		fmt.Fprintf(os.Stderr, "FAIL: the tests have left goroutines that are blocked for ever\n%s", stacks)
		os.Exit(1)
	}
}

// leakedGoroutines returns the stacks of the goroutines that wait for a channel or a lock which no running goroutine
// can reach, or "" if there are none. The garbage collector proves that, so a goroutine that is merely slow to end is
// never reported. Neither is one that waits for a timer or a socket.
func leakedGoroutines() string {
	var stacks strings.Builder
	profile := pprof.Lookup("goroutineleak")
	if err := profile.WriteTo(&stacks, 1); err != nil { // this runs the search, which Count does not
		panic(err)
	}
	if profile.Count() == 0 {
		return ""
	}
	return stacks.String()
}
