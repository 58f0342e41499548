package config_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/testkit/sandbox"
)

// waitingCommand returns a secret whose command prints the number of its run, but only once release has been called.
// The command fails if another copy of it is running. started reports whether a run has begun.
func waitingCommand(t *testing.T) (secret config.Secret, started func() bool, release func()) {
	dir := t.TempDir()
	const script = `cd "$0"
		if [ -s pid ] && kill -0 "$(cat pid)"; then exit 1; fi
		echo $$ >pid; echo run >>runs
		until [ -e released ]; do sleep 0.02; done
		grep -c run runs`
	started = func() bool {
		runs, _ := os.ReadFile(filepath.Join(dir, "runs"))
		return strings.Contains(string(runs), "run")
	}
	release = func() { sandbox.Require(t, os.WriteFile(filepath.Join(dir, "released"), nil, 0o600)) }
	return config.Secret{Command: []string{"sh", "-c", script, dir}}, started, release
}

// observedContext reports when a caller begins to wait for its end.
type observedContext struct {
	context.Context
	waits func()
}

func (c observedContext) Done() <-chan struct{} {
	c.waits()
	return c.Context.Done()
}

// join starts n reads, and returns once all of them are waiting. The function that it returns awaits their results.
func join(t *testing.T, secret config.Secret, n int, want string) (wait func()) {
	var waiting, reads sync.WaitGroup
	for range n {
		waiting.Add(1)
		reads.Go(func() {
			if got, err := secret.Read(observedContext{t.Context(), sync.OnceFunc(waiting.Done)}); got != want {
				t.Errorf("got %q, %v; want the output of run %s", got, err, want)
			}
		})
	}
	waiting.Wait()
	return reads.Wait
}

func TestConcurrentLoginsShareOneRunOfThePasswordCommand(t *testing.T) {
	t.Parallel()
	secret, _, release := waitingCommand(t)
	wait := join(t, secret, 12, "1")
	if got, err := (config.Secret{Command: []string{"sh", "-c", "echo other"}}).Read(t.Context()); got != "other" {
		t.Errorf("another command returns %q, %v", got, err)
	}
	release()
	wait()

	join(t, secret, 1, "2")() // a later login must see a rotated password
}

func TestALoginThatGivesUpDoesNotFailThoseThatShareItsCommand(t *testing.T) {
	t.Parallel()
	secret, started, release := waitingCommand(t)
	ctx, cancel := context.WithCancel(t.Context())
	first := make(chan error)
	go func() {
		_, err := secret.Read(ctx)
		first <- err
	}()
	sandbox.Eventually(t, "the command runs", started)
	wait := join(t, secret, 1, "2")

	ended, end := context.WithCancel(t.Context())
	end()
	if _, err := secret.Read(ended); !errors.Is(err, context.Canceled) {
		t.Errorf("a login that has only waited returns %v", err)
	}
	cancel()
	if err := <-first; !errors.Is(err, context.Canceled) {
		t.Errorf("the login that started the command returns %v", err)
	}
	release()
	wait()
}
