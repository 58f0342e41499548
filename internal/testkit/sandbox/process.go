package sandbox

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// Process is one run of a program. It has its own process group, and it ends with this process however that ends: the
// kernel and the watchdog both see to it. Its methods are safe for concurrent use.
type Process struct {
	// Cmd is the started command. Its ProcessState is valid once the process has exited.
	Cmd *exec.Cmd

	name    string
	log     string
	logFrom int64         // size of the log file before this run
	done    chan struct{} // closed once the process has ended and is reaped
	err     error         // of Wait; valid after done
	paused  atomic.Bool
}

// StartProcess starts cmd and appends its output to the file log. If log is empty, cmd's Stdout and Stderr are used.
// The name is for error messages.
func StartProcess(name string, cmd *exec.Cmd, log string) (*Process, error) {
	p := &Process{Cmd: cmd, name: name, log: log, done: make(chan struct{})}
	if log != "" {
		f, err := os.OpenFile(log, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
		if err != nil {
			return nil, fmt.Errorf("opening the log of %s: %w", name, err)
		}
		defer f.Close()
		if info, err := f.Stat(); err == nil {
			p.logFrom = info.Size()
		}
		cmd.Stdout, cmd.Stderr = f, f
	}
	dog, err := theWatchdog()
	if err != nil {
		return nil, err
	}
	if err := spawn(cmd); err != nil {
		return nil, fmt.Errorf("starting %s: %w", name, err)
	}
	dog.watchProcess(p.Pid())
	go func() { // ends with the process
		p.err = cmd.Wait()
		dog.forgetProcess(p.Pid())
		close(p.done)
	}()
	return p, nil
}

// RunProcess starts cmd with its own Stdout and Stderr, and kills it when the test ends.
func RunProcess(tb TB, cmd *exec.Cmd) *Process {
	tb.Helper()
	p, err := StartProcess(filepath.Base(cmd.Path), cmd, "")
	Require(tb, err)
	tb.Cleanup(p.Kill)
	return p
}

// Pid returns the process id.
func (p *Process) Pid() int { return p.Cmd.Process.Pid }

// Exited is closed once the process has ended.
func (p *Process) Exited() <-chan struct{} { return p.done }

// Running reports whether the process has not ended yet.
func (p *Process) Running() bool {
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// Wait blocks until the process has ended and returns the result of [exec.Cmd.Wait].
func (p *Process) Wait() error {
	<-p.done
	return p.err
}

// WaitExit waits until the process or ctx ends, and returns ExitCode.
func (p *Process) WaitExit(ctx context.Context) (int, error) {
	select {
	case <-p.done:
		return p.ExitCode(), nil
	case <-ctx.Done():
		return 0, fmt.Errorf("%s still runs: %w", p.name, ctx.Err())
	}
}

// ExitCode returns the exit code of a process that has ended, or -1 if a signal ended it.
func (p *Process) ExitCode() int { return p.Cmd.ProcessState.ExitCode() }

// output returns what this run has written to its log, at most the last MiB.
func (p *Process) output() string { return p.readLog(1 << 20) }

const noLimit = math.MaxInt64

// readLog returns what this run has written to its log, at most the last limit bytes.
func (p *Process) readLog(limit int64) string {
	f, err := os.Open(p.log)
	if err != nil {
		return ""
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return ""
	}
	from := max(p.logFrom, info.Size()-limit)
	b, _ := io.ReadAll(io.NewSectionReader(f, from, info.Size()-from))
	return string(b)
}

// Await polls ready until it returns nil. It fails early if the process ends. Its errors show the end of the log.
func (p *Process) Await(ctx context.Context, ready func(context.Context) error) error {
	var last error
	err := Poll(ctx, func() (bool, error) {
		if last = ready(ctx); last != nil && !p.Running() {
			return false, fmt.Errorf("it ended with %v", p.Cmd.ProcessState)
		}
		return last == nil, nil
	})
	if err != nil {
		return fmt.Errorf("%s did not become ready (%w; last: %v); the end of its log:\n%s",
			p.name, err, last, tail(p.output(), 20))
	}
	return nil
}

// Stop sends SIGTERM and waits for the process to end, with any exit code. If ctx ends first, it kills the process and
// returns an error.
func (p *Process) Stop(ctx context.Context) error {
	p.Signal(syscall.SIGTERM)
	if _, err := p.WaitExit(ctx); err != nil && p.Running() {
		p.Kill()
		return fmt.Errorf("%s did not stop in time and was killed: %w", p.name, ctx.Err())
	}
	return nil
}

// stopServer is Stop for a server that may be paused. It waits for at most a minute.
func (p *Process) stopServer(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	p.Signal(syscall.SIGCONT)
	return p.Stop(ctx)
}

// Kill ends the process with SIGKILL, even a frozen one, and waits until it is gone.
func (p *Process) Kill() {
	p.Signal(syscall.SIGKILL)
	<-p.done
}

// pause freezes the process and returns once it is frozen.
func (p *Process) pause() error {
	if !p.Running() {
		return fmt.Errorf("pausing %s: %w", p.name, ErrNotRunning)
	}
	p.Signal(syscall.SIGSTOP)
	for deadline := time.Now().Add(5 * time.Second); !stopped(p.Pid()); time.Sleep(time.Millisecond) {
		if !p.Running() {
			return fmt.Errorf("pausing %s: %w", p.name, ErrNotRunning)
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("pausing %s: it is still not stopped", p.name)
		}
	}
	p.paused.Store(true)
	return nil
}

func (p *Process) resume() error {
	if !p.Running() {
		return fmt.Errorf("resuming %s: %w", p.name, ErrNotRunning)
	}
	p.Signal(syscall.SIGCONT)
	p.paused.Store(false)
	return nil
}

// Signal sends a signal. It does nothing once the process has ended.
func (p *Process) Signal(s syscall.Signal) { _ = p.Cmd.Process.Signal(s) }

// Buffer collects output that is read while it is written.
type Buffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (b *Buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}

func (b *Buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.String()
}

type spawnRequest struct {
	cmd    *exec.Cmd
	result chan error
}

// spawner starts all children from one thread that lives as long as the process: the
// kernel ties "kill the child when the parent dies" to the parent's thread.
var spawner = sync.OnceValue(func() chan<- spawnRequest {
	requests := make(chan spawnRequest)
	// Runs for ever, on purpose.
	go func() {
		runtime.LockOSThread()
		for r := range requests {
			r.result <- r.cmd.Start()
		}
	}()
	return requests
})

func spawn(cmd *exec.Cmd) error {
	cmd.SysProcAttr = ownGroup()
	r := spawnRequest{cmd, make(chan error, 1)}
	spawner() <- r
	return <-r.result
}

// runTool runs a command to its end and returns its output. A failure carries the end of it. If cmd has a Stderr, that
// gets the output too.
func runTool(ctx context.Context, cmd *exec.Cmd) (string, error) {
	var out strings.Builder
	var both io.Writer = &out
	if cmd.Stderr != nil {
		both = io.MultiWriter(&out, cmd.Stderr)
	}
	cmd.Stdout, cmd.Stderr = both, both
	// Children that keep the pipe open must not make Wait hang.
	cmd.WaitDelay = 5 * time.Second
	if err := spawn(cmd); err != nil {
		return "", fmt.Errorf("starting %s: %w", cmd.Path, err)
	}
	// Ends with the command.
	finished := make(chan struct{})
	defer close(finished)
	go func() {
		select {
		case <-ctx.Done():
			// The whole group: tools such as mvn and apt-get have children.
			_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		case <-finished:
		}
	}()
	err := cmd.Wait()
	if ctx.Err() != nil {
		return out.String(), errors.Join(ctx.Err(), err)
	}
	if err != nil {
		return out.String(), fmt.Errorf("%s failed: %w\n%s", cmd.Path, err, tail(out.String(), 20))
	}
	return out.String(), nil
}
