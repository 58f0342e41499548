package sandbox

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
)

// Build selects a relay binary. The zero value is the one that "go install" builds.
type Build struct {
	// Failpoints lets OUTBOX_RELAY_FAILPOINT name a moment at which the process kills itself.
	Failpoints bool
	// Race adds the race detector. So does E2E_RACE, and a caller that was itself built with it.
	Race bool
}

var relays = struct {
	sync.Mutex
	paths map[Build]string
}{paths: map[Build]string{}}

// Relay returns the absolute path of a relay binary. It compiles each Build once, from the module of the working
// directory, and the file is removed when this process ends.
//
// Unless b.Race is set, E2E_RELAY names a binary to use instead, and E2E_RELAY_FAILPOINTS does so for b.Failpoints.
func Relay(ctx context.Context, b Build) (string, error) {
	return RelayWithProgress(ctx, b, nil)
}

// RelayWithProgress is Relay, and calls compiled for each package that the build cache lacks. compiled may be nil.
func RelayWithProgress(ctx context.Context, b Build, compiled func()) (string, error) {
	if serversOff() {
		return "", ErrServersOff
	}
	variable, args := "E2E_RELAY", []string(nil)
	if b.Failpoints {
		variable, args = "E2E_RELAY_FAILPOINTS", []string{"-tags=failpoints"}
	}
	if path := os.Getenv(variable); path != "" && !b.Race {
		return filepath.Abs(path)
	}
	if b.Race = b.Race || raceEnabled || os.Getenv("E2E_RACE") != ""; b.Race {
		args = append(args, "-race")
	}
	relays.Lock()
	defer relays.Unlock()
	if path, ok := relays.paths[b]; ok {
		return path, nil
	}
	dir, err := newFolder("bin")
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "outbox-relay")
	if err := goBuild(ctx, path, "outbox-relay/cmd/outbox-relay", args, compiled); err != nil {
		return "", err
	}
	relays.paths[b] = path
	return path, nil
}

// GoBuild compiles a main package of the working directory's module to path.
func GoBuild(ctx context.Context, path, pkg string, flags ...string) error {
	return goBuild(ctx, path, pkg, flags, nil)
}

func goBuild(ctx context.Context, path, pkg string, flags []string, compiled func()) error {
	if serversOff() {
		return ErrServersOff
	}
	cmd := exec.Command("go", "build", "-o", path)
	if compiled != nil {
		cmd.Args, cmd.Stderr = append(cmd.Args, "-v"), &packageCounter{compiled: compiled}
	}
	cmd.Args = append(append(cmd.Args, flags...), pkg)
	if _, err := runTool(ctx, cmd); err != nil {
		return fmt.Errorf("building %s in the working directory: %w", pkg, err)
	}
	return nil
}

// packageCounter reads the output of "go build -v". A line without a space names a package.
type packageCounter struct {
	compiled func()
	spaced   bool // the current line has a space
}

func (c *packageCounter) Write(p []byte) (int, error) {
	for _, b := range p {
		switch b {
		case ' ':
			c.spaced = true
		case '\n':
			if !c.spaced {
				c.compiled()
			}
			c.spaced = false
		}
	}
	return len(p), nil
}
