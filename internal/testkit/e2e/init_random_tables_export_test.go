package e2e

import (
	"context"
	"path/filepath"
)

// StartWithConfig starts a relay that belongs to no site. Its files are in dir.
func StartWithConfig(binary, dir, config string) (*Relay, error) {
	r := new(Relay)
	return r, r.start(binary, filepath.Join(dir, "relay"), config, RelayOptions{})
}

// CommandWithConfig is Site.Command without a site.
func CommandWithConfig(ctx context.Context, binary, dir, config string, args ...string) (Output, error) {
	return runCommand(ctx, binary, dir, config, args)
}
