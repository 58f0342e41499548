package e2e_test

import (
	"bytes"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

func migrate(t *testing.T, s *e2e.Site, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		if _, err := s.DB.ExecContext(testContext(t), statement); err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
	}
}

// waitWithoutHalt waits until the relay has saved a position after all that was executed. A halt fails at once.
func waitWithoutHalt(t *testing.T, s *e2e.Site, r *e2e.Relay) {
	t.Helper()
	executed, err := s.Executed(testContext(t))
	if err != nil {
		t.Fatal(err)
	}
	waitStatus(t, r, "it has caught up", func(st status.Status) bool {
		if st.Halted != "" {
			t.Fatalf("the relay halted: %s", st.Halted)
		}
		c := checkpointOf(t, r)
		return st.Ready && c != nil && c.GTIDSet.ContainsSet(executed)
	})
}

// migrationSite returns a site and a running relay that has stored the outbox's layout.
func migrationSite(t *testing.T) (*e2e.Site, *e2e.Relay) {
	t.Helper()
	s := site(t, e2e.SiteOptions{SaveInterval: 50 * time.Millisecond})
	r := start(t, s, e2e.RelayOptions{})
	insert(t, s, e2e.Row{Kind: "order", Key: "first"})
	waitWithoutHalt(t, s, r)
	return s, r
}

func wantAllRowsOnce(t *testing.T, s *e2e.Site, r *e2e.Relay) {
	t.Helper()
	waitWithoutHalt(t, s, r)
	stop(t, r)
	if report := judge(t, s, relaytest.Options{}); report.Duplicates != 0 {
		t.Error(report)
	}
}

//tier:core
func TestBackToBackAltersUnderLoadDoNotHalt(t *testing.T) {
	t.Parallel()
	s, r := migrationSite(t)
	load, err := s.StartLoad(e2e.Load{Seed: 3, Rate: 200, MaxRows: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer load.Stop()
	for i := range 5 {
		for _, clause := range []string{"ADD a%d VARCHAR(64) AFTER id", "ADD b%d INT", "ADD INDEX (b%d)"} {
			migrate(t, s, "ALTER TABLE orders_outbox "+fmt.Sprintf(clause, i))
		}
	}
	if stats := load.Stop(); stats.Err != nil {
		t.Fatal(stats.Err)
	}
	wantAllRowsOnce(t, s, r)
}

func TestARowBetweenTwoIndexChangesDoesNotHaltAStoppedRelay(t *testing.T) {
	t.Parallel()
	s, r := migrationSite(t)
	stop(t, r)
	migrate(t, s, "ALTER TABLE orders_outbox ADD INDEX (event_type)")
	insert(t, s, e2e.Row{Kind: "order", Key: "between"})
	migrate(t, s, "ALTER TABLE orders_outbox ADD INDEX (created_at)")
	wantAllRowsOnce(t, s, start(t, s, e2e.RelayOptions{}))
}

func TestAlteringASameNamedTableElsewhereDoesNotHalt(t *testing.T) {
	t.Parallel()
	s, r := migrationSite(t)
	stop(t, r)
	other := sandbox.SharedMySQL(t).NewDatabase(t) + ".orders_outbox"
	migrate(t, s, "CREATE TABLE "+other+" LIKE orders_outbox",
		"ALTER TABLE "+other+" MODIFY aggregate_id VARCHAR(64) NOT NULL AFTER id")
	insert(t, s, e2e.Row{Kind: "order", Key: "between"})
	migrate(t, s, "ALTER TABLE "+other+" DROP payload")
	wantAllRowsOnce(t, s, start(t, s, e2e.RelayOptions{}))
}

func TestRestoringAMysqldumpBesideTheRelayDoesNotHalt(t *testing.T) {
	t.Parallel()
	m := sandbox.SharedMySQL(t)
	s, r := migrationSite(t)
	for i, flags := range []string{"--opt", "--add-drop-database --databases"} {
		args := strings.Fields("--set-gtid-purged=OFF " + flags + " " + s.Database())
		dump, err := exec.CommandContext(testContext(t), m.Tool(t, "mysqldump"), args...).Output()
		if err != nil {
			t.Fatal(err)
		}
		// The restore undoes this swap, which a table map does not show.
		migrate(t, s, "ALTER TABLE "+s.Database()+".orders_outbox MODIFY aggregate_id VARCHAR(64) NOT NULL AFTER id")
		restore := exec.CommandContext(testContext(t), m.Tool(t, "mysql"), s.Database())
		restore.Stdin = bytes.NewReader(dump)
		if out, err := restore.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		waitWithoutHalt(t, s, r)
		if n, _ := deliveriesOf(t, s, "first"); n != i+2 {
			t.Fatalf("after %d restores the row was published %d times, want %d", i+1, n, i+2)
		}
	}
}
