package sandbox

import (
	"errors"
	"flag"
)

// ErrShort is returned under `go test -short` by the functions that would start a server, fetch a tool or build a
// program. Require skips the test for it, also if TEST_REQUIRE_TOOLS is set.
var ErrShort = errors.New("-short leaves out tests that start a server, fetch a tool or build a program")

// SkipIfShort skips the test under `go test -short`. The sandbox's functions for tests call it themselves. A test needs
// it only if it starts a server or builds a program in another way, such as in a child process.
func SkipIfShort(tb TB) {
	tb.Helper()
	if short() {
		Require(tb, ErrShort)
	}
}

// short is testing.Short, which panics in the programs that use the sandbox outside of a test.
func short() bool {
	f := flag.Lookup("test.short")
	return f != nil && f.Value.String() == "true"
}
