package main

import (
	"context"
	"os"
	"path/filepath"

	"outbox-relay/internal/testkit/sandbox"
)

// binaries are the paths of the relay under test, and of the release that routine plans upgrade from and roll back to.
type binaries struct{ current, release string }

// releaseBinary returns the binary that E2E_RELAY_RELEASE names, or else that of the newest release.
func releaseBinary(ctx context.Context) (string, error) {
	if path := os.Getenv("E2E_RELAY_RELEASE"); path != "" {
		return filepath.Abs(path)
	}
	return sandbox.ReleaseBinary(ctx, sandbox.LatestRelease)
}
