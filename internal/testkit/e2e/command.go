package e2e

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"outbox-relay/internal/testkit/sandbox"
)

// Output is the result of a command that ran to its end.
type Output struct {
	Stdout, Stderr string
	Code           int
}

// Command runs "outbox-relay ARGS" with the site's configuration. A non-zero exit code is not an error.
func (s *Site) Command(ctx context.Context, args ...string) (Output, error) {
	binary, err := sandbox.Relay(ctx, Build{})
	if err != nil {
		return Output{}, err
	}
	return runCommand(ctx, binary, s.Dir, s.config(RelayOptions{Checkpoint: s.CheckpointPath()}), args)
}

// Command is Site.Command with this relay's configuration. While the relay runs, http.address is the one it listens on,
// so that commands such as status and skip reach it.
func (r *Relay) Command(ctx context.Context, args ...string) (Output, error) {
	cmd, err := r.Prepare(ctx, args...)
	if err != nil {
		return Output{}, err
	}
	return outputOf(ctx, cmd)
}

// Prepare returns what Command would run.
func (r *Relay) Prepare(ctx context.Context, args ...string) (*exec.Cmd, error) {
	text, err := os.ReadFile(r.config)
	if err != nil {
		return nil, err
	}
	config := string(text)
	if addr, err := r.HTTPAddr(); err == nil && r.Running() {
		config = strings.Replace(config, `"127.0.0.1:0"`, `"`+addr+`"`, 1)
	}
	return prepareCommand(ctx, r.Cmd.Path, filepath.Dir(r.config), config, args)
}

func runCommand(ctx context.Context, binary, dir, config string, args []string) (Output, error) {
	cmd, err := prepareCommand(ctx, binary, dir, config, args)
	if err != nil {
		return Output{}, err
	}
	return outputOf(ctx, cmd)
}

func prepareCommand(ctx context.Context, binary, dir, config string, args []string) (*exec.Cmd, error) {
	f, err := os.CreateTemp(dir, "command-*.yaml")
	if err != nil {
		return nil, err
	}
	_, err = f.WriteString(config)
	if err := errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, binary, slices.Concat(args, []string{"--config", f.Name()})...)
	cmd.Env = cleanEnv()
	return cmd, nil
}

func outputOf(ctx context.Context, cmd *exec.Cmd) (Output, error) {
	var stdout, stderr strings.Builder
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err := cmd.Run()
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) {
		err = ctx.Err()
	}
	return Output{Stdout: stdout.String(), Stderr: stderr.String(), Code: cmd.ProcessState.ExitCode()}, err
}

// cleanEnv returns the environment without the variables that would change a relay's configuration.
func cleanEnv() []string {
	return slices.DeleteFunc(os.Environ(), func(e string) bool {
		return strings.HasPrefix(e, "OUTBOX_RELAY_") || strings.HasPrefix(e, "OTEL_")
	})
}
