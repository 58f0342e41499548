package main

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/moby/patternmatcher"
	"github.com/moby/patternmatcher/ignorefile"

	"outbox-relay/internal/testkit/sandbox"
)

// The test selects files with Docker's own pattern matcher, so it needs no container engine.
//
//tier:long
func TestTheDockerContextCompiles(t *testing.T) {
	t.Parallel()
	sandbox.NeedServers(t)
	root, dir := os.DirFS("../.."), t.TempDir()
	file, err := root.Open(".dockerignore")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	patterns, err := ignorefile.ReadAll(file)
	if err != nil {
		t.Fatal(err)
	}
	matcher, err := patternmatcher.New(patterns)
	if err != nil {
		t.Fatal(err)
	}
	err = fs.WalkDir(root, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		if ignored, err := matcher.MatchesOrParentMatches(path); ignored || err != nil {
			return err
		}
		data, err := fs.ReadFile(root, path)
		if err != nil {
			return err
		}
		if err := os.MkdirAll(filepath.Join(dir, filepath.Dir(path)), 0o755); err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(dir, path), data, 0o644)
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"LICENSE", "tools/go.sum", "tools/release/main.go"} {
		if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
			t.Errorf("the context lacks a source of the licence notices: %v", err)
		}
	}
	build := exec.CommandContext(t.Context(), "go", "build", "-o", "outbox-relay", "./cmd/outbox-relay")
	build.Dir = dir
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}
}
