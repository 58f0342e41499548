package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

// rewindSite prints the rows of a table of its own.
type rewindSite struct {
	*site
	m     *sandbox.MySQL
	table string
}

func newRewindSite(t *testing.T, m *sandbox.MySQL) *rewindSite {
	s := &rewindSite{m: m, table: m.NewDatabase(t) + ".o"}
	mysqlExec(t, m, "CREATE TABLE "+s.table+" (id SERIAL, aggregate_id TEXT, payload TEXT, "+
		"aggregate_type VARCHAR(9) DEFAULT 't', event_type VARCHAR(9) DEFAULT 't')")
	position := "gtid"
	if m.NoGTIDs() {
		position = "file"
	}
	s.site = newSite(t, fmt.Sprintf(`source: {address: %q, user: relay, password: relay, start: latest, position: %s}
kafka: {brokers: [%q]}
tables: [{table: %s, topic: t}]
`, m.Addr(), position, nothingListens, s.table))
	s.wantRows("")
	return s
}

// insert commits a row after the statements.
func (s *rewindSite) insert(key string, statements ...string) {
	insert := fmt.Sprintf("INSERT INTO %s (aggregate_id, payload) VALUES ('row-%s', '1')", s.table, key)
	mysqlExec(s.t, s.m, append(statements, insert)...)
}

func (s *rewindSite) wantRows(want string) {
	s.t.Helper()
	got := ""
	for _, m := range regexp.MustCompile(`row-(\w)`).FindAllStringSubmatch(
		s.exits(0, "run", "--sink=stdout", "--until-caught-up"), -1) {
		got += m[1]
	}
	if got != want {
		s.t.Fatalf("the relay published %q, want %q", got, want)
	}
}

func (s *rewindSite) rewind(code int, to time.Time) string {
	s.t.Helper()
	return s.exits(code, "checkpoint", "set", "--sink=stdout", "--time", to.Format(time.RFC3339Nano))
}

func (s *rewindSite) shownPosition() string {
	var shown struct {
		Position string `json:"gtid_set"`
	}
	sandbox.Require(s.t, json.Unmarshal([]byte(s.exits(0, "checkpoint", "show", "--sink=stdout", "--json")), &shown))
	return shown.Position
}

// nextSecond waits for a whole second, which is all that some servers log.
func nextSecond() time.Time {
	next := time.Now().Truncate(time.Second).Add(time.Second)
	time.Sleep(time.Until(next) + 20*time.Millisecond) // a server may read a coarse clock
	return next
}

func TestARewindRepeatsTheRowsSinceATimeAndSkipsNone(t *testing.T) {
	t.Parallel()
	for _, flavor := range []sandbox.Flavor{"", sandbox.MySQLNoGTIDs, sandbox.MariaDB11} {
		t.Run(string(flavor), func(t *testing.T) {
			t.Parallel()
			s := newRewindSite(t, flavor.Shared(t))
			s.insert("a")
			since := nextSecond()
			s.insert("b")
			s.insert("c", "FLUSH BINARY LOGS")
			s.wantRows("abc")
			holds(t, s.rewind(0, since), []string{"to be published (again)", "undo with: "})
			s.wantRows("bc")

			s.insert("d", "FLUSH BINARY LOGS")
			s.rewind(0, nextSecond())
			s.wantRows("d")
			if shown := s.exits(0, "checkpoint", "show"); strings.Contains(shown, "possible loss") {
				t.Errorf("a rewind loses nothing:\n%s", shown)
			}
		})
	}
}

//tier:slow
func TestAMoveToAnotherStoreKeepsPossibleLossesAndAddsNone(t *testing.T) {
	t.Parallel()
	for _, flavor := range []sandbox.Flavor{"", sandbox.MySQLNoGTIDs, sandbox.MariaDB11} {
		t.Run(string(flavor), func(t *testing.T) {
			t.Parallel()
			s := newRewindSite(t, flavor.Shared(t))
			s.insert("a")
			s.wantRows("a")
			position, store := s.shownPosition(), "--set=checkpoint.store=mysql"
			name := fmt.Sprint("--set=name=store-", time.Now().UnixNano()) // the shared server keeps checkpoints
			s.exits(0, "checkpoint", "set", position, name, "--sink=kafka")
			moved := s.exits(0, "checkpoint", "set", position, name, store, "--sink=kafka")
			wantCount(t, moved, "records a possible loss", 0)
			wantCount(t, s.exits(0, "checkpoint", "show", name, store), "had no earlier checkpoint", 1)
		})
	}
}

// After a reset the same numbers name other transactions, so a smaller position is not an earlier one.
//
//tier:slow
func TestAMoveBackInAnotherHistoryIsAPossibleLoss(t *testing.T) {
	t.Parallel()
	for _, flavor := range []sandbox.Flavor{"", sandbox.MySQLNoGTIDs, sandbox.MariaDB11} {
		t.Run(string(flavor), func(t *testing.T) {
			t.Parallel()
			m := sandbox.RunMySQL(t, flavor.Options())
			reset := m.ResetSQL()
			byTime, typed := newRewindSite(t, m), newRewindSite(t, m)
			for _, s := range []*rewindSite{byTime, typed} {
				s.insert("a")
				s.insert("a")
				s.wantRows("aa")
			}
			nextSecond()
			byTime.insert("b", reset)
			typed.insert("b")
			position := newRewindSite(t, m).shownPosition()
			since := nextSecond()
			byTime.insert("c")
			typed.insert("c")

			byTime.rewind(0, since)
			typed.exits(0, "checkpoint", "set", "--sink=stdout", position)
			for _, s := range []*rewindSite{byTime, typed} {
				s.wantRows("c")
				holds(t, s.exits(0, "checkpoint", "show"), []string{"was reset, restored", "may be missing"})
			}
		})
	}
}

