//tier:long

package e2e_test

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// lateEnough lets a second pass, because a server tells its start in whole seconds.
func lateEnough() { time.Sleep(2 * time.Second) }

func TestARestoredDiskIsNamedAlthoughItKeepsItsIdentity(t *testing.T) {
	t.Parallel()
	for name, server := range map[string]sandbox.MySQLOptions{"MySQL": {}, "MariaDB": sandbox.MariaDB11.Options()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m, disk := sandbox.RunMySQL(t, server), t.TempDir()
			s, topic := newPlainSite(t, e2e.SiteOptions{MySQL: m, MySQLStore: true}, false, serialKey, idHeader)
			whileStopped := func(work func() error) {
				sandbox.Require(t, m.Stop(t.Context()))
				sandbox.Require(t, work())
				sandbox.Require(t, m.Start(t.Context()))
				sandbox.Eventually(t, "a new connection", func() bool { return s.DB.Ping() == nil })
			}
			s.run()
			s.exec(fmt.Sprintf(plainRow, 1, "a"))
			s.expectVerified(1)
			stop(t, s.relay)
			whileStopped(func() error { return os.CopyFS(disk, os.DirFS(m.DataDir())) })

			// A crash of both leaves records after the checkpoint too, but the server has them.
			s.run("--set=checkpoint.interval=1m")
			s.exec(fmt.Sprintf(plainRow, 1, "b") + fmt.Sprintf(plainRow, 1, "c"))
			sandbox.Eventually(t, "the rows", func() bool { return len(committedMessages(t, topic)) == 3 })
			s.relay.Kill()
			lateEnough()
			whileStopped(func() error { return nil })
			s.run()
			s.expectVerified(2)
			noProblem(t, s.relay)
			stop(t, s.relay)

			whileStopped(func() error {
				sandbox.Require(t, os.RemoveAll(m.DataDir()))
				return os.CopyFS(m.DataDir(), os.DirFS(disk))
			})
			lateEnough()
			for range 10 { // the application takes the GTIDs of the undone rows
				s.exec("INSERT INTO orders (customer, amount) VALUES ('new', 1)")
			}
			commandSays(t, s.relay, 0, "the next safe id is 4", "check")
			s.run()
			p := onlyProblem(t, s.relay, problem.ServerRestored)
			expectWords(t, p, "2 events (id 2, 3)", "the next safe id is 4")
			s.showScreen()
		})
	}
}

func TestADumpThatTakesTheCheckpointBackIsNamed(t *testing.T) {
	t.Parallel()
	s, _ := newPlainSite(t, e2e.SiteOptions{MySQL: sandbox.RunMySQL(t, sandbox.MySQLOptions{}), MySQLStore: true}, false,
		serialKey, idHeader)
	s.run()
	s.exec(fmt.Sprintf(plainRow, 1, "a"))
	s.expectVerified(1)
	stop(t, s.relay)
	s.exec("CREATE TABLE dumped LIKE outbox_relay.checkpoints; INSERT INTO dumped SELECT * FROM outbox_relay.checkpoints")
	executed := s.value("SELECT @@gtid_executed")
	s.run()
	s.exec(fmt.Sprintf(plainRow, 1, "b") + fmt.Sprintf(plainRow, 1, "c"))
	s.expectVerified(2)
	stop(t, s.relay)
	lateEnough()
	s.exec("REPLACE INTO outbox_relay.checkpoints SELECT * FROM dumped; DELETE FROM plain_1 WHERE id > 1; " +
		s.MySQL().ResetSQL() + "; SET GLOBAL gtid_purged = '" + executed + "'")
	s.relay = start(t, s.Site, s.options)
	expectWords(t, fixSite{auditSite: s}.listed(problem.ServerRestored), "2 events (id 2, 3)", "the next safe id is 4")
}

func TestAReloadedDumpIsNamedAndATruncateIsNot(t *testing.T) {
	t.Parallel()
	m := sandbox.SharedMySQL(t)
	s, topic := newPlainSite(t, e2e.SiteOptions{MySQL: m}, false, serialKey, idHeader)
	s.run()
	s.exec(fmt.Sprintf(plainRow, 1, "a"))
	s.expectVerified(1)
	s.exec("TRUNCATE plain_1; " + fmt.Sprintf(plainRow, 1, "b"))
	s.exec("SET unique_checks = 0, foreign_key_checks = 0; " + fmt.Sprintf(plainRow, 1, "imported") +
		"SET unique_checks = 1, foreign_key_checks = 1")
	s.audited()
	noProblem(t, s.relay)

	dump, err := exec.Command(m.Tool(t, "mysqldump"), "--set-gtid-purged=OFF", "--single-transaction", s.Database(),
		"plain_1").Output()
	sandbox.Require(t, err)
	s.exec(fmt.Sprintf(plainRow, 1, "undone"))
	s.audited()
	load := exec.Command(m.Tool(t, "mysql"), s.Database())
	load.Stdin = bytes.NewReader(dump)
	sandbox.Require(t, load.Run())
	p := onlyProblem(t, s.relay, problem.CheckpointLost)
	expectWords(t, p, "a dump was loaded into "+s.Database()+".plain_1")
	s.exec(p.Steps[0].Command)
	s.exec(fmt.Sprintf(plainRow, 1, "new"))
	s.await("SELECT id FROM plain_1 WHERE v = 'new'", "4")
	s.audited()
	expectPlainValues(t, topic, "a", "b", "imported", "undone", "b", "imported", "new")
	s.command(s.relay, "fix", p.ID, "--yes")
	noProblem(t, s.relay)
}

