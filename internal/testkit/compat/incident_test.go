package compat

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/sandbox"
)

// newIncidentSite returns a site whose relay halts at a bad row of the type Strict, and skips other bad rows.
func newIncidentSite(t *testing.T) *site {
	t.Helper()
	s := newSite(t)
	text := fmt.Sprintf(`name: %.48[1]s
source: {address: %[2]q, user: relay, password: relay, start: snapshot, heartbeat: 1s}
kafka: {brokers: [%[3]q], compression: none}
checkpoint: {interval: 200ms}
http: {address: "127.0.0.1:0"}
tables:
  - {table: %[1]s.outbox, topic: %[4]s, when: {event_type: Strict}, poison: {policy: halt}}
  - {table: %[1]s.outbox, topic: %[4]s, poison: {policy: skip}}
`, s.name, s.mysql.Addr(), sandbox.SharedKafka(t).Addrs()[0], s.topic)
	must(t, os.WriteFile(filepath.Join(s.dir, "outbox-relay.yaml"), []byte(text), 0o600))
	return s
}

// insertCopies commits n equal rows in one transaction.
func (s *site) insertCopies(n int, row string) {
	s.t.Helper()
	s.insert(strings.Join(slices.Repeat([]string{row}, n), ", "))
}

func (s *site) awaitHaltAt(address string, row int) (id string) {
	s.t.Helper()
	return s.awaitProblem(address, problem.PoisonRow, row)
}

// awaitProblem waits for a problem that names a row, and returns its id.
func (s *site) awaitProblem(address string, code problem.Code, row int) (id string) {
	s.t.Helper()
	s.awaitStatus(address, fmt.Sprintf("%s with row %d", code, row), func(status status.Status) bool {
		for _, p := range status.Problems {
			if p.Code == code && slices.Contains(p.Rows.FirstIDs, strconv.Itoa(row)) {
				id = p.ID
			}
		}
		return id != ""
	})
	return id
}

// fix runs that command of b, and checks its exit code.
func (s *site) fix(b *build, address string, want int, args ...string) {
	s.t.Helper()
	out, err := output(s.dir, b.binary, append([]string{"fix", "--yes", "--set=http.address=" + address}, args...)...)
	s.t.Logf("fix of %s:\n%s", b.name, out)

	exit, failed := errors.AsType[*exec.ExitError](err)
	switch {
	case err == nil && want == 0:
	case failed && exit.ExitCode() == want:
	default:
		s.t.Fatalf("want exit code %d, got %v", want, err)
	}
}
