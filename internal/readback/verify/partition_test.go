//tier:long

package verify_test

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

// recipe returns the code of the manual's page in one language.
func (s *system) recipe(language string) string {
	page, err := os.ReadFile("../../../docs/reference/after-publish.md")
	s.must(err)
	return string(regexp.MustCompile("(?s)```" + language + "\n(.*?)```").FindSubmatch(page)[1])
}

// rotate runs the manual's script, and compares its exit code, its output and the oldest partition that is left.
func (s *system) rotate(code int, prints, oldest string) {
	s.Helper()
	relay := s.command().Args
	host, port, _ := net.SplitHostPort(s.mysql.Addr())
	// Not wrapper scripts: a new file cannot be executed while the child of a parallel test still holds it open.
	commands := fmt.Sprintf(`mysql() { %q -u root -h %s -P %s "$@"; }; outbox-relay() { %q "$@" --config %q; }; `,
		s.mysql.Tool(s, "mysql"), host, port, relay[0], relay[len(relay)-1])
	cmd := exec.CommandContext(s.Context(), "bash", "-c", commands+s.recipe("sh"), "rotate.sh", s.database)
	cmd.Dir, cmd.Env = s.dir, []string{"PATH=" + os.Getenv("PATH")}
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code || !strings.Contains(string(out), prints) {
		s.Fatalf("the script: %v, want exit code %d and %q:\n%s", err, code, prints, out)
	}
	var got string
	s.must(s.conn.QueryRowContext(s.Context(), `SELECT PARTITION_NAME FROM information_schema.PARTITIONS
		WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = 'outbox_events' AND PARTITION_ORDINAL_POSITION = 1`).Scan(&got))
	s.equal("the oldest partition", got, oldest)
}

func TestPartitionRecipe(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"binlog", "poll"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			o := setup{table: "outbox_events", source: ", mode: " + mode}
			if mode == "poll" {
				o.mysql = sandbox.MySQLNoBinlog.Shared(t)
			}
			s := newSystem(t, o)
			insert := func(id, payload int) string { // id 0 is the next one
				return fmt.Sprintf("INSERT INTO outbox_events (id, aggregate_type, aggregate_id, event_type, payload, "+
					"idempotency_key) VALUES (%d, 'order', 'k%d', 'Placed', '%[2]d', UUID())", id, payload)
			}
			s.sql(s.recipe("sql"))
			s.relay()
			s.rotate(0, "", "p10000000")
			s.sql(insert(0, 1))
			s.relay()
			s.prints(6, "no later partition has a row yet", "verify", "--partition", "p10000000")

			// The script adds no partition while the transaction is open, which it would have to wait for.
			s.sql(insert(40_000_001, 3), "ALTER TABLE outbox_events REORGANIZE PARTITION pmax INTO "+
				"(PARTITION p80000000 VALUES LESS THAN (80000000), PARTITION pmax VALUES LESS THAN MAXVALUE)")
			s.relay()
			late, err := s.mysql.DB(t, s.database).BeginTx(t.Context(), nil)
			s.must(err)
			defer late.Rollback()
			_, err = late.Exec(insert(2, 2))
			s.must(err)
			s.rotate(6, "an open transaction has written rows to it", "p10000000")
			s.must(late.Commit())
			s.rotate(6, "1 row of the partition is still in flight", "p10000000")
			s.relay()

			s.unlogged(insert(4, 4), "UPDATE outbox_events SET status = 'PUBLISHED' WHERE id = 4")
			s.rotate(1, "partition p10000000 is NOT safe to drop", "p10000000")
			s.run(0, "verify", "--partition", "p10000000", "--repair", "--yes")
			s.unlogged(insert(5, 5), "UPDATE outbox_events SET status = 'FAILED' WHERE id = 5")
			s.prints(6, "1 row of the partition has failed", "verify", "--partition", "p10000000",
				"--set", "tables[0].after_publish.action=mark")
			s.unlogged("DELETE FROM outbox_events WHERE id = 5")
			s.rotate(0, "partition p10000000 is safe to drop", "p20000000")

			s.sql(insert(0, 6))
			s.relay()
			s.equal("records", s.contents(s.topic), "k1=1 k3=3 k2=2 k4=4 k6=6")
			s.run(0, "verify")
		})
	}
}

