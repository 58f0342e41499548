package relay

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/spool"
	"outbox-relay/relay/hold"
)

func TestNoStepRestartsARelayThatHasTheOnlyCopy(t *testing.T) {
	t.Parallel()
	for _, onlyCopy := range []error{nil, errWaitingRowsPurged} {
		st := &status.Status{Stall: &status.Stall{}}
		found := &problemCollector{progress: new(activity), opts: completed(Options{}), purgedRowsErr: onlyCopy}
		found.add(problem.New(problem.TopicStalled, "topic late does not exist", problem.Do("create it")))
		found.setStallEffect(spoolProblem(spool.ErrFull).After("all topics will soon wait, because "))
		found.addWithFlagsSet((&HaltError{Poison: &poison.Poison{Reason: "too_large"}, command: "skip"}).problem(time.Now()))
		found.finish(st)
		all := fmt.Sprint(st.Warnings, problem.Lines(st.Problems))
		want := 3 // in the warning, the stall and the halt
		if onlyCopy != nil {
			want = 0
		}
		if strings.Count(all, "restart") != want || !strings.Contains(all, "create it") {
			t.Errorf("with %v: %s", onlyCopy, all)
		}
	}
}

func TestAFullDiskIsNotBlamedOnAKafkaOutage(t *testing.T) {
	t.Parallel()
	for transient, want := range map[bool]int{true: 1, false: 2} {
		o, st := completed(Options{SaveInterval: time.Second, Heartbeat: time.Second}), &status.Status{}
		e := observations{
			src: binlog.Status{Connected: true}, sink: sink.Stats{LastAnswer: time.Now().Add(-time.Minute)},
			store: &checkpoint.Error{Err: errors.New("no save"), Passing: transient},
		}
		found := &problemCollector{opts: o, progress: new(activity)}
		found.setReadiness(st, activeBlockers(o, st, e))
		if found.finish(st); len(st.Problems) != want || st.Problems[0].Code != problem.KafkaUnavailable {
			t.Errorf("transient %t: %+v", transient, st.Problems)
		}
	}
}

func TestOnlyASkipThatMayAbandonRowsGivesUp(t *testing.T) {
	t.Parallel()
	for want, h := range map[problem.Kind]*HaltError{
		problem.GiveUp: {Poison: &poison.Poison{Position: "a:1#0"}},
		problem.Fix:    {Source: &lostCheckpoint{last: &checkpoint.Checkpoint{}}},
	} {
		if got := h.skipStep().Kind; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestThreeDeniedTopicsAreOneProblemWithOneCount(t *testing.T) {
	t.Parallel()
	for _, acceptedBefore := range []bool{true, false} {
		st := &status.Status{Stall: &status.Stall{OthersFlow: true, HeadroomSeconds: new(719.9 * 3600)}}
		found := &problemCollector{opts: completed(Options{}), progress: new(activity)}
		found.waitingTopics = map[string]hold.TopicReport{
			"a": {StalledTopic: sink.StalledTopic{OldestRow: sink.Row{Table: "shop.outbox", ID: "7"}}},
		}
		for i, topic := range []string{"a", "b", "c"} {
			st.Stall.Topics = append(st.Stall.Topics,
				status.StalledTopic{Topic: topic, Rows: 50 + i, OldestSeconds: float64(30 + i), SkipCommand: "skip"})
			p := problem.New(problem.TopicStalled, "denied", admin.Commands{}.AllowSteps(topic, admin.Write)...)
			p.Reason, p.Topic = "not_authorized", topic
			found.add(p)
			if acceptedBefore {
				found.previouslyWrittenTopics = append(found.previouslyWrittenTopics, topic)
			}
		}

		if found.finish(st); len(st.Problems) != 1 {
			t.Fatalf("got %+v", st.Problems)
		}
		p := st.Problems[0]
		effects := strings.Join(p.Effects, "\n")
		if p.Rows.Count != 153 || !strings.Contains(effects, "153 rows are waiting, the oldest for 32 s") ||
			!strings.Contains(effects, "another 29 days") {
			t.Errorf("it counts %d rows, and its effects are:\n%s", p.Rows.Count, effects)
		}

		// A topic that has never accepted a record may be misspelled, so its rows may need a correction.
		shown := p.Steps.Shown()
		if shown[0].Command != "outbox-relay check --acls" || (len(shown) == 1) != acceptedBefore {
			t.Errorf("accepted before: %t; the steps are %s", acceptedBefore, shown.Line())
		}
		if !p.Steps.Has(problem.Find) || shown.Has(problem.Find) == acceptedBefore {
			t.Errorf("accepted before: %t; the trace command is misplaced in %+v", acceptedBefore, p.Steps)
		}
	}
}
