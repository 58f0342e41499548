package sandbox

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// LatestRelease is the commit of the newest release.
const LatestRelease = "445f7600"

// ReleaseSource returns a folder with the files of a commit. It is in the cache, so callers must not change it. The
// first call needs a working directory in a clone with that commit.
func ReleaseSource(ctx context.Context, commit string) (string, error) {
	if serversOff() {
		return "", ErrServersOff
	}
	return cached(ctx, "release-"+commit+"-source-1", sayOnStderr, func(dir string) error {
		top, err := runTool(ctx, exec.Command("git", "rev-parse", "--show-toplevel"))
		if err != nil {
			return err
		}
		archive := filepath.Join(dir, "source.tar")
		export := exec.Command("git", "-C", strings.TrimSpace(top), "archive", "-o", archive, commit)
		if _, err := runTool(ctx, export); err != nil {
			return fmt.Errorf("reading release %s, which needs the git history: %w", commit, err)
		}
		if _, err := runTool(ctx, exec.Command("tar", "-C", dir, "-xf", archive)); err != nil {
			return err
		}
		return os.Remove(archive)
	})
}

// ReleaseBinary returns the path of the relay of a commit. It is built once, and then kept in the cache.
func ReleaseBinary(ctx context.Context, commit string) (string, error) {
	source, err := ReleaseSource(ctx, commit)
	if err != nil {
		return "", err
	}
	const name = "outbox-relay"
	dir, err := cached(ctx, "release-"+commit+"-binary-1", sayOnStderr, func(dir string) error {
		sayOnStderr("building release " + commit)
		// A release's default.pgo would compile every dependency again.
		build := exec.Command("go", "build", "-pgo=off", "-buildvcs=false", "-ldflags=-w",
			"-o", filepath.Join(dir, name), "./cmd/outbox-relay")
		build.Dir = source
		_, err := runTool(ctx, build)
		return err
	})
	if err != nil {
		return "", fmt.Errorf("building release %s: %w", commit, err)
	}
	return filepath.Join(dir, name), nil
}
