package compat

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

// build is a source tree and its binary.
type build struct{ name, dir, binary string }

var (
	// first has no kit, polling, marking or verify.
	first = &build{name: "ad8ce14"}
	// second has no audit, stalls or possible losses.
	second = &build{name: "cc894eb"}
	// third has no rule history or updated rows.
	third = &build{name: "41f3059"}
	// fourth does not follow renames, and stores no skipped rows, incidents or topic ids.
	fourth = &build{name: "99215fc"}
	// fifth has no delayed delete, and stores no early deletions or highest ids.
	fifth = &build{name: "7a3a734"}
	// sixth stores no topics on brokers without topic ids.
	sixth = &build{name: "ebf2b73"}
	// seventh stores no offsets, permits or repaired dead letters.
	seventh = &build{name: "2c72013"}
	// eighth stores no size limits in permits, no trail of skipped ids, and no discarded events or resolved saga steps.
	eighth = &build{name: "c2c863f"}
	// ninth does not store that a participant has also acted on a saga step that was resolved by hand.
	ninth = &build{name: "dc60254"}
	// tenth does not store the codes of the open problems.
	tenth    = &build{name: "3e36b524"}
	eleventh = &build{name: "445f7600"}

	history = []*build{first, second, third, fourth, fifth, sixth, seventh, eighth, ninth, tenth, eleventh}
	latest  = history[len(history)-1]
	current = &build{name: "current", dir: "../../.."}

	// releases are those of history that this run builds and tests.
	releases = history
)

func TestMain(m *testing.M) {
	flag.Func("release", "test only this list of releases: commits, first or latest", chooseReleases)
	flag.Parse()
	if !sandbox.MainHasServers("^Test") {
		return
	}
	if err := prepare(context.Background()); err != nil {
		panic(err)
	}
	m.Run()
}

func chooseReleases(list string) error {
	named := map[string]*build{"first": first, "latest": latest}
	for _, b := range history {
		named[b.name] = b
	}
	chosen := map[*build]bool{}
	for name := range strings.FieldsSeq(strings.ReplaceAll(list, ",", " ")) {
		if named[name] == nil {
			return fmt.Errorf("%q is not a release; choose from %q", name, slices.Sorted(maps.Keys(named)))
		}
		chosen[named[name]] = true
	}
	if len(chosen) == 0 {
		return errors.New("it names no release")
	}
	releases = slices.DeleteFunc(slices.Clone(history), func(b *build) bool { return !chosen[b] })
	return nil
}

func prepare(ctx context.Context) (err error) {
	if latest.name != sandbox.LatestRelease {
		return fmt.Errorf("history ends with %s, but sandbox.LatestRelease is %s", latest.name, sandbox.LatestRelease)
	}
	if current.binary, err = sandbox.Relay(ctx, sandbox.Build{}); err != nil {
		return err
	}
	for _, b := range releases {
		if b.dir, err = sandbox.ReleaseSource(ctx, b.name); err != nil {
			return err
		}
		if b.binary, err = sandbox.ReleaseBinary(ctx, b.name); err != nil {
			return err
		}
	}
	return nil
}

// atLeast reports whether b is oldest or a later build.
func (b *build) atLeast(oldest *build) bool {
	return b == current || slices.Index(history, b) >= slices.Index(history, oldest)
}

// upgradePath returns the builds that take turns in a test of the upgrade from b. Only latest supports a rollback, so
// only its path continues with a rollback and a second upgrade.
func (b *build) upgradePath() []*build {
	if b == latest {
		return []*build{b, current, b, current}
	}
	return []*build{b, current}
}

// since returns the releases of this run from oldest on. It skips the test if there is none.
func since(t *testing.T, oldest *build) []*build {
	t.Helper()
	for i, b := range releases {
		if b.atLeast(oldest) {
			return slices.Clone(releases[i:])
		}
	}
	t.Skipf("the test needs release %s or a later one", oldest.name)
	return nil
}

// need skips the test if this run leaves out that release.
func need(t *testing.T, released *build) {
	t.Helper()
	if !slices.Contains(releases, released) {
		t.Skipf("the test needs release %s", released.name)
	}
}

// eachDirection runs a parallel subtest for the upgrade from each release since oldest, and for the rollback to latest.
func eachDirection(t *testing.T, oldest *build, test func(t *testing.T, from, to *build)) {
	type direction struct{ from, to *build }
	for _, released := range since(t, oldest) {
		directions := []direction{{released, current}}
		if released == latest {
			directions = append(directions, direction{current, latest})
		}
		for _, c := range directions {
			t.Run(c.from.name+" to "+c.to.name, func(t *testing.T) {
				t.Parallel()
				test(t, c.from, c.to)
			})
		}
	}
}

// eachDirectionAndStore is eachDirection with a parallel subtest for each checkpoint store. store is a --set flag.
func eachDirectionAndStore(t *testing.T, oldest *build, test func(t *testing.T, from, to *build, store string)) {
	eachDirection(t, oldest, func(t *testing.T, from, to *build) {
		for _, kind := range stores {
			t.Run(kind, func(t *testing.T) {
				t.Parallel()
				test(t, from, to, "--set=checkpoint.store="+kind)
			})
		}
	})
}

// eachRelease runs a parallel subtest for each release.
func eachRelease(t *testing.T, test func(t *testing.T, released *build)) {
	for _, released := range releases {
		t.Run(released.name, func(t *testing.T) {
			t.Parallel()
			test(t, released)
		})
	}
}

// output runs a program in dir and returns its standard output, also if it fails.
func output(dir, program string, args ...string) (string, error) {
	var stderr bytes.Buffer
	limit := 3 * time.Minute
	if program == "go" {
		limit = 20 * time.Minute
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGQUIT) } // prints where it hangs
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s %q: %w\n%s%s", program, args, err, out, &stderr)
	}
	return string(out), err
}

func run(t *testing.T, dir, program string, args ...string) string {
	t.Helper()
	out, err := output(dir, program, args...)
	must(t, err)
	return out
}

// runProgram builds a program of testdata with the packages of b, and returns its output.
func runProgram(t *testing.T, b *build, program string, args ...string) string {
	t.Helper()
	file, err := filepath.Abs(filepath.Join("testdata", program, "main.go"))
	must(t, err)
	return run(t, b.dir, "go", append([]string{"run", file}, args...)...)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// surface is a set of facts that users can rely on, one line each.
type surface map[string]bool

func (s surface) add(parts ...any) { s[fmt.Sprintln(parts...)] = true }

// wantKept fails for each fact of a release that no longer holds. It also fails with fewer than least facts.
func wantKept(t *testing.T, of []*build, least int, collect func(*build, surface)) {
	t.Helper()
	facts := map[*build]surface{}
	for _, b := range slices.Concat(of, []*build{current}) {
		facts[b] = surface{}
		collect(b, facts[b])
	}
	for _, released := range of {
		before := facts[released]
		if len(before) < least {
			t.Fatalf("found %d facts about %s, want at least %d", len(before), released.name, least)
		}
		t.Logf("compared %d facts about %s", len(before), released.name)
		for _, fact := range slices.Sorted(maps.Keys(before)) {
			if !facts[current][fact] {
				t.Errorf("removed or changed since %s: %s", released.name, fact)
			}
		}
	}
}
