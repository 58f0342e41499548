package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"outbox-relay/internal/app/httpd"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// Two users without privileges, who need no accounts.
const relayUser, otherUser = 64001, 64002

// startAs starts a command as a user, in a directory. It passes the test binary as an open file, because that user may
// not enter the binary's directory.
func (s *site) startAs(user int, dir string, args ...string) *child {
	s.t.Helper()
	binary, err := os.Open("/proc/self/exe")
	sandbox.Require(s.t, err)
	defer binary.Close()

	id := strconv.Itoa(user)
	c, cmd := &child{t: s.t}, exec.Command("setpriv", slices.Concat(
		[]string{"--reuid", id, "--regid", id, "--clear-groups", "--pdeathsig", "keep", "/proc/self/fd/3"},
		args, []string{"--config", filepath.Join(s.dir, "outbox-relay.yaml")})...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, &c.out, &c.err
	cmd.Env, cmd.ExtraFiles = []string{childVariable + "=1"}, []*os.File{binary}
	c.Process = sandbox.RunProcess(s.t, cmd)
	return c
}

// awaitProblem returns the status and the id of its problem with that code.
func (s *site) awaitProblem(code problem.Code) (st status.Status, id string) {
	s.t.Helper()
	sandbox.Eventually(s.t, "the problem "+string(code), func() bool {
		st = status.Status{}
		if sandbox.Endpoint(s.http).Status(s.t.Context(), &st) != nil {
			return false
		}
		i := slices.IndexFunc(st.Problems, func(p problem.Problem) bool { return p.Code == code })
		if i >= 0 {
			id = st.Problems[i].ID
		}
		return i >= 0
	})
	return st, id
}

func TestAnotherLocalUserCanNeitherDiscardDismissNorPause(t *testing.T) {
	t.Parallel()
	m, k := sandbox.SharedMySQL(t), sandbox.SharedKafka(t)
	if os.Geteuid() != 0 {
		t.Skip("only root can run commands as other users")
	}
	database := m.NewDatabase(t)
	table, missing := database+".o", "missing-"+database
	mysqlExec(t, m, "CREATE TABLE "+table+" "+outboxColumns)
	s := newSite(t, strings.Replace(rules(m.Addr(), k.Addrs()[0], table, ""), "topic: t", "topic: "+missing, 1))

	// Everyone can read the configuration and list the relay's directory.
	sandbox.Require(t, os.Chown(s.dir, relayUser, relayUser))
	for _, path := range []string{filepath.Dir(s.dir), s.dir, filepath.Join(s.dir, "outbox-relay.yaml")} {
		sandbox.Require(t, os.Chmod(path, 0o755))
	}
	running := s.startAs(relayUser, s.dir, "run")
	s.awaitReadyz(running, http.StatusOK, "active")
	mysqlExec(t, m, "INSERT INTO "+table+" VALUES (NULL, 'a', 'k', 'e', '{}')")

	as := func(user int, code int, args ...string) string {
		t.Helper()
		c := s.startAs(user, "/", args...)
		if got := c.wait(); got != code {
			t.Fatalf("%q as %d exits with %d, want %d:\n%s%s", args, user, got, code, c.out.String(), c.err.String())
		}
		return c.out.String() + c.err.String()
	}
	// refuses tries the command as the other user, and then the request of a script that has no token.
	refuses := func(path string, args ...string) {
		t.Helper()
		holds(t, as(otherUser, 1, args...), []string{"only the relay's own user and root", "sudo", "http.token_file"})

		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+s.http+path, nil)
		sandbox.Require(t, err)
		request.Header.Set(httpd.ControlHeader, "1")
		response, err := http.DefaultClient.Do(request)
		sandbox.Require(t, err)
		defer response.Body.Close()
		if body, _ := io.ReadAll(response.Body); response.StatusCode != http.StatusUnauthorized {
			t.Fatalf("POST %s returns %s: %s", path, response.Status, body)
		}
	}

	s.awaitProblem(problem.TopicStalled)
	refuses("/skip?topic="+missing, "skip", "--topic", missing)
	s.awaitProblem(problem.TopicStalled)
	as(relayUser, 0, "skip", "--topic", missing)

	_, id := s.awaitProblem(problem.RowsSkipped)
	refuses("/dismiss?id="+id, "dismiss", id)
	refuses("/pause", "pause")
	if st, _ := s.awaitProblem(problem.RowsSkipped); st.Cause == status.CausePaused {
		t.Error("the relay is paused")
	}
	holds(t, as(otherUser, 0, "status", "--wait=60s"), []string{id})

	// The token outlasts a reload.
	sandbox.Require(t, running.Cmd.Process.Signal(syscall.SIGHUP))
	as(0, 0, "status", "--wait=60s")
	as(0, 0, "dismiss", id)
	as(0, 0, "pause")
	as(relayUser, 0, "resume")
}

func TestARelayThatCannotWriteItsTokenStillPublishes(t *testing.T) {
	t.Parallel()
	s := newPrintSite(t, "file")

	// A directory of the file's name is an obstacle even for root. The relay has no other directory to try.
	obstacle := filepath.Join(s.dir, fmt.Sprintf("outbox-relay-%s.token", strings.Replace(s.http, ":", "-", 1)))
	sandbox.Require(t, os.Mkdir(obstacle, 0o700))
	running := &child{t: t}
	cmd := exec.Command(os.Args[0], "run")
	cmd.Dir, cmd.Stderr, cmd.Env = s.dir, &running.err, []string{childVariable + "=1", "TMPDIR=" + s.dir}
	running.Process = sandbox.RunProcess(t, cmd)

	s.awaitReadyz(running, http.StatusOK, "active")
	s.insert("one")
	sandbox.Eventually(t, "the row to be published", func() bool {
		records := 0
		o := relaytest.ConsumeOptions{Brokers: sandbox.SharedKafka(t).Addrs(), Topics: []string{s.topic}}
		err := relaytest.Consume(t.Context(), o, func(relaytest.Message) error {
			records++
			return nil
		})
		return err == nil && records == 1
	})
	s.prints(1, "pause", "cannot write its token file", "set http.token_file")

	sandbox.Require(t, os.Remove(obstacle))
	s.prints(0, "pause", "paused")
}