func TestIDsThatMySQL57UsesAgainAreNamed(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQL57.Options())
	s, topic := newPlainSite(t, e2e.SiteOptions{MySQL: m}, false, serialKey, idHeader)
	publish := func(values ...string) {
		before := len(committedMessages(t, topic))
		for _, v := range values {
			s.exec(fmt.Sprintf(plainRow, 1, v))
		}
		sandbox.Eventually(t, "the rows", func() bool { return len(committedMessages(t, topic)) >= before+len(values) })
		s.audited()
	}
	restart := func() {
		sandbox.Require(t, m.Restart(t.Context()))
		sandbox.Eventually(t, "a new connection", func() bool { return s.DB.Ping() == nil })
	}
	s.run()
	publish("a", "b", "c", "d")
	s.exec("TRUNCATE plain_1; FLUSH BINARY LOGS")
	publish("e", "f")
	restart() // the table keeps the counter
	publish("g")
	noProblem(t, s.relay)

	stop(t, s.relay)
	s.exec("DELETE FROM plain_1")
	restart()
	s.run()
	publish("h")
	p := onlyProblem(t, s.relay, problem.ServerRestored)
	expectWords(t, p, "the ids 1 to 3 are used again", "the next safe id is 4")
	s.exec(p.Steps[0].Command)
	publish("i")
	if id := s.value("SELECT id FROM plain_1 WHERE v = 'i'"); id != "4" {
		t.Errorf("the next id is %s", id)
	}
}

// The times of MySQL 5.7 are whole seconds, so they cannot tell that these rows all came after the start.
func TestATruncateRightAfterTheStartOfMySQL57IsNoForgottenCounter(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQL57.Options())
	s, topic := newPlainSite(t, e2e.SiteOptions{MySQL: m}, false, serialKey, idHeader)
	s.run()
	stop(t, s.relay)
	sandbox.Require(t, m.Restart(t.Context()))
	sandbox.Eventually(t, "a new connection", func() bool { return s.DB.Ping() == nil })
	s.exec(fmt.Sprintf(plainRow, 1, "a") + "TRUNCATE plain_1; FLUSH BINARY LOGS; " + fmt.Sprintf(plainRow, 1, "b"))
	s.run()
	sandbox.Eventually(t, "the rows", func() bool { return len(committedMessages(t, topic)) == 2 })
	noProblem(t, s.relay)
}

func TestARestoreLeavesOutTheEventsOfAnotherService(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	s, other := newAuditSite(t, e2e.SiteOptions{MySQL: m}, false), newAuditSite(t, e2e.SiteOptions{MySQL: m}, false)
	s.run()
	s.add("order", "kept")
	s.expectVerified(1)
	stop(t, s.relay)
	backup, err := os.ReadFile(s.CheckpointPath())
	sandbox.Require(t, err)
	executed := s.value("SELECT @@gtid_executed")

	sandbox.Require(t, s.CreateTopic(t.Context(), s.Name+".invoice")) // it fits the template of both
	other.options.Args = []string{"--set=tables.1.topic=" + s.Name + ".{aggregate_type}"}
	other.exec("ALTER TABLE orders_outbox AUTO_INCREMENT = 5000000000")
	for site, kind := range map[*auditSite]string{s: "order", other: "invoice"} {
		site.run()
		site.add(kind, "undone")
		site.expectVerified(1)
		stop(t, site.relay)
	}
	lateEnough()
	sandbox.Require(t, os.WriteFile(s.CheckpointPath(), backup, 0o600))
	s.exec(s.MySQL().ResetSQL() + "; SET GLOBAL gtid_purged = '" + executed + "'")
	s.relay = start(t, s.Site, s.options)
	if p := (fixSite{auditSite: s}).listed(problem.ServerRestored); !strings.Contains(p.What, "is missing 1 event ") ||
		strings.Contains(p.Line(), "500000000") {
		t.Errorf("the problem is %s", p.Line())
	}
}

// The relay looks up only a few records, so it cannot tell whose these are.
func TestAFirstStartBesideAnotherRelayIsNoLostCheckpoint(t *testing.T) {
	t.Parallel()
	other := newAuditSite(t, createsTopics, false)
	other.run()
	for i := range 6 {
		other.add(fmt.Sprint("kind", i), "key")
	}
	other.expectVerified(6)

	rule := `  - {table: <database>.adopted, preset: none, key: "{k}", value: "{v}", topic: "` + other.Name + `.{k}", ` +
		`after_publish: {action: mark}, snapshot: {where: "status = 'PENDING'"}}` + "\n"
	s := newAuditSite(t, e2e.SiteOptions{Rules: rule}, false)
	s.exec("CREATE TABLE adopted (" + serialKey + ", k VARCHAR(20), v VARCHAR(20), status VARCHAR(20), " +
		"published_at DATETIME(6)); GRANT SELECT, UPDATE ON " + s.Database() + ".* TO <user>; " +
		"INSERT INTO adopted (k, v, status) VALUES ('kind0', 'sent', 'PUBLISHED'), ('kind0', 'unsent', 'PENDING')")
	s.run("--set=source.start=snapshot")
	s.await("SELECT COUNT(*) FROM adopted WHERE status = 'PENDING'", "0")
	waitStatus(t, s.relay, "it has saved a checkpoint", func(st status.Status) bool {
		if slices.ContainsFunc(st.Problems, func(p problem.Problem) bool { return p.Code == problem.CheckpointLost }) {
			t.Fatalf("the problems are %+v", st.Problems)
		}
		return st.Snapshot == nil && !st.Checkpoint.SavedAt.IsZero()
	})
}
