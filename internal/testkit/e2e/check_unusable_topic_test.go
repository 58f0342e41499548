package e2e_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// expectCheck runs check, and compares the states of the items about the misspelled topic and about invalid topics.
func (s markSite) expectCheck(wantMissing, wantInvalid preflight.State, args ...string) {
	s.t.Helper()
	out, err := s.Command(testContext(s.t), append([]string{"check", "--json"}, args...)...)
	sandbox.Require(s.t, err)
	var report preflight.Report
	if err := json.Unmarshal([]byte(out.Stdout), &report); err != nil {
		s.t.Fatalf("%q: %v: %+v", args, err, out)
	}

	states := map[string]preflight.State{}
	for _, item := range report.Items {
		states[item.Name] = item.State
	}
	missing, invalid := states["topic "+s.Name+".oder"], states["topics of "+s.Database()+".orders_outbox"]
	fails := wantMissing == preflight.Failed || wantInvalid == preflight.Failed
	if missing != wantMissing || invalid != wantInvalid || fails != (out.Code != 0) {
		s.t.Errorf("%q: want %q and %q, got exit code %d and %s", args, wantMissing, wantInvalid, out.Code, out.Stdout)
	}
}

func TestCheckReportsTheTopicsThatAFirstSnapshotCannotUse(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.add("oder", "a")
	s.add("an order", "b")
	const snapshot = "--set=source.start=snapshot"

	s.expectCheck(preflight.Failed, preflight.Failed, snapshot)
	s.expectCheck(preflight.Warning, preflight.Warning, "--set=source.start=latest")
	s.expectCheck(preflight.Warning, preflight.Failed, snapshot, "--set=tables[0].snapshot.where=aggregate_id = 'b' -- b")
	s.expectCheck("", preflight.Warning, snapshot, "--set=poison.policy=skip",
		"--set=kafka.create_topics.enabled=true", "--set=kafka.create_topics.replication_factor=1")
}

func TestCheckIgnoresTheTopicsOfRowsThatNoRulePublishes(t *testing.T) {
	t.Parallel()
	const rule = "  - {table: <database>.mixed, topic: 'mixed.{aggregate_type}', when: {event_type: [Public]}, " +
		"otherwise: ignore}\n"
	s := newMarkSite(t, e2e.SiteOptions{Rules: rule})
	s.First = "snapshot"
	s.exec("CREATE TABLE mixed LIKE orders_outbox; GRANT SELECT ON mixed TO <user>")
	s.exec(`INSERT INTO mixed (aggregate_type, aggregate_id, event_type, payload, idempotency_key)
VALUES ('ignored', 'a', 'Private', '{}', UUID()), ('not valid', 'b', 'Private', '{}', UUID())`)

	out, err := s.Command(testContext(t), "check", "--json")
	if err != nil || out.Code != 0 || strings.Contains(out.Stdout, "mixed.ignored") {
		t.Errorf("got %+v, %v", out, err)
	}
}

func TestCheckFailsForTheMissingTopicOfAPendingRow(t *testing.T) {
	t.Parallel()
	s := newPollSite(t, e2e.SiteOptions{})
	s.add("oder", "a")
	s.expectCheck(preflight.Failed, "")

	s.exec("UPDATE orders_outbox SET status = 'FAILED'")
	s.expectCheck(preflight.Warning, "")
}

func TestAReloadAddsATableWhoseSnapshotWillStall(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.exec("CREATE TABLE added LIKE orders_outbox; GRANT SELECT ON added TO <user>")
	s.exec(`INSERT INTO added (aggregate_type, aggregate_id, event_type, payload, idempotency_key)
VALUES ('oder', 'a', 'Placed', '{}', UUID())`)
	r := s.start("action: mark")
	noProblem(t, r)

	config, err := r.Config()
	sandbox.Require(t, err)
	rule := "  - {table: " + s.Database() + ".added, topic: '" + s.Name + ".{aggregate_type}', from: snapshot}\n"
	if applied, err := r.Reload(testContext(t), strings.Replace(config, "tables:\n", "tables:\n"+rule, 1)); !applied {
		t.Fatalf("the reload was refused: %v", err)
	}
	onlyProblem(t, r, problem.TopicStalled, "1 row")
	expectCommand(t, r, 1, "the relay has yet to publish those rows", "check", "--json")
}

