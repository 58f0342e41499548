package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/testkit/sandbox"
)

const someUUID = "3e11fa47-71ca-11e1-9e33-c80aa9429562"

// exits runs a command, checks its exit code and returns all its output.
func (s *site) exits(code int, args ...string) string {
	s.t.Helper()
	c := s.start(args...)
	if got := c.wait(); got != code {
		s.t.Fatalf("%q: exit code %d, want %d:\n%s%s", args, got, code, c.out.String(), c.err.String())
	}
	return c.out.String() + c.err.String()
}

// pasteAfter runs the command that follows marker in text, as an operator would paste it into a shell.
func (s *site) pasteAfter(text, marker string) {
	s.t.Helper()
	_, command, found := strings.Cut(text, marker)
	if !found {
		s.t.Fatalf("no %q in:\n%s", marker, text)
	}
	command, _, _ = strings.Cut(command, "\n")
	bin := s.t.TempDir()
	if err := os.Symlink(os.Args[0], filepath.Join(bin, "outbox-relay")); err != nil {
		s.t.Fatal(err)
	}
	sh := exec.CommandContext(s.t.Context(), "sh", "-c", command)
	sh.Dir, sh.Env = s.dir, append(os.Environ(), childVariable+"=1", "PATH="+bin+":"+os.Getenv("PATH"))
	if out, err := sh.CombinedOutput(); err != nil {
		s.t.Fatalf("%s: %v\n%s", command, err, out)
	}
}

func (s *site) wantPosition(set string, flags ...string) {
	s.t.Helper()
	shown := s.exits(0, append([]string{"checkpoint", "show", "--json"}, flags...)...)
	holds(s.t, shown, []string{fmt.Sprintf(`"gtid_set": %q`, set)})
}

// offlineSite has a checkpoint at someUUID:1-7 and no servers.
func offlineSite(t *testing.T, flags ...string) *site {
	t.Helper()
	s := newSite(t, rules(nothingListens, nothingListens, "app.o", ""))
	s.exits(0, append([]string{"checkpoint", "set", someUUID + ":1-7", "--offline"}, flags...)...)
	return s
}

func TestDryRunWarnsOfAWrongPositionAndWritesNothing(t *testing.T) {
	t.Parallel()
	m := sandbox.SharedMySQL(t)
	s := newSite(t, rules(m.Addr(), nothingListens, m.NewDatabase(t)+".o", ""))
	uuid := query(t, m, "SELECT @@server_uuid")
	s.exits(0, "checkpoint", "set", uuid+":1")
	for set, warning := range map[string]string{
		"":                   "an empty position publishes everything",
		uuid + ":5":          "did you mean " + uuid + ":1-5?",
		uuid + ":1-90000000": "not executed on " + m.Addr(),
	} {
		holds(t, s.exits(0, "checkpoint", "set", set, "--dry-run"),
			[]string{"previous position: " + uuid + ":1\n", warning, "nothing was changed"})
	}
	holds(t, s.exits(0, "checkpoint", "reset", "--dry-run"), []string{"will never be published", "nothing was changed"})
	s.wantPosition(uuid + ":1")
}

func TestThePrintedUndoCommandRestoresThePosition(t *testing.T) {
	t.Parallel()
	const path = "--set=checkpoint.path=o'brien; x"
	s := offlineSite(t, path)
	for _, change := range [][]string{{"checkpoint", "set", ""}, {"checkpoint", "reset"}} {
		out := s.exits(0, append(change, path, "--offline", "--set=source.password=s3cret")...)
		if strings.Contains(out, "s3cret") {
			t.Errorf("the password is printed:\n%s", out)
		}
		s.pasteAfter(out, "undo with: ")
		s.wantPosition(someUUID+":1-7", path)
	}
}