// archiveAndPurge copies the closed binlogs to a new directory, which it returns, and purges them.
func (s *rewindSite) archiveAndPurge() string {
	mysqlExec(s.t, s.m, "FLUSH BINARY LOGS")
	archive := s.t.TempDir()
	files, err := filepath.Glob(filepath.Join(s.m.DataDir(), "binlog.0*"))
	sandbox.Require(s.t, err)
	for _, file := range files[:len(files)-1] {
		data, err := os.ReadFile(file)
		sandbox.Require(s.t, err)
		sandbox.Require(s.t, os.WriteFile(filepath.Join(archive, filepath.Base(file)), data, 0o600))
	}
	sandbox.Require(s.t, s.m.PurgeAllBut(s.t.Context(), 1))
	return archive
}

//tier:slow
func TestAMoveBackThatCannotBeComparedIsNotSilent(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	s := newRewindSite(t, m)
	earlier := s.shownPosition()
	s.insert("a")
	s.wantRows("a")
	position := s.shownPosition()
	mysqlExec(t, m, "REVOKE REPLICATION SLAVE ON *.* FROM relay")
	t.Run("denied", func(t *testing.T) {
		denied := *s.site
		denied.t = t
		holds(t, denied.exits(1, "checkpoint", "set", "--sink=stdout", earlier), []string{"nothing was changed"})
		if got := s.shownPosition(); got != position {
			t.Errorf("the position is %s, want %s", got, position)
		}
	})
	mysqlExec(t, m, "GRANT REPLICATION SLAVE ON *.* TO relay")
	s.exits(0, "checkpoint", "set", "--sink=stdout", position)

	for _, reset := range []bool{false, true} {
		s.insert("a")
		s.wantRows("a")
		if nextSecond(); reset {
			mysqlExec(t, m, m.ResetSQL())
		}
		for range 12 {
			s.insert("b")
		}
		archive := "--set=source.binlog_dir=" + s.archiveAndPurge()
		s.exits(0, "checkpoint", "set", "--sink=stdout", archive, "--time", nextSecond().Format(time.RFC3339))
		rows := strings.Count(s.exits(0, "run", "--sink=stdout", "--until-caught-up", archive), "row-b")
		shown := s.exits(0, "checkpoint", "show")
		if strings.Contains(shown, "may be missing") != reset || !reset && rows != 12 {
			t.Errorf("reset %v: %d of 12 rows were published, and the checkpoint is:\n%s", reset, rows, shown)
		}
		if !reset { // so that the rows after the next reset reach beyond the position
			mysqlExec(t, m, m.ResetSQL())
			s = newRewindSite(t, m)
		}
	}
}

func TestARewindDoesNotStartLateWhenClocksDiffer(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	s := newRewindSite(t, m)
	replicated := func(at time.Duration) string {
		return fmt.Sprint("SET original_commit_timestamp = ", time.Now().Add(at).UnixMicro())
	}
	s.insert("a")
	s.insert("b", replicated(10*time.Minute)) // in a file before the one that is current at the time
	s.insert("c", "FLUSH BINARY LOGS")
	first := nextSecond()
	s.wantRows("abc")
	s.rewind(0, first)
	s.wantRows("bc")

	archive := s.archiveAndPurge()
	holds(t, s.rewind(1, first), []string{"nothing was changed", "reaches back to"})
	archived := s.exits(0, "checkpoint", "set", "--sink=stdout", "--dry-run", "--time", first.Format(time.RFC3339),
		"--set=source.binlog_dir="+archive)
	holds(t, archived, []string{"to be published (again): 2 transactions"})
	second := nextSecond()
	s.insert("d", replicated(-10*time.Minute))
	s.wantRows("d")
	s.rewind(0, second)
	s.wantRows("d")
}

func TestARewindRefusesBadInput(t *testing.T) {
	t.Parallel()
	s := offlineSite(t)
	for args, want := range map[string]string{
		"--time=":               "is not a time",
		"--time=yesterday":      "is not a time",
		"--time=2999-01-01":     "in the future",
		"--time=0001-01-01":     "before 1970",
		"--time=1h --offline":   "leave out --offline",
		"--time=1h " + someUUID: "one GTID set, in quotes, or --time",
	} {
		holds(t, s.exits(64, strings.Fields("checkpoint set "+args)...), []string{want})
	}
	s.exits(1, "checkpoint", "set", "--time=1h") // the source does not respond
	s.wantPosition(someUUID + ":1-7")

	m := sandbox.SharedMySQL(t)
	other := newSite(t, rules(m.Addr(), nothingListens, m.NewDatabase(t)+".o", ""))
	other.exits(0, "checkpoint", "set", someUUID+":1-7", "--offline")
	now := nextSecond().Format(time.RFC3339)
	holds(t, other.exits(1, "checkpoint", "set", "--time", now), []string{"cannot be rewound"})
}
