package e2e_test

import (
	"context"
	"flag"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

var lockSeconds = flag.Int("lock-seconds", 5, "how long TestALockLeavesNoConnections keeps a table locked")

var driverWords = regexp.MustCompile(`(?i)error \d+|i/o timeout|connection was bad|io\.ReadFull|invalid connection`)

// holdLock runs statements in a session that lasts until the test ends, or until release. It returns the session's id.
func (s *auditSite) holdLock(statements ...string) (id string, release func()) {
	s.t.Helper()
	c, err := s.DB.Conn(s.t.Context())
	sandbox.Require(s.t, err)
	sandbox.Require(s.t, c.QueryRowContext(s.t.Context(), "SELECT CONNECTION_ID()").Scan(&id))
	for _, statement := range statements {
		_, err := c.ExecContext(s.t.Context(), statement)
		sandbox.Require(s.t, err)
	}
	release = func() {
		for _, statement := range []string{"ROLLBACK", "UNLOCK TABLES"} {
			_, _ = c.ExecContext(testContext(s.t), statement) // the second call finds it closed
		}
		c.Close()
	}
	s.t.Cleanup(release)
	return id, release
}

// awaitLock waits until the only problem is a lock that has some effects, and runs the statement that it prints.
func (s *auditSite) awaitLock(holder string, effects int) {
	s.t.Helper()
	var st status.Status
	waitStatus(s.t, s.relay, "a lock is the only problem", func(now status.Status) bool {
		st = now
		return len(st.Problems) == 1 && len(st.Problems[0].Effects) >= effects &&
			st.Problems[0].Steps.Has(problem.Find)
	})
	p := st.Problems[0]
	text := fmt.Sprintf("%+v", st)
	if driverWords.MatchString(text) || !strings.Contains(p.What, "holds a lock") {
		s.t.Errorf("the status is %s", text)
	}
	find := p.Steps[slices.IndexFunc(p.Steps, func(step problem.Step) bool { return step.Kind == problem.Find })]
	rows, err := s.DB.QueryContext(s.t.Context(), find.Command)
	sandbox.Require(s.t, err)
	defer rows.Close()
	columns, err := rows.Columns()
	sandbox.Require(s.t, err)
	var sessions []string
	for rows.Next() {
		var id string
		sandbox.Require(s.t, rows.Scan(append([]any{&id}, slices.Repeat([]any{new(any)}, len(columns)-1)...)...))
		sessions = append(sessions, id)
	}
	sandbox.Require(s.t, rows.Err())
	// MariaDB does not tell a session with a lock from an idle one.
	if at := slices.Index(sessions, holder); at < 0 || at > 0 && slices.Contains(columns, "blocking") {
		s.t.Errorf("%s shows the sessions %v, and not %s first", find.Command, sessions, holder)
	}
	out, err := s.relay.Command(testContext(s.t), "status")
	sandbox.Require(s.t, err)
	s.t.Log(out.Stdout)
}

func newLockSite(t *testing.T, server sandbox.MySQLOptions, o e2e.SiteOptions, polls bool) *auditSite {
	t.Helper()
	o.MySQL = sandbox.RunMySQL(t, server)
	s, _ := newPlainSite(t, o, polls, serialKey, marksAndExpires)
	s.exec("CREATE INDEX pending ON plain_1 (status); CREATE INDEX pending ON plain_2 (status)")
	s.run()
	s.audited()
	return s
}

func TestABackupsLockIsOneProblem(t *testing.T) {
	t.Parallel()
	for name, server := range map[string]sandbox.MySQLOptions{"MySQL": {}, "MariaDB": sandbox.MariaDB11.Options()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newLockSite(t, server, e2e.SiteOptions{MySQLStore: true}, false)
			s.command(s.relay, "pause")
			s.exec(fmt.Sprintf(plainRow, 1, "before"))
			holder, release := s.holdLock("FLUSH TABLES WITH READ LOCK")
			_, _ = s.relay.Command(testContext(t), "resume") // it may report that it cannot store that
			s.awaitLock(holder, 0)
			release()
			s.awaitMarks(1)
			noProblem(t, s.relay)
		})
	}
}

