// Package instructions counts the machine instructions of one more turn of a benchmark. So a test finds a regression on
// any machine, however busy. The counts come from valgrind's cachegrind, which starts in less than half the time of
// callgrind. A test skips without valgrind, and on other processors than its bounds are for. With TEST_REQUIRE_TOOLS
// set, a missing valgrind fails it.
package instructions

import (
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"testing"
)

// counted is about how many instructions a count goes over: many more than what the runtime does aside, a second or two under valgrind.
const counted = 30_000_000

// Bound is a benchmark of the calling package with the most instructions that one of its turns may take.
type Bound struct {
	Benchmark string // with the names of sub-benchmarks behind slashes
	Most      float64
	Of        int // things in a turn, of which Most is for one; 0 is 1
}

// Check fails the test for every benchmark that takes more than its bound, and for one that takes less than half, since such a bound finds nothing.
func Check(t *testing.T, bounds ...Bound) {
	t.Helper()
	if race {
		t.Skip("valgrind cannot run what the race detector has built")
	}
	if runtime.GOARCH != "amd64" {
		t.Skip("the bounds are of amd64")
	}
	valgrind, err := exec.LookPath("valgrind")
	if err != nil {
		if os.Getenv("TEST_REQUIRE_TOOLS") != "" {
			t.Fatal("valgrind is required to count instructions: ", err)
		}
		t.Skip("valgrind, which counts instructions, is not installed: ", err)
	}
	for _, b := range bounds {
		of := float64(max(b.Of, 1))
		turns := int(math.Ceil(counted / (b.Most * of)))
		warmUp := min(10, turns)

		// The beginning of the program and of the benchmark is the same in both runs.
		more := count(t, valgrind, b.Benchmark, warmUp+turns) - count(t, valgrind, b.Benchmark, warmUp)
		got := float64(more) / float64(turns) / of
		t.Logf("%s: %.0f instructions, of at most %.0f", b.Benchmark, got, b.Most)
		switch {
		case got > b.Most:
			t.Errorf("%s takes %.0f instructions, more than %.0f: find out why, and let the bound follow only if it must be so", b.Benchmark, got, b.Most)
		case got < b.Most/2:
			t.Errorf("%s takes %.0f instructions, less than half of %.0f: a bound that far away finds nothing", b.Benchmark, got, b.Most)
		}
	}
}

var executed = regexp.MustCompile(`I +refs: +([\d,]+)`)

// count runs a benchmark alone in this test's program and gives the instructions of the whole.
func count(t *testing.T, valgrind, benchmark string, turns int) int64 {
	t.Helper()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	levels := strings.Split(benchmark, "/")
	for i, l := range levels {
		levels[i] = "^" + regexp.QuoteMeta(l) + "$"
	}
	dir := t.TempDir()
	cmd := exec.CommandContext(t.Context(), valgrind, "--tool=cachegrind", "--cache-sim=no",
		"--cachegrind-out-file="+filepath.Join(dir, "out"), program,
		"-test.run=^$", "-test.bench="+strings.Join(levels, "/"), "-test.benchtime="+strconv.Itoa(turns)+"x", "-test.cpu=1")
	// The signals that preempt goroutines would make the count vary. So would the memory profiler, which records the
	// stacks of allocations that it picks at random.
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1", "GOGC=off", "GODEBUG=asyncpreemptoff=1,memprofilerate=0",
		"GOCOVERDIR="+dir)
	out, err := cmd.CombinedOutput()
	m := executed.FindSubmatch(out)
	if err != nil || m == nil || !strings.Contains(string(out), "ns/op") {
		t.Fatalf("valgrind of %s: %v\n%s", benchmark, err, out)
	}
	n, err := strconv.ParseInt(strings.ReplaceAll(string(m[1]), ",", ""), 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return n
}