// stalledSnapshot starts a relay whose snapshot has been read to its end. Two of its rows and one newer row wait for a
// misspelled topic.
func stalledSnapshot(t *testing.T) (markSite, *e2e.Relay, problem.Problem) {
	t.Helper()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.First = "snapshot"
	s.add("oder", "a", "b")
	r := s.start("action: mark")
	waitWaiting(t, s.Site, r, "oder", 2)
	waitStatus(t, r, "the snapshot has been read", func(st status.Status) bool { return st.Snapshot == nil })
	s.add("oder", "newer")

	stall := onlyProblem(t, r, problem.TopicStalled, "3 rows")
	if slices.ContainsFunc(stall.Steps, func(s problem.Step) bool { return strings.Contains(s.Command, "relay fix") }) {
		t.Fatalf("a step needs fix, which cannot count the rows of a snapshot: %s", stall.Line())
	}
	s.exec("UPDATE orders_outbox SET aggregate_type = 'order'")
	return s, r, stall
}

// fixAll runs fix for each problem until none is left, and expects the rows of stalledSnapshot in Kafka.
func (s markSite) fixAll(r *e2e.Relay) {
	s.t.Helper()
	waitStatus(s.t, r, "fix has resolved every problem", func(st status.Status) bool {
		if len(st.Problems) > 0 { // the id changes if the problem gains rows, in which case the next attempt has the new id
			_, _ = r.Command(testContext(s.t), "fix", st.Problems[0].ID, "--yes")
		}
		return st.Problems != nil && len(st.Problems) == 0 && s.value(statusCounts) == "3 PUBLISHED"
	})
	s.awaitRecords(r, "order", 3)
}

//tier:long
func TestARestartPublishesTheCorrectedRowsOfAStalledSnapshot(t *testing.T) {
	t.Parallel()
	s, r, stall := stalledSnapshot(t)
	expectCommand(t, r, 7, "with one UPDATE, and restart", "fix", stall.ID, "--yes")
	waitWaiting(t, s.Site, r, "oder", 3)

	stop(t, r)
	r = s.start("action: mark")
	s.awaitRecords(r, "order", 2)
	s.fixAll(r)
}

//tier:long
func TestTheRowsOfAStalledSnapshotCanBeSkipped(t *testing.T) {
	t.Parallel()
	s, r, stall := stalledSnapshot(t)
	s.command(r, shownCommand(t, stall, "to skip the waiting rows")...)
	s.fixAll(r)
}

func TestFixDeletesTheFailedRowsThatItHasPublishedInPollMode(t *testing.T) {
	t.Parallel()
	s := newPollSite(t, e2e.SiteOptions{Config: "poison: {policy: skip}\naudit: {enabled: true}"})
	s.add("an order", "corrected", "junk")
	r := s.start("action: delete")
	s.await(rowStatuses, "corrected=FAILED junk=FAILED")
	var skipped problem.Problem
	sandbox.Eventually(t, "both rows are listed", func() bool {
		skipped = onlyProblem(t, r, problem.RowsSkipped)
		return skipped.Rows.Count == 2
	})

	s.exec("UPDATE orders_outbox SET aggregate_type = 'order' WHERE aggregate_id = 'corrected'")
	expectCommand(t, r, 0, `"deleted":1`, "fix", skipped.ID, "--give-up", "--yes", "--json")
	s.expect(rowStatuses, "junk=FAILED")
	s.awaitRecords(r, "order", 1)
}