func TestAnAlterThatWaitsIsOneProblem(t *testing.T) {
	t.Parallel()
	for name, polls := range map[string]bool{"binlog": false, "poll": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newLockSite(t, sandbox.MySQLOptions{}, e2e.SiteOptions{}, polls)
			s.holdLock("BEGIN", "SELECT * FROM orders") // it is older, but holds up nobody
			holder, release := s.holdLock("BEGIN", "SELECT * FROM plain_1", "SELECT * FROM plain_2")
			for _, table := range []string{"plain_1", "plain_2"} {
				defer async.Start(t.Context(), func(ctx context.Context) {
					_, _ = s.DB.ExecContext(ctx, "ALTER TABLE "+table+" ADD COLUMN later INT") // the end of the test stops it
				})()
			}
			s.awaitLock(holder, 2)
			release()
			noProblem(t, s.relay)
		})
	}
}

//tier:long
func TestALockIsNamedAtTheFirstStart(t *testing.T) {
	t.Parallel()
	s, _ := newPlainSite(t, e2e.SiteOptions{MySQL: sandbox.RunMySQL(t, sandbox.MySQLOptions{})}, false, serialKey,
		marksAndExpires)
	s.exec(fmt.Sprintf(plainRow, 1, "before"))
	holder, release := s.holdLock("LOCK TABLES plain_1 WRITE")
	s.options.Args = []string{"--set=source.start=snapshot"}
	s.relay = start(t, s.Site, s.options)
	s.awaitLock(holder, 0)
	release()
	s.awaitMarks(1)
	noProblem(t, s.relay)
}

//tier:long
func TestAStopDuringABackupNamesTheLock(t *testing.T) {
	t.Parallel()
	s := newLockSite(t, sandbox.MySQLOptions{}, e2e.SiteOptions{MySQLStore: true}, false)
	s.command(s.relay, "pause")
	s.exec(fmt.Sprintf(plainRow, 1, "before"))
	holder, _ := s.holdLock("FLUSH TABLES WITH READ LOCK")
	_, _ = s.relay.Command(testContext(t), "resume") // it may report that it cannot store that
	s.awaitLock(holder, 0)
	_, _, err := s.relay.Stop(testContext(t))
	last := s.relay.LogTail(1)
	if err != nil || !strings.Contains(last, "holds a lock") || !strings.Contains(last, "published again") {
		t.Errorf("the relay ended with %s, %v", last, err)
	}
}

func TestALockLeavesNoConnections(t *testing.T) {
	t.Parallel()
	for _, work := range []string{"audit", "snapshot"} {
		t.Run(work, func(t *testing.T) {
			t.Parallel()
			s := newAuditSite(t, e2e.SiteOptions{MySQL: sandbox.RunMySQL(t, sandbox.MySQLOptions{})}, false)
			s.options.OnlyOrders = true
			connections := func() int {
				n, err := strconv.Atoi(s.value(
					"SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE USER = '" + s.Database() + "'"))
				sandbox.Require(t, err)
				return n
			}
			// The audit opens some connections only for a moment.
			most := func(d time.Duration) (n int) {
				sandbox.Within(d, func() bool {
					n = max(n, connections())
					return false
				})
				return n
			}
			var before int
			if work == "audit" {
				s.run()
				s.add("order", "first")
				before = most(3 * time.Second)
				s.holdLock("LOCK TABLES orders_outbox WRITE")
			} else {
				s.fill(4, "'order'")
				s.options.RuleConfig = ", snapshot: {chunk: 1}"
				s.run("--set=source.start=snapshot")
				before = most(3 * time.Second)
				holder, _ := s.holdLock("LOCK TABLES orders_outbox WRITE")
				s.awaitLock(holder, 0)
			}
			time.Sleep(time.Duration(*lockSeconds) * time.Second)
			after := connections()
			stop(t, s.relay)
			took := sandbox.Stopwatch()
			gone := sandbox.Within(30*time.Second, func() bool { return connections() == 0 })
			t.Logf("%d connections before the lock, %d after %d s, and %d after %.1f s without the relay",
				before, after, *lockSeconds, connections(), took().Seconds())
			if after > before || !gone {
				t.Error("connections were left on the server")
			}
		})
	}
}
