package compat

import (
	"database/sql"
	"path/filepath"
	"testing"

	"outbox-relay/internal/testkit/kittest"
)

// sagaService is testdata/kitservice, built with one kit.
type sagaService struct {
	t           *testing.T
	build       *build
	binary, dsn string
}

// do runs the service's commands in order.
func (s sagaService) do(commands ...string) {
	s.t.Helper()
	run(s.t, "", s.binary, append([]string{s.dsn}, commands...)...)
}

type mixedTest func(t *testing.T, db *sql.DB, old, now sagaService)

// swapped returns the test with the roles of the two kits exchanged.
func swapped(test mixedTest) mixedTest {
	return func(t *testing.T, db *sql.DB, old, now sagaService) { test(t, db, now, old) }
}

// Instances on the release's kit and on this one take turns at the same tables and messages.
func TestKitSagasWithMixedReleases(t *testing.T) {
	t.Parallel()
	source, err := filepath.Abs("testdata/kitservice/main.go")
	must(t, err)
	compile := func(t *testing.T, b *build) string {
		binary := filepath.Join(t.TempDir(), "kitservice")
		run(t, b.dir, "go", "build", "-o", binary, source)
		return binary
	}
	releases, upgraded := since(t, second), compile(t, current)
	for _, released := range releases {
		t.Run(released.name, func(t *testing.T) {
			binary := compile(t, released)
			tests := map[string]mixedTest{
				"any mix completes and compensates":    testAnyMix,
				"the release ignores error reports":    testIgnoredErrorReports,
				"the release gets an early step ended": testEarlyStep,
				"the release ran an External action":   testExternalActionOfRelease,
				"the release ignores stored replies":   testIgnoredStoredReplies,
				"the release ends a cancelled saga":    testCancelledSaga,
				"the release accepts a resolution":     testAcceptedResolution,
			}
			if released.atLeast(ninth) {
				tests["this kit obeys the release's notice"] = testNoticeBlocksARetry
				tests["the release obeys this kit's notice"] = swapped(testNoticeBlocksARetry)
				tests["this kit reads the release's headers"] = testPrunedBarrier
				tests["the release reads this kit's headers"] = swapped(testPrunedBarrier)
				tests["the release accepts a reply to its notice"] = testReplyToANotice
			}
			if released.atLeast(tenth) {
				tests["the release records this kit's late success"] = testLateSuccessIsRecorded
				tests["this kit records the release's late success"] = swapped(testLateSuccessIsRecorded)
			}

			for name, test := range tests {
				t.Run(name, func(t *testing.T) {
					db := kittest.DB(t)
					dsn := kittest.Server(t).RootDSN(kittest.Query(t, db, "SELECT DATABASE()"))
					old, now := sagaService{t, released, binary, dsn}, sagaService{t, current, upgraded, dsn}
					old.do("create")
					test(t, db, old, now)
				})
			}
		})
	}
}

func wantSagas(t *testing.T, db *sql.DB, states, effects string) {
	t.Helper()
	kittest.Equal(t, kittest.Query(t, db, "SELECT state FROM saga_instances ORDER BY correlation_id"), states)
	kittest.Equal(t, kittest.Effects(t, db), effects)
}

// Each command is handled by both kits. They take turns at being first, and at the replies.
func testAnyMix(t *testing.T, db *sql.DB, old, now sagaService) {
	for id, order := range map[string][2]sagaService{"1": {old, now}, "2": {now, old}} {
		for _, mode := range []string{"works", "rejects"} {
			kittest.Exec(t, db, "DELETE FROM effects")
			first, other := order[0], order[1]
			first.do("start=" + id + mode)
			for range 3 {
				first.do("retry="+id+mode, "charge="+mode, "one command")
				other.do("charge="+mode, "commands", "replies")
				first, other = other, first
			}
			state := kittest.Query(t, db, "SELECT state FROM saga_instances WHERE correlation_id = ?", id+mode)
			kittest.Equal(t, state+": "+kittest.Effects(t, db),
				map[string]string{"works": "COMPLETED: Reserve Charge", "rejects": "COMPENSATED: Reserve -Reserve"}[mode])
		}
	}
}

func testIgnoredErrorReports(t *testing.T, db *sql.DB, old, now sagaService) {
	old.do("start=1", "commands", "replies")
	now.do("charge=fails", "commands")
	kittest.Equal(t, kittest.Query(t, db, "SELECT payload->>'$.failed_action' FROM outbox_events"), "Charge")
	old.do("replies")
	wantSagas(t, db, "RUNNING", "Reserve")
	old.do("retry=1", "commands", "replies")
	wantSagas(t, db, "COMPLETED", "Reserve Charge")
}

func testEarlyStep(t *testing.T, db *sql.DB, old, now sagaService) {
	old.do("start=1", "commands", "replies", "charge=unknown", "commands", "expire")
	now.do("charge=unknown", "commands")
	old.do("replies", "commands", "replies")
	wantSagas(t, db, "COMPENSATED", "Reserve -Reserve")
}

func testExternalActionOfRelease(t *testing.T, db *sql.DB, old, now sagaService) {
	old.do("start=1", "commands", "replies", "commands", "replies")
	old.do("start=2", "commands", "replies", "charge=fails", "commands", "expire")
	now.do("charge=unknown", "commands")
	old.do("replies")
	wantSagas(t, db, "COMPLETED COMPENSATION_FAILED", "Reserve Charge Reserve")
	old.do("expire", "commands", "replies", "commands", "replies")
	wantSagas(t, db, "COMPLETED COMPENSATED", "Reserve Charge Reserve -Charge -Reserve")
}

