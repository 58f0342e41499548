package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

// The tests run the command as users do, in a process of its own: this test binary again, with childVariable set.
const childVariable = "OUTBOX_RELAY_TEST_CHILD"

func TestMain(m *testing.M) {
	if os.Getenv(childVariable) != "" {
		main()
		return
	}
	sandbox.MostlyWaits(12)
	os.Exit(m.Run())
}

// site is a folder with a configuration for one relay.
type site struct {
	t    *testing.T
	dir  string
	http string
}

// newSite writes a configuration; `name`, `http`, `checkpoint` and `on_halt` are set by it.
func newSite(t *testing.T, config string) *site {
	t.Helper()
	s := &site{t: t, dir: t.TempDir(), http: sandbox.ReserveAddr(t)}
	head := fmt.Sprintf("name: %s\nhttp: {address: %q}\ncheckpoint: {path: %q}\non_halt: exit\n", relayName(t), s.http, s.checkpoint())
	s.write("outbox-relay.yaml", head+config)
	return s
}

// relayName is a name that no other test uses: the activity lock is one per server and name.
func relayName(t *testing.T) string {
	name := strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' {
			return r
		}
		return '-'
	}, t.Name())
	return name[max(0, len(name)-48):]
}

func (s *site) checkpoint() string { return filepath.Join(s.dir, "relay.checkpoint") }

func (s *site) write(name, text string) string {
	s.t.Helper()
	path := filepath.Join(s.dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
	return path
}

// child is a running command.
type child struct {
	*sandbox.Process
	t        *testing.T
	out, err sandbox.Buffer
}

// start runs the command in the site's folder.
func (s *site) start(args ...string) *child {
	s.t.Helper()
	c, cmd := &child{t: s.t}, exec.Command(os.Args[0], args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = s.dir, &c.out, &c.err
	cmd.Env = append(os.Environ(), childVariable+"=1")
	c.Process = sandbox.RunProcess(s.t, cmd)
	return c
}

// wait waits for the end and gives the exit code.
func (c *child) wait() int {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	code, err := c.WaitExit(ctx)
	if err != nil {
		c.t.Fatalf("%v does not end; it said:\n%s%s", c.Cmd.Args[1:], c.out.String(), c.err.String())
	}
	return code
}

// stop asks the child to end and gives the exit code.
func (c *child) stop() int {
	c.t.Helper()
	if err := c.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
		c.t.Error(err)
	}
	return c.wait()
}

// last is the last line that the command said, which is its sentence.
func (c *child) last() string {
	lines := strings.Split(strings.TrimSpace(c.err.String()), "\n")
	return lines[len(lines)-1]
}

// awaitReadyz waits until /readyz answers with code and a text that holds part.
func (s *site) awaitReadyz(c *child, code int, part string) {
	s.t.Helper()
	var got string
	if !sandbox.Within(30*time.Second, func() bool {
		if !c.Running() {
			s.t.Fatalf("the relay ended with %d:\n%s", c.ExitCode(), c.err.String())
		}
		var n int
		n, got = s.get("/readyz")
		return n == code && strings.Contains(got, part)
	}) {
		s.t.Fatalf("/readyz does not become %d with %q; it says %q, the log:\n%s", code, part, got, c.err.String())
	}
}

// awaitLog waits until the log holds part.
func (c *child) awaitLog(part string) {
	c.t.Helper()
	c.await(&c.err, part)
}

func (c *child) await(o *sandbox.Buffer, part string) {
	c.t.Helper()
	if !sandbox.Within(30*time.Second, func() bool { return strings.Contains(o.String(), part) }) {
		c.t.Fatalf("it does not say %q:\n%s\n%s", part, o.String(), c.err.String())
	}
}

func (s *site) get(path string) (int, string) {
	code, body, err := sandbox.Endpoint(s.http).Get(context.Background(), path)
	if err != nil {
		return 0, err.Error()
	}
	return code, string(body)
}
