package config

import (
	"context"
	"fmt"
	"sync"
)

// secretCommands serves the whole process, because the sources and their clients each have a copy of a Secret.
var secretCommands sharedRuns

// sharedRuns lets concurrent logins share one run of a password command. A cloud's command line needs tens of
// megabytes, so one copy for each broker could exceed the relay's memory limit. No result outlasts its run, so the next
// login still gets a rotated password.
type sharedRuns struct {
	running sync.Map // of *commandRun, by the quoted command
}

// commandRun is one run of a command. Its other fields are set before done is closed.
type commandRun struct {
	done      chan struct{}
	out       []byte
	err       error
	abandoned bool // the context of the caller that started the run has ended
}

// run returns the output of the command's current run, and starts one if there is none. The caller must not change the
// output.
func (s *sharedRuns) run(ctx context.Context, command []string) ([]byte, error) {
	key := fmt.Sprintf("%q", command)
	for {
		stored, joined := s.running.LoadOrStore(key, &commandRun{done: make(chan struct{})})
		r := stored.(*commandRun)
		if !joined {
			r.out, r.err = runSecretCommand(ctx, command)
			r.abandoned = ctx.Err() != nil
			s.running.Delete(key)
			close(r.done)
			return r.out, r.err
		}

		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("running the password command %s: %w", command[0], context.Cause(ctx))
		case <-r.done:
			if !r.abandoned {
				return r.out, r.err
			}
		}
	}
}