// A blocked INSERT has drawn its id, but not even an uncommitted read shows its row.
func TestAPartitionIsNotSafeWhileAnInsertWaits(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{mysql: sandbox.RunMySQL(t, sandbox.MySQLOptions{}), source: ", mode: poll"})
	s.sql("ALTER TABLE outbox PARTITION BY RANGE (id) " +
		"(PARTITION p10 VALUES LESS THAN (10), PARTITION pmax VALUES LESS THAN MAXVALUE)")
	s.sql("BEGIN", "SELECT id FROM outbox PARTITION (p10) FOR UPDATE")
	db, inserted := s.mysql.DB(t, s.database), make(chan error, 1)
	go func() {
		inserted <- s.mysql.Exec(t.Context(), "SET innodb_lock_wait_timeout = 3600",
			"INSERT INTO "+s.database+".outbox (aggregate_id, payload) VALUES ('a', '1')")
	}()
	for waits := 0; waits == 0; time.Sleep(200 * time.Millisecond) { // InnoDB does not refresh the list more often
		s.must(db.QueryRowContext(t.Context(),
			"SELECT COUNT(*) FROM information_schema.INNODB_TRX WHERE trx_state = 'LOCK WAIT'").Scan(&waits))
	}
	_, err := db.Exec("INSERT INTO outbox (id, aggregate_id, payload) VALUES (10, 'b', '10')")
	s.must(err)
	s.prints(6, "is running a long statement", "verify", "--partition", "p10")
	s.sql("COMMIT")
	s.must(<-inserted)
	s.relay()
	s.verify(0, "1 delivered", "--partition", "p10")
	s.prints(6, "grant it PROCESS", "verify", "--partition", "p10", s.limitedAccount("outbox"))
}

func TestPartitionsByTime(t *testing.T) {
	t.Parallel()
	for name, scheme := range map[string]string{
		"columns": "RANGE COLUMNS (created_at) (PARTITION old VALUES LESS THAN ('2020-01-01'), " +
			"PARTITION current VALUES LESS THAN ('2999-01-01'), PARTITION pmax VALUES LESS THAN (MAXVALUE))",
		"days": "RANGE (TO_DAYS(created_at)) (PARTITION old VALUES LESS THAN (TO_DAYS('2020-01-01')), " +
			"PARTITION current VALUES LESS THAN (TO_DAYS('2999-01-01')), PARTITION pmax VALUES LESS THAN MAXVALUE)",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSystem(t, setup{})
			s.sql("ALTER TABLE outbox DROP PRIMARY KEY, ADD PRIMARY KEY (id, created_at) PARTITION BY " + scheme)
			s.relay()
			s.sql("INSERT INTO outbox (aggregate_id, payload, created_at) VALUES ('a', '1', '2019-12-31 23:59:59'), " +
				"('a', '2', '2020-01-01'), ('a', '3', '2999-01-01')")
			s.relay()
			s.verify(0, "1 delivered", "--partition", "old")
			s.verify(6, "1 delivered", "--partition", "current") // although a later partition has a row
			s.verify(6, "1 delivered", "--partition", "pmax")
			s.prints(6, "the table has no partition", "verify", "--partition", "p`1")
			s.prints(64, "whole partition", "verify", "--partition", "old", "--since", "1h")
		})
	}
}

func TestAnOldRowThatWasNeverMarkedKeepsItsPartition(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{rule: defaultRule + ", after_publish: {action: mark}"})
	s.sql("ALTER TABLE outbox PARTITION BY RANGE (id) " +
		"(PARTITION p10 VALUES LESS THAN (10), PARTITION pmax VALUES LESS THAN MAXVALUE)")
	s.relay()
	s.insert(1, "a")
	s.insertUnlogged(2, "a")
	s.insert(10, "a")
	s.relay()
	s.unlogged("UPDATE outbox SET created_at = created_at - INTERVAL 30 DAY WHERE id < 10")
	s.deleteRecordsBefore(1)
	s.verify(6, "0 delivered, 1:expired, 2:unknown", "--partition", "p10")
	s.unlogged("DELETE FROM outbox WHERE id = 2")
	s.verify(0, "0 delivered, 1:expired", "--partition", "p10")
}

func TestAnOldRowKeepsItsPartitionIfTheRelayDoesNotMark(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{})
	s.sql("ALTER TABLE outbox PARTITION BY RANGE (id) " +
		"(PARTITION p10 VALUES LESS THAN (10), PARTITION pmax VALUES LESS THAN MAXVALUE)")
	s.relay()
	s.insert(10, "a")
	s.insert(11, "a")
	s.relay()
	s.insertUnlogged(1, "a")
	s.unlogged("UPDATE outbox SET created_at = created_at - INTERVAL 30 DAY WHERE id = 1")
	s.deleteRecordsBefore(1)
	s.verify(6, "0 delivered, 1:unknown", "--partition", "p10")
}
