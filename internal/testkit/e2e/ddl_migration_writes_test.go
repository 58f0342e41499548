package e2e_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"outbox-relay/internal/status"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/testkit/checklist"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

var tableMigrations = flag.Int("table-migrations", 60, "migrations in TestRandomMigrationsOfATableThatTheRelayWrites")

// Polling, the cleanup and the audit all work on the table while it is altered.
func TestRandomMigrationsOfATableThatTheRelayWrites(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"poll", "binlog"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			s := newAuditSite(t, e2e.SiteOptions{}, mode == "poll")
			s.options.RuleConfig = checklist.RuleConfig(2 * time.Second)
			if cleanupRule(t, mode == "poll") == markingRule {
				s.options.RuleConfig = ", after_publish: {action: mark, retention: 2s}"
			}
			s.run()
			waitStatus(t, s.relay, "it has caught up", func(st status.Status) bool { return st.CaughtUp })
			unseen := map[string]bool{}
			func() {
				defer async.Start(t.Context(), func(ctx context.Context) { s.keepInserting(ctx, unseen) })()
				s.migrateAtRandom(*tableMigrations)
			}()
			s.await("SELECT COUNT(*) FROM orders_outbox", "0")
			rows := len(unseen)
			for _, m := range committedMessages(t, s.Name+".order") {
				delete(unseen, string(m.Key))
			}
			if rows == 0 || len(unseen) > 0 {
				t.Errorf("Kafka lacks %d of %d rows", len(unseen), rows)
			}
			s.expectVerified(int64(rows))
			for line := range strings.Lines(s.relay.Log()) {
				if strings.Contains(line, "msg=halted") || strings.Contains(line, "concurrent DDL") {
					t.Error(line)
				} else if strings.Contains(line, "level=WARN") {
					t.Log(line)
				}
			}
			t.Logf("%d migrations, %d rows", *tableMigrations, rows)
		})
	}
}

var errDeadlock = &mysql.MySQLError{Number: 1213}

// keepInserting adds the key of each committed row to keys, until ctx ends.
func (s markSite) keepInserting(ctx context.Context, keys map[string]bool) {
	for backoff.Sleep(ctx, 5*time.Millisecond) == nil {
		key := fmt.Sprint("k", len(keys))
		_, err := s.DB.Exec(e2e.InsertStatement(goodRow(key)))
		if err == nil {
			keys[key] = true
		} else if !errors.Is(err, errDeadlock) {
			s.t.Error(err)
			return
		}
	}
}

// migrateAtRandom runs instant, in-place and copying migrations.
func (s markSite) migrateAtRandom(count int) {
	cycles := [][]string{
		{"ADD a INT", "ADD INDEX a (a)", "DROP a"},
		{"ADD b INT FIRST", "RENAME COLUMN b TO c", "MODIFY c BIGINT AFTER id", "DROP c"},
		{"ADD INDEX by_status (status, attempts)", "DROP INDEX by_status"},
		{"MODIFY aggregate_id VARCHAR(300) NOT NULL", "MODIFY aggregate_id VARCHAR(40) NOT NULL"},
		{"FORCE"},
	}
	steps := make([]int, len(cycles))
	random := rand.New(rand.NewPCG(*migrationSeed, 0))
	for range count {
		i := random.IntN(len(cycles))
		s.exec("ALTER TABLE orders_outbox " + cycles[i][steps[i]%len(cycles[i])])
		steps[i]++
		time.Sleep(time.Duration(random.IntN(40)) * time.Millisecond) // so that the next one meets another statement
	}
}

func TestRecreatingTheDatabaseLeavesNoRowUnchecked(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"poll", "binlog"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			var o e2e.SiteOptions
			if mode == "binlog" { // an idle server gives the audit nothing to read before the drop
				o.MySQL = sandbox.RunMySQL(t, sandbox.Flavor("").Options())
			}
			s := newAuditSite(t, o, mode == "poll")
			s.options.RuleConfig = cleanupRule(t, mode == "poll")
			// The pause lets a pass begin without the tables.
			recreate := fmt.Sprintf("DROP DATABASE %[1]s; DO SLEEP(4); CREATE DATABASE %[1]s; USE %[1]s", s.Database())
			for _, table := range []string{"orders_outbox", "shipments_outbox"} {
				var create string
				if err := s.DB.QueryRow("SHOW CREATE TABLE "+table).Scan(&table, &create); err != nil {
					t.Fatal(err)
				}
				recreate += "; " + create
			}
			s.run("--set=audit.delay=3s")
			s.audited()
			time.Sleep(time.Second) // the next pass has chosen its rows by then
			s.add("order", "first")
			s.awaitStored("orders_outbox")
			s.exec(recreate)
			s.add("order", "last")
			s.awaitStored("orders_outbox")
			s.expectVerified(1)
			if strings.Contains(s.relay.Log(), "could not check") {
				t.Error("the audit warns of unchecked rows")
			}
			s.endDelay("orders_outbox")
		})
	}
}

// The binlog lacks the new key of the rows that wait, so they go once they are found in Kafka.
//
//tier:slow
func TestRowsThatWaitAtAChangeOfThePrimaryKeyAreDeleted(t *testing.T) {
	t.Parallel()
	s := newAuditSite(t, e2e.SiteOptions{}, false)
	s.options.RuleConfig = waitingRule
	s.run()
	s.add("order", "before")
	s.expectVerified(1)

	s.exec("ALTER TABLE orders_outbox ADD tenant INT NOT NULL DEFAULT 1, DROP PRIMARY KEY, ADD PRIMARY KEY (id, tenant)")
	s.add("order", "after")
	s.expectVerified(2)
	s.endDelay("orders_outbox")
}