func testIgnoredStoredReplies(t *testing.T, db *sql.DB, old, now sagaService) {
	old.do("start=1", "commands")
	now.do("name=other", "replies")
	old.do("recover")
	wantSagas(t, db, "RUNNING", "Reserve")
	now.do("recover")
	old.do("commands", "replies")
	wantSagas(t, db, "COMPLETED", "Reserve Charge")
}

func testCancelledSaga(t *testing.T, db *sql.DB, old, now sagaService) {
	old.do("start=1", "commands", "replies")
	now.do("cancel=1")
	old.do("commands", "replies", "commands", "replies")
	wantSagas(t, db, "COMPENSATED", "Reserve Charge -Charge -Reserve")
}

func testAcceptedResolution(t *testing.T, db *sql.DB, old, now sagaService) {
	old.do("start=1", "commands", "replies", "commands", "expire", "expire")
	kittest.Exec(t, db, "DELETE FROM outbox_events")
	wantSagas(t, db, "COMPENSATION_FAILED", "Reserve Charge")
	now.do("resolve=1")
	kittest.Exec(t, db, "UPDATE saga_barriers SET compensated = FALSE") // as in a database of the participant's own
	old.do("commands", "replies")
	wantSagas(t, db, "COMPENSATED", "Reserve Charge -Reserve")
}

// resolveAheadOfTheRefund leaves a refund and then the notice of Resolve in the outbox. It reopens the barrier, as if
// the participant had its own database.
func resolveAheadOfTheRefund(t *testing.T, db *sql.DB, orchestrator sagaService) {
	orchestrator.do("start=1", "commands", "replies", "commands", "expire", "expire", "replies", "resolve=1")
	kittest.Exec(t, db, "UPDATE saga_barriers SET compensated = FALSE, reason = '' WHERE compensated")
}

const chargeError = "SELECT last_error FROM saga_steps WHERE action = 'Charge'"

func testNoticeBlocksARetry(t *testing.T, db *sql.DB, orchestrator, participant sagaService) {
	resolveAheadOfTheRefund(t, db, orchestrator)
	kittest.Exec(t, db, "UPDATE outbox_events SET id = id + 1000 WHERE event_type = 'Refund'") // it arrives last
	participant.do("commands")
	orchestrator.do("replies")
	wantSagas(t, db, "COMPENSATED", "Reserve Charge -Reserve")
	kittest.Equal(t, kittest.Query(t, db, chargeError), "(resolved by hand)")
}

// The release receives both replies to the refund: the usual one, and the one that answers the notice.
func testReplyToANotice(t *testing.T, db *sql.DB, old, now sagaService) {
	resolveAheadOfTheRefund(t, db, old)
	now.do("commands")
	old.do("replies")
	wantSagas(t, db, "COMPENSATED", "Reserve Charge -Charge -Reserve")
}

// The participant has refunded a charge that an operator has also resolved. The step must show the participant's
// success, or the operator would refund the charge again.
func testLateSuccessIsRecorded(t *testing.T, db *sql.DB, orchestrator, participant sagaService) {
	testReplyToANotice(t, db, orchestrator, participant)
	kittest.Equal(t, kittest.Query(t, db, chargeError), "(resolved by hand, but the participant also succeeded)")
}

// Reserve has no result, so only the headers of its compensation show that it has run. Saga 1 has received the reply.
// Saga 2 has not, and relies on its start time and on the row that PruneBarriers leaves.
func testPrunedBarrier(t *testing.T, db *sql.DB, orchestrator, participant sagaService) {
	orchestrator.do("start=1", "commands", "replies", "charge=rejects", "commands", "replies")
	kittest.Exec(t, db, "DELETE FROM saga_barriers")
	participant.do("commands")
	orchestrator.do("replies", "start=2", "commands")
	kittest.Exec(t, db, "UPDATE saga_instances SET created_at = created_at - INTERVAL 2 DAY")
	kittest.Exec(t, db, "UPDATE saga_barriers SET updated_at = updated_at - INTERVAL 1 DAY")
	orchestrator.do("cancel=2")

	kittest.Exec(t, db, "RENAME TABLE saga_instances TO hidden") // or the barriers of open sagas would be kept
	runProgram(t, orchestrator.build, "kitoperator", orchestrator.dsn, "prune")
	kittest.Exec(t, db, "RENAME TABLE hidden TO saga_instances")

	participant.do("commands")
	orchestrator.do("replies")
	wantSagas(t, db, "COMPENSATION_FAILED COMPENSATION_FAILED", "Reserve Reserve")
}

// The inbox stores a hash of a discarded event, so that it ignores a replay and still applies a correction.
func TestKitDiscardsSurviveAnUpgradeAndARollback(t *testing.T) {
	t.Parallel()
	eachDirection(t, ninth, func(t *testing.T, from, to *build) {
		m := kittest.Server(t)
		dsn := m.RootDSN(m.NewDatabase(t))
		runProgram(t, from, "kitoperator", dsn, "discard=wrong")
		applied := runProgram(t, to, "kitoperator", dsn, "deliver=wrong", "deliver=corrected", "deliver=corrected")
		kittest.Equal(t, applied, "corrected\n")
	})
}
