package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// lastRelease is the commit that routine plans upgrade from and roll back to.
const lastRelease = "99215fc"

// binaries are the paths of the relay under test and of lastRelease.
type binaries struct{ current, release string }

// releaseBinary returns the binary that E2E_RELAY_RELEASE names, or builds lastRelease in dir from the git history.
func releaseBinary(dir string) (string, error) {
	if path := os.Getenv("E2E_RELAY_RELEASE"); path != "" {
		return filepath.Abs(path)
	}
	const script = `set -e
		git -C "$(git rev-parse --show-toplevel)" archive -o "$1/source.tar" "$2"
		cd "$1"
		tar -xf source.tar
		go build -trimpath -pgo=off -ldflags=-w -o release ./cmd/outbox-relay`
	out, err := exec.Command("sh", "-c", script, "sh", dir, lastRelease).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("building release %s: %w\n%s", lastRelease, err, out)
	}
	return filepath.Join(dir, "release"), nil
}