func TestUndoDoesNotMoveAStdoutPositionToKafkaRuns(t *testing.T) {
	t.Parallel()
	s := offlineSite(t, "--sink=stdout")
	holds(t, s.exits(0, "checkpoint", "show"), []string{"stdout runs only"})
	out := s.exits(0, "checkpoint", "set", someUUID+":1-3", "--offline")
	holds(t, s.exits(1, "checkpoint", "show", "--sink=stdout"), []string{"no checkpoint"})
	s.pasteAfter(out, "undo with: ")
	holds(t, s.exits(1, "checkpoint", "show", "--sink=kafka"), []string{"no checkpoint"})
	s.wantPosition(someUUID+":1-7", "--sink=stdout")
}

func TestAdviceForABrokenCheckpointFileRestoresThePosition(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(string) error{
		"truncated": func(path string) error { return os.Truncate(path, 40) },
		"empty":     func(path string) error { return os.Truncate(path, 0) },
		"garbage":   func(path string) error { return os.WriteFile(path, []byte("\xff\x01"), 0o600) },
		"deleted":   os.Remove,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const file = "My Data; x"
			const path = "--set=checkpoint.path=" + file
			s := offlineSite(t, path)
			if err := damage(filepath.Join(s.dir, file)); err != nil {
				t.Fatal(err)
			}
			s.pasteAfter(s.exits(1, "run", path), "with: ")
			s.wantPosition(someUUID+":1-7", path)
		})
	}
}

func TestADamagedCheckpointWithoutBackupNeedsNoReset(t *testing.T) {
	t.Parallel()
	s := newSite(t, rules(sandbox.SharedMySQL(t).Addr(), nothingListens, "app.o", ""))
	s.write(filepath.Base(s.checkpoint()), `{"format": "outbox`)
	s.pasteAfter(s.exits(1, "run"), "with: ")
	s.wantPosition("")
}

func TestSetWithoutAReadableCheckpointIsAPossibleLoss(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(*site){
		"none":        func(*site) {},
		"damaged":     func(s *site) { s.write(filepath.Base(s.checkpoint()), `{"format": "outbox`) },
		"missing":     func(s *site) { s.write(filepath.Base(s.checkpoint())+".backup", "") },
		"stdout only": func(s *site) { s.exits(0, "checkpoint", "set", someUUID+":1-7", "--offline", "--sink=stdout") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, rules(nothingListens, nothingListens, "app.o", ""))
			prepare(s)
			holds(t, s.exits(0, "checkpoint", "set", someUUID+":1-7", "--offline"), []string{"records a possible loss"})
			holds(t, s.exits(0, "checkpoint", "show", "--sink=kafka"), []string{"may be missing", "verify --since 1970"})
		})
	}
}

func TestResetWarnsOfWhatEachStartLeavesOut(t *testing.T) {
	t.Parallel()
	s := offlineSite(t)
	for start, rows := range map[string]string{
		"earliest": "in purged", "snapshot": "that are deleted", "1h": "from before",
	} {
		holds(t, s.exits(0, "checkpoint", "reset", "--offline", "--dry-run", "--set=source.start="+start),
			[]string{"warning: unpublished rows " + rows, "will never be published"})
	}
}

func TestADanglingLinkIsNotAFirstStart(t *testing.T) {
	t.Parallel()
	s := newSite(t, rules(nothingListens, nothingListens, "app.o", ""))
	if err := os.Symlink("unmounted/checkpoint", s.checkpoint()); err != nil {
		t.Fatal(err)
	}
	holds(t, s.exits(1, "checkpoint", "show"), []string{"is missing", "unmounted/checkpoint"})
}

func TestShowEscapesControlCharacters(t *testing.T) {
	t.Parallel()
	const name = "app.\x1b[2J\nx"
	var b strings.Builder
	s := shownCheckpoint{Tables: []string{name}, Snapshot: checkpoint.NewSnapshot([]string{name}, time.Now())}
	if err := printStored(&b, &s, time.Now()); err != nil {
		t.Fatal(err)
	}
	holds(t, b.String(), []string{`app.\x1b[2J\nx`, `app.\x1b[2J\nx`})
}
