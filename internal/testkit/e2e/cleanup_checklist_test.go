package e2e_test

import (
	"path"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/checklist"
	"outbox-relay/internal/testkit/sandbox"
)

// The tests of moves, migrations and renames run under the checklist's delayed delete. With its full retention, all
// their steps happen inside the delay on any machine. They shorten it at the end, and the rows must then go.

const markingRule = ", after_publish: {action: mark}"

var waitingRule, dueRule = checklist.RuleConfig(checklist.Retention), checklist.RuleConfig(time.Second)

// TestWithMarks repeats those tests under the other cleanup.
//
//tier:slow
func TestWithMarks(t *testing.T) {
	t.Parallel()
	for _, test := range []func(*testing.T){
		TestARuleThatFollowsItsRenamedTableLosesAndRepeatsNothing,
		TestARuleThatChangesBeforeTheRenameKeepsPublishing,
		TestATableThatIsCreatedUnderAnAwaitedNameLosesNoRow,
		TestATableThatWasRenamedWhileTheRelayWasStoppedContinues,
		TestVerifyDoesNotRepeatARowFromBeforeARename,
		TestARenamedColumnFitsTheRowsOnBothSides,
		TestASwapInTwoStatementsStaysQuiet,
		TestAPurgeBetweenARenameAndItsRuleIsAPossibleLoss,
		TestACatchUpOutlastsMigrationsAndACrash,
		TestTheAuditKeepsItsPlaceInARenamedTable,
		TestATableThatIsRenamedAwayIsListedUntilItHasARule,
		TestARuleFollowsATableOutOfAPatternBeforeTheRenameIsRead,
		TestCheckPrintsGrantsThatWorkBeforeARename,
		TestCheckPassesWhileAColumnIsRenamedInOneTenantAfterAnother,
		TestATableThatAReplacedPatternLeavesBehindIsListedAndCatchesUp,
		TestARetiredTableStaysQuiet,
		TestRandomMigrationsOfATableThatTheRelayWrites,
		TestRecreatingTheDatabaseLeavesNoRowUnchecked,
		TestAPlannedMoveToAnotherKafkaIsQuiet,
		TestAPlannedMoveToAnotherStoreKeepsTheAuditAndTheRules,
	} {
		qualified := runtime.FuncForPC(reflect.ValueOf(test).Pointer()).Name()
		t.Run(strings.TrimPrefix(path.Ext(qualified), ".Test"), test)
	}
}

// cleanupRule returns the cleanup of such a test, as e2e.RelayOptions.RuleConfig. Polling has no delayed delete.
func cleanupRule(t *testing.T, polls bool) string {
	repeated := strings.HasPrefix(t.Name(), "TestWithMarks/")
	if repeated && polls {
		t.Skip("the test itself has polled with marks")
	}
	if repeated || polls {
		return markingRule
	}
	return waitingRule
}

func (s *auditSite) rowsWait() bool { return strings.Contains(configOf(s.t, s.relay), waitingRule) }

// awaitStored waits until a stored checkpoint has passed the rows of a table, and they are marked if the rule marks.
func (s *auditSite) awaitStored(table string) {
	s.t.Helper()
	if s.rowsWait() {
		waitRelayed(s.t, s.Site, s.relay)
		return
	}
	s.await("SELECT COUNT(*) FROM "+table+" WHERE status <> 'PUBLISHED'", "0")
}

// endDelay makes the waiting rows due, if there is a delay. The tables must become empty without a problem.
func (s *auditSite) endDelay(tables ...string) {
	s.t.Helper()
	if !s.rowsWait() {
		return
	}
	s.expect("SELECT COUNT(*) > 0 FROM "+tables[0], "1")
	reload(s.t, s.relay, strings.ReplaceAll(configOf(s.t, s.relay), waitingRule, dueRule), true)

	for _, table := range tables {
		var last status.Status
		emptied := sandbox.Within(2*time.Minute, func() bool {
			last, _ = s.relay.Status(s.t.Context())
			return s.value("SELECT COUNT(*) FROM "+table) == "0"
		})
		if !emptied {
			s.t.Fatalf("rows stay in %s; the problems are %+v", table, last.Problems)
		}
	}
	noProblem(s.t, s.relay)
}
