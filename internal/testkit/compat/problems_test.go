package compat

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/internal/testkit/sandbox"
)

// storedCodes are the problems that only the checkpoint knows of after a restart, since 0.5.0.
var storedCodes = []problem.Code{problem.CheckpointLost, problem.RowsSkipped, problem.RowsFilled, problem.TableRenamed}

// These problems and the topics' ids have no format version, so a build that cannot read them would drop them without
// an error. The test runs alone, because ad8ce14 can halt when another test renames a table.
func TestStoredProblemsSurviveAnUpgradeAndARollback(t *testing.T) {
	eachDirectionAndStore(t, fifth, testStoredProblems)
}

func testStoredProblems(t *testing.T, from, to *build, store string) {
	s := newProblemSite(t)
	address, stop := s.startWithProblems(from, store)
	ids := s.awaitStoredProblems(address)
	stop()

	address, stop = s.start(to, store)
	wantSame(t, "the ids of the problems", s.awaitStoredProblems(address), ids)
	stop()

	// Only the stored id shows that this is another topic, and only the stored rename leads back to the waiting row.
	s.recreateTopic()
	address, stop = s.start(to, store, "--set=tables.1.table="+s.name+".after_rename")
	defer stop()
	s.awaitLoss(address)
	sandbox.Eventually(t, "the row of the renamed table", func() bool { return len(consume(t, s.topic)) > 0 })
	s.wantRecords("renamed=4")
}

// The test runs alone for the same reason.
func TestProblemsAreReportedAsBefore(t *testing.T) {
	wantKept(t, since(t, fifth), 15, func(b *build, facts surface) {
		s := newProblemSite(t)
		address, stop := s.startWithProblems(b, "--set=checkpoint.store=file")
		defer stop()
		s.awaitStoredProblems(address)
		s.awaitStatus(address, "the periodic check to miss the renamed table", func(status status.Status) bool {
			return slices.ContainsFunc(status.Problems, func(p problem.Problem) bool {
				return p.Code == problem.TableRenamed && len(p.Effects) > 0
			})
		})
		var status struct{ Problems []json.RawMessage }
		must(t, sandbox.Endpoint(address).Status(t.Context(), &status))
		for _, listed := range status.Problems {
			var p problem.Problem
			must(t, json.Unmarshal(listed, &p))
			if slices.Contains(storedCodes, p.Code) {
				addJSON(t, facts, string(p.Code), string(listed))
			}
		}
	})
}

// The history is a string to the checkpoint, so TestCheckpointVersions does not show that its renames can be read.
func TestStoredRenamesOpenWhole(t *testing.T) {
	t.Parallel()
	stored, err := os.ReadFile("testdata/checkpoint-v8-problems.json")
	must(t, err)
	c, err := checkpoint.Unmarshal(stored, "orders")
	must(t, err)
	var want struct{ Renames json.RawMessage }
	must(t, json.Unmarshal(unpackHistory(t, c), &want))
	renames := rulehistory.RenamesOf(rulehistory.Decode(c.RuleHistory))
	kittest.Equal(t, len(renames.Tables), 1)
	wantSame(t, "the renames", renames, want.Renames)
}

// newProblemSite returns a site with the tables outbox and before_rename, whose relay skips poison rows.
func newProblemSite(t *testing.T) *site {
	t.Helper()
	s := newSite(t, ", created_at TIMESTAMP(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6)")
	s.sql("CREATE TABLE before_rename LIKE outbox")
	text := fmt.Sprintf(`name: %.48[1]s
source: {address: %[2]q, user: relay, password: relay, start: snapshot, heartbeat: 1s}
kafka: {brokers: [%[3]q]}
http: {address: "127.0.0.1:0"}
poison: {policy: skip}
audit: {enabled: true, delay: 1s}
tables: [{table: %[1]s.outbox, topic: %[4]s}, {table: %[1]s.before_rename, topic: %[4]s}]
`, s.name, sandbox.SharedMySQL(t).Addr(), sandbox.SharedKafka(t).Addrs()[0], s.topic)
	must(t, os.WriteFile(filepath.Join(s.dir, "outbox-relay.yaml"), []byte(text), 0o600))
	return s
}

// startWithProblems starts b, and causes one problem of each of storedCodes.
func (s *site) startWithProblems(b *build, store string) (address string, stop func()) {
	s.t.Helper()
	catchUp := []string{"run", "--until-caught-up", "--set=checkpoint.path=lost"}
	run(s.t, s.dir, b.binary, catchUp...)
	s.insert(`('a', 'Placed', '1')`)
	run(s.t, s.dir, b.binary, catchUp...)

	address, stop = s.start(b, store)
	s.awaitAudited(address, 0)
	s.insert(`('b', 'Placed', '2'), (NULL, 'Placed', '0')`)
	s.awaitAudited(address, 1)
	s.sql("UPDATE outbox SET payload = '3' WHERE aggregate_id = 'b'")
	s.sql("RENAME TABLE before_rename TO after_rename")
	s.sql("INSERT INTO after_rename (aggregate_id, event_type, payload) VALUES ('renamed', 'Placed', '4')")
	return address, stop
}

// awaitStoredProblems waits for a problem of each of storedCodes, and returns their ids.
func (s *site) awaitStoredProblems(address string) map[problem.Code]string {
	s.t.Helper()
	ids := map[problem.Code]string{}
	s.awaitStatus(address, fmt.Sprint("the problems ", storedCodes), func(status status.Status) bool {
		clear(ids)
		for _, p := range status.Problems {
			if slices.Contains(storedCodes, p.Code) {
				ids[p.Code] = p.ID
			}
		}
		return status.Ready && len(ids) == len(storedCodes)
	})
	return ids
}

func (s *site) recreateTopic() {
	s.t.Helper()
	k := sandbox.SharedKafka(s.t)
	admin, err := k.Admin()
	must(s.t, err)
	defer admin.Close()
	must(s.t, admin.DeleteTopic(s.topic))
	sandbox.Eventually(s.t, "the new topic", func() bool {
		return k.CreateTopic(s.t.Context(), s.topic, 1, 0, nil) == nil
	})
}
