package sandbox

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"outbox-relay/internal/support/quote"
)

// ErrServersOff is returned by the functions that would start a server, fetch a tool, build a program or read the git
// history. In a test binary all four are off unless TEST_SERVERS=1, and under -short. In other programs they are on.
var ErrServersOff = errors.New("servers, fetched tools, builds and the git history are off")

// NeedServers ends the test, as Require does, if servers are off. The sandbox's functions for tests call it themselves.
// A test needs it only if it starts a server or builds a program in another way, such as in a child process.
func NeedServers(tb TB) {
	tb.Helper()
	if serversOff() {
		Require(tb, ErrServersOff)
	}
}

// MainHasServers is NeedServers for a TestMain, after flag.Parse. If servers are off, it prints how to run the tests
// that match pattern, and the caller must leave them out. Where Require would fail a test, it exits with 1.
func MainHasServers(pattern string) bool {
	run := thisRun()
	if run.hasServers() {
		return true
	}

	message := offMessage("-run " + quote.Shell(pattern))
	if !run.maySkip() {
		fmt.Println("sandbox:", message)
		os.Exit(1)
	}
	fmt.Println("skipped:", message)

	// Go's test cache misses the variables that are read before m.Run, so it would repeat this result under
	// TEST_SERVERS=1. It keeps no result without this log.
	_ = flag.Set("test.testlogfile", "")
	return false
}

// runMode is what decides whether a process gets servers.
type runMode struct {
	test     bool // it is a test binary, or the copy of one that a test has started
	short    bool // -short
	servers  bool // TEST_SERVERS=1
	required bool // TEST_REQUIRE_TOOLS
}

// thisRun reads the environment at each call, so that Go's test cache sees which variables a test depends on.
func thisRun() runMode {
	short := flag.Lookup("test.short") // testing.Short panics before flag.Parse
	return runMode{
		test:     testing.Testing(),
		short:    short != nil && short.Value.String() == "true",
		servers:  os.Getenv("TEST_SERVERS") == "1",
		required: os.Getenv("TEST_REQUIRE_TOOLS") != "",
	}
}

func (r runMode) hasServers() bool { return !r.test || r.servers && !r.short }

// maySkip reports whether a test that gets no servers is skipped. CI fails it, unless -short has asked for the skip.
func (r runMode) maySkip() bool { return r.short || !r.required }

func serversOff() bool { return !thisRun().hasServers() }

// packageDir is the folder in which go test starts the binary. A test may leave it.
var packageDir, _ = os.Getwd()

// offMessage has a command that works in any folder, also for the tests of a nested module.
func offMessage(selection string) string {
	return fmt.Sprintf("%v; run: TEST_SERVERS=1 go test -C %s -timeout 1h %s",
		ErrServersOff, quote.Shell(packageDir), selection)
}

// selectionOf returns the flags of go test that select one test, subtest or benchmark.
func selectionOf(name string) string {
	pattern := quote.Shell("^" + strings.ReplaceAll(regexp.QuoteMeta(name), "/", "$/^") + "$")
	if strings.HasPrefix(name, "Benchmark") {
		return "-run '^$' -bench " + pattern
	}
	return "-run " + pattern
}
