package binlog_test

import (
	"strings"
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/internal/testkit/sandbox"
)

// The application moves to a server that goes on replicating from the former primary.
//
//tier:slow
func TestANewPrimaryThatStillReplicatesIsARival(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]sandbox.MySQLOptions{
		"mysql":    {Args: []string{"--binlog-transaction-compression=ON"}},
		"mariadb":  sandbox.MariaDB11.Options(),
		"no GTIDs": sandbox.MySQLNoGTIDs.Options(),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			former, replica, next := appServer(t, o), sandbox.RunMySQL(t, o), sandbox.RunMySQL(t, o)
			if former.MariaDB() {
				onServer(t, former, "GRANT SLAVE MONITOR ON *.* TO minimal")
			}
			sandbox.Require(t, replica.Follow(t.Context(), former))
			sandbox.Require(t, next.Follow(t.Context(), former))
			replicate := func() {
				insertKeys(t, former, "replicated")
				sandbox.Require(t, replica.CatchUp(t.Context(), former))
				sandbox.Require(t, next.CatchUp(t.Context(), former))
			}
			replicate()
			onServer(t, next, "SET GLOBAL read_only = OFF", "FLUSH PRIVILEGES")
			f := newFollower(t, replica).start(replica, former, next)
			f.awaitReading(replica)
			round := binlog.SearchForRivals(t, f.reader)
			for range 4 {
				replicate()
				onServer(t, next, "UPDATE app.o SET aggregate_id = 'marked'", "FLUSH BINARY LOGS")
				if found := round(); found != nil {
					t.Fatalf("harmless writes: %+v", found)
				}
			}

			promoted := binlog.SearchForRivals(t, f.reader) // it first sees the server writable after the row
			onServer(t, next, "SET GLOBAL read_only = ON")
			promoted()
			onServer(t, next, "SET GLOBAL read_only = OFF")
			onServer(t, next, "INSERT INTO app.o(id, aggregate_id) VALUES (1000, 'missed')")
			round()
			promoted()
			for range 2 {
				if found := round(); found == nil || !strings.Contains(found.Detail, next.Addr()) {
					t.Fatalf("one new row: %+v", found)
				}
			}
			if promoted() == nil {
				t.Fatal("a row just after a promotion was not found")
			}
			if !next.NoGTIDs() {
				onServer(t, next, "FLUSH BINARY LOGS", "FLUSH PRIVILEGES")
				f.start(replica, next).awaitStale("does not receive the writes that are made on the server at " + next.Addr())
				newFollower(t, former).start(former, next).awaitWarning("second_primary", next.Addr())
			}

			sandbox.Require(t, former.Follow(t.Context(), next)) // a pair of primaries
			onServer(t, former, "SET GLOBAL read_only = OFF")
			sandbox.Require(t, former.CatchUp(t.Context(), next))
			sandbox.Require(t, replica.CatchUp(t.Context(), former))
			sandbox.Eventually(t, "the row has arrived", func() bool { return round() == nil })
		})
	}
}
