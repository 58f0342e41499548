package status

import (
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem"
)

func TestAStandbyGivesNoAllClearForTheRows(t *testing.T) {
	st := &Status{Role: RoleStandby, Ready: true, Problems: []problem.Problem{}}
	if got := Headline(st, st.Problems); !strings.Contains(got, "ask the active instance") {
		t.Errorf("the headline is %q", got)
	}
}

func TestDeadLettersThatAreNotCountedYetAreALowerBound(t *testing.T) {
	for since, want := range map[time.Time]bool{{}: false, time.Now(): true} {
		list := problem.List("", []problem.Problem{{Code: problem.DeadLetters, Since: since, Rows: problem.Rows{Count: 1}}})
		if _, _, _, exact := countRows(list); exact != want {
			t.Errorf("since %v: exact is %t", since, exact)
		}
	}
}

func TestUpdatedRowsAreNotSaidToBeAbsent(t *testing.T) {
	for want, counts := range map[string]map[problem.Code]int64{
		"1 problem: the current values of 5 rows are missing from Kafka.": {problem.RowsFilled: 5},
		"1 problem: the current values of 1 row are missing from Kafka.":  {problem.RowsUpdated: 1},
		"2 problems: 2 rows are missing from Kafka, and the current values of 5 rows are missing from Kafka.": {
			problem.RowsFilled: 5, problem.RowsSkipped: 2,
		},
	} {
		var list []problem.Problem
		for code, n := range counts {
			list = append(list, problem.Problem{Code: code, Rows: problem.Rows{Count: n}})
		}
		if got := Headline(new(Status), list); !strings.HasSuffix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestTheHeadlineOfAHaltDoesNotCountOnlyItsFirstRow(t *testing.T) {
	for _, code := range problem.Halts {
		list := []problem.Problem{{Code: code, Blocks: true, Rows: problem.Rows{Count: 1}}}
		got := Headline(&Status{Halted: "halted"}, list)
		if want := "halted. 1 problem: all new rows are waiting."; got != want {
			t.Errorf("%s: got %q, want %q", code, got, want)
		}
	}
}

// A starting relay has yet to find out whether it has a dead-letter topic at all.
func TestAStartingRelayDoesNotMentionDeadLetters(t *testing.T) {
	st := &Status{Cause: CauseStarting}
	if got, want := Headline(st, st.Problems), "starting. Still checking for problems."; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTheHeadlineSaysThatAListIsIncomplete(t *testing.T) {
	t.Parallel()
	st := &Status{
		Role: RoleActive, Ready: true, Checking: []problem.Code{problem.RowsPending},
		Problems: []problem.Problem{{Code: problem.RuleWarning}},
	}
	if got, want := Headline(st, st.Problems), "publishing. 1 problem. Still checking for more."; got != want {
		t.Errorf("got %q, want %q", got, want)
	}

	st.Checking = []problem.Code{problem.RuleWarning}
	if got, want := Headline(st, st.Problems), "publishing. 1 problem."; got != want {
		t.Errorf("with a failing check: got %q, want %q", got, want)
	}
}

func TestTheHeadlineDoesNotSayPublishingWhileKafkaIsUnavailable(t *testing.T) {
	t.Parallel()
	st := &Status{Role: RoleActive, Cause: CauseTopic, Stall: &Stall{OthersFlow: true}}
	for code, want := range map[problem.Code]string{
		problem.TopicStalled: "publishing, except to stalled topics.", problem.KafkaUnavailable: "not publishing.",
	} {
		if got := Headline(st, []problem.Problem{{Code: code, Blocks: true}}); !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %q, want %q", code, got, want)
		}
	}
}

func TestAnInstanceWhoseLeaseHasExpiredDoesNotLookActive(t *testing.T) {
	st := &Status{Role: RoleActive, Ready: true, Problems: []problem.Problem{}}
	if RoleText(st) != "active" || !strings.HasPrefix(Headline(st, nil), "publishing") {
		t.Errorf("with the lease: %q, %q", RoleText(st), Headline(st, nil))
	}

	st.LeaseExpiredAt = time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	if !strings.Contains(RoleText(st), "expired at 2030-01-02T03:04:05Z") ||
		!strings.Contains(Headline(st, nil), "a standby may have taken over") {
		t.Errorf("without the lease: %q, %q", RoleText(st), Headline(st, nil))
	}
}

func TestAHealthyRelayDoesNotWaitForKafka(t *testing.T) {
	for oldest, want := range map[float64]bool{0.004: false, 0.9: false, 3: true} {
		st := &Status{Sink: Sink{InFlightRecords: 5, OldestSeconds: oldest}}
		if got := WaitsForKafka(st); got != want {
			t.Errorf("the oldest record is %v s old: got %t", oldest, got)
		}
	}
}
