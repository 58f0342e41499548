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
	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay"
)

// Release 0.8.0 has no permit for oversized rows, and forgets the trail of the skipped ids beyond the first 100. After
// the second upgrade, fix must not take the rows that it has a trail of for all that were skipped.
//
//tier:slow
func TestARollbackDuringAnIncidentLosesNoRow(t *testing.T) {
	t.Parallel()
	need(t, eighth)
	const (
		keyless   = `(NULL, 'Placed', '0')`                             // skipped
		oversized = `('a', 'Strict', JSON_QUOTE(REPEAT('x', 1100000)))` // halts
		correct   = "UPDATE outbox SET aggregate_id = 'a', payload = CONCAT(id) WHERE "

		exitOpen = 7
		junk     = 123
		rows     = 164
	)
	s := newIncidentSite(t)
	run(t, s.dir, current.binary, "run", "--until-caught-up")

	s.insertCopies(120, keyless)
	s.insertCopies(3, oversized) // the last is the junk
	s.sql(correct + "id IN (121, 122)")

	address, stop := s.start(current)
	s.fix(current, address, exitOpen, s.awaitHaltAt(address, 121))
	s.awaitHaltAt(address, junk)
	stop()

	stored := s.loadCheckpoint("--set=checkpoint.store=file")
	permitsOf(t, stored)
	if list := stored.Skipped.Of(s.name + ".outbox"); list == nil || list.Trail.Sum == 0 {
		t.Fatalf("no trail is stored: %+v", list)
	}

	// The junk has kept the checkpoint before its transaction, so the release meets the corrected rows again. It cannot
	// take the junk off a full list.
	address, stop = s.start(eighth)
	s.fix(eighth, address, exitOpen, s.awaitHaltAt(address, 121))
	s.fix(eighth, address, exitOpen, s.awaitHaltAt(address, junk), "--give-up")
	s.insertCopies(30, keyless)
	s.insertCopies(1, oversized)
	s.awaitHaltAt(address, 154)
	stop()

	address, stop = s.start(current)
	defer stop()
	s.insertCopies(10, keyless)
	s.sql(correct + "id = 154")
	s.fix(current, address, 0, s.awaitHaltAt(address, 154))
	s.sql(correct + "aggregate_id IS NULL")
	s.fix(current, address, exitOpen, s.awaitProblem(address, problem.RowsSkipped, 1)) // the junk is left

	published := map[string]bool{}
	for _, m := range consume(t, s.topic) {
		published[string(m.Value)] = true
	}
	for id := 1; id <= rows; id++ {
		if id != junk && !published[strconv.Itoa(id)] {
			t.Errorf("Kafka lacks row %d", id)
		}
	}
	kittest.Equal(t, len(published), rows-1)
}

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
	s.awaitStatus(address, fmt.Sprintf("%s with row %d", code, row), func(status relay.Status) bool {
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
