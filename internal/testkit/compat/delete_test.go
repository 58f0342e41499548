package compat

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/internal/testkit/sandbox"
)

// The TRUNCATE and the early deletions have no format version, so a build that cannot read them would drop them without
// an error.
func TestADelayedDeleteSurvivesAnUpgradeAndARollback(t *testing.T) {
	t.Parallel()
	eachDirectionAndStore(t, sixth, testDelayedDelete)
}

func testDelayedDelete(t *testing.T, from, to *build, store string) {
	s := newDeletingSite(t, sandbox.SharedMySQL(t))
	s.leaveWaitingRows(from, store)
	before := s.loadCheckpoint(store)
	kittest.Equal(t, len(before.EarlyDeletes), 1)

	// The audit has released every row, so only the retention keeps them. The follower looks once a second.
	address, stop := s.start(to, store)
	s.insert(`('d', 'Placed', '4')`)
	s.awaitAudited(address, 4)
	released := time.Now()
	s.awaitStatus(address, "a later pass of the audit", func(status status.Status) bool {
		return status.Audit != nil && status.Audit.Through.After(released)
	})
	stop()
	kittest.Equal(t, s.rows("TRUE"), "1=PENDING 2=PENDING 3=PENDING 5=PENDING")

	after := s.loadCheckpoint(store)
	wantSame(t, "the early deletions", after.EarlyDeletes, before.EarlyDeletes)
	for _, field := range []string{"emptied", "delayed"} {
		wantSame(t, "the ledger's field "+field, ledgerOf(t, after)[field], ledgerOf(t, before)[field])
	}

	// A shorter retention makes the rows due. Row 5 is the last that the follower reaches.
	_, stop = s.start(to, store, "--set=tables.0.after_publish.retention=1s")
	kittest.Await(t, "", func() string { return s.rows("id = 5") })
	stop()
	kittest.Equal(t, s.rows("TRUE"), "1=PENDING 2=FAILED")
	s.wantRecords("a=1 b=2 c=3 d=4")
}

// The highest ids have no format version either. They are stored only for MySQL 5.7.
func TestTheHighestIDsSurviveAnUpgradeAndARollback(t *testing.T) {
	t.Parallel()
	eachDirectionAndStore(t, sixth, func(t *testing.T, from, to *build, store string) {
		s := newDeletingSite(t, sandbox.MySQL57.Shared(t))
		catchUp := []string{"run", "--until-caught-up", store}
		run(t, s.dir, from.binary, catchUp...)
		s.insert(`('a', 'Placed', '1'), ('b', 'Placed', '2')`)
		run(t, s.dir, from.binary, catchUp...)
		before := s.loadCheckpoint(store)
		kittest.Equal(t, before.HighestIDs[s.name+".outbox"].ID, 2)

		s.sql("CREATE TABLE moves_the_position (id INT)")
		run(t, s.dir, to.binary, catchUp...)
		after := s.loadCheckpoint(store)
		if after.Instance == before.Instance {
			t.Fatalf("%s has not saved the checkpoint", to.name)
		}
		wantSame(t, "the highest ids", after.HighestIDs, before.HighestIDs)
	})
}

// newDeletingSite returns a site with the cleanup and the audit of docs/run/checklist.md, whose relay skips poison
// rows. All rows have one time in the future, so the sweeper takes them for young and only the follower deletes.
func newDeletingSite(t *testing.T, m *sandbox.MySQL) *site {
	t.Helper()
	s := newSiteOn(t, m, ", status VARCHAR(16) NOT NULL DEFAULT 'PENDING'",
		", created_at DATETIME(6) NOT NULL DEFAULT '2100-01-01'")

	text := fmt.Sprintf(`name: %.48[1]s
source: {address: %[2]q, user: root, start: snapshot, heartbeat: 1s}
kafka: {brokers: [%[3]q]}
http: {address: "127.0.0.1:0"}
poison: {policy: skip}
audit: {enabled: true, delay: 1s}
tables: [{table: %[1]s.outbox, topic: %[4]s, after_publish: {action: delete, retention: 24h}}]
`, s.name, m.Addr(), sandbox.SharedKafka(t).Addrs()[0], s.topic)
	must(t, os.WriteFile(filepath.Join(s.dir, "outbox-relay.yaml"), []byte(text), 0o600))
	return s
}

// leaveWaitingRows runs b until it has read these rows, by id:
//
//  1. A failed row, corrected to equal the published row that had its id before a TRUNCATE.
//  2. A failed row.
//  3. A published row.
//  4. A published row that its own transaction has deleted.
func (s *site) leaveWaitingRows(b *build, sets ...string) {
	s.t.Helper()
	address, stop := s.start(b, sets...)
	s.awaitAudited(address, 0)
	s.insert(`('a', 'Placed', '1')`)

	s.sql("TRUNCATE outbox")
	s.insert(`(NULL, 'Placed', '1'), (NULL, 'Placed', '0'), ('b', 'Placed', '2')`)
	s.sql("UPDATE outbox SET aggregate_id = 'a' WHERE id = 1")
	must(s.t, s.mysql.Exec(s.t.Context(), "USE "+s.name, "BEGIN",
		`INSERT INTO outbox (aggregate_id, event_type, payload) VALUES ('c', 'Placed', '3')`,
		"DELETE FROM outbox WHERE id = 4", "COMMIT"))

	s.awaitAudited(address, 3)
	stop()
}

// rows returns the rows that match a condition, as a list of id=status.
func (s *site) rows(condition string) string {
	s.t.Helper()
	db, err := s.mysql.Open(s.name)
	must(s.t, err)
	defer db.Close()

	return kittest.Query(s.t, db, "SELECT CONCAT(id, '=', status) FROM outbox WHERE "+condition+" ORDER BY id")
}

// ledgerOf returns the fields of a checkpoint's ledger, without the help of package afterpublish.
func ledgerOf(t *testing.T, c *checkpoint.Checkpoint) (fields map[string]any) {
	t.Helper()
	must(t, json.Unmarshal(c.Marking, &fields))
	return fields
}
