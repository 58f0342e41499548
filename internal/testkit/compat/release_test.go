package compat

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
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
	third   = &build{name: "41f3059"}
	latest  = &build{name: "99215fc"}
	history = []*build{first, second, third, latest}
	current = &build{name: "current", dir: "../../.."}

	// releases are those of history that this run builds and tests.
	releases    = history
	onlyRelease = flag.String("release", "", "test only the release with this commit, such as "+latest.name)
)

func TestMain(m *testing.M) {
	flag.Parse()
	if testing.Short() {
		fmt.Println("skipped:", sandbox.ErrShort)
		return
	}
	if *onlyRelease != "" {
		i := slices.IndexFunc(history, func(b *build) bool { return b.name == *onlyRelease })
		if i < 0 {
			fmt.Fprintf(os.Stderr, "%q is not a release; the latest is %s\n", *onlyRelease, latest.name)
			os.Exit(2)
		}
		releases = history[i : i+1]
	}
	dir, err := os.MkdirTemp("", "outbox-relay-compat-")
	if err == nil {
		defer os.RemoveAll(dir)
		err = prepare(dir)
	}
	if err != nil {
		panic(err)
	}
	m.Run()
}

func prepare(dir string) (err error) {
	if current.binary, err = sandbox.Relay(context.Background(), sandbox.Build{NoPGO: true}); err != nil {
		return err
	}
	var steps [][]string
	for _, b := range releases {
		b.dir = filepath.Join(dir, b.name+"-source")
		steps = append(steps,
			[]string{current.dir, "git", "archive", "--prefix=" + b.name + "-source/", "-o", b.dir + ".tar", b.name},
			[]string{dir, "tar", "-xf", b.dir + ".tar"})
		b.binary = filepath.Join(dir, b.name)
		steps = append(steps,
			[]string{b.dir, "go", "build", "-trimpath", "-pgo=off", "-ldflags=-w", "-o", b.binary, "./cmd/outbox-relay"})
	}
	for _, step := range steps {
		if _, err := output(step[0], step[1], step[2:]...); err != nil {
			return err
		}
	}
	return nil
}

// since returns the releases of this run from oldest on. It skips the test if there is none.
func since(t *testing.T, oldest *build) []*build {
	t.Helper()
	for i, b := range releases {
		if slices.Index(history, b) >= slices.Index(history, oldest) {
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

// eachDirection runs a parallel subtest for the upgrade from each release since oldest, and for the rollback to it.
func eachDirection(t *testing.T, oldest *build, test func(t *testing.T, from, to *build)) {
	for _, released := range since(t, oldest) {
		for _, c := range []struct{ from, to *build }{{released, current}, {current, released}} {
			t.Run(c.from.name+" to "+c.to.name, func(t *testing.T) {
				t.Parallel()
				test(t, c.from, c.to)
			})
		}
	}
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
	dir, path := "", "./testdata/"+program
	if b != current { // in testdata, the program is no package of the release for the other tests
		dir = b.dir
		must(t, os.CopyFS(filepath.Join(dir, path), os.DirFS(path)))
	}
	return run(t, dir, "go", append([]string{"run", "-trimpath", path}, args...)...)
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
