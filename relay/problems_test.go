package relay

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/spool"
)

func TestNoStepRestartsARelayThatHasTheOnlyCopy(t *testing.T) {
	t.Parallel()
	for _, onlyCopy := range []error{nil, errOnlyCopy} {
		st := &Status{Stall: &StallStatus{}}
		found := &findings{o: &Options{}, onlyCopy: onlyCopy}
		found.add(problem.New(problem.TopicStalled, "topic late does not exist", problem.Do("create it")))
		found.warnOfStall(st, spoolProblem(spool.ErrFull).After("all topics will soon wait, because "))
		found.addComplete((&HaltError{Poison: &Poison{Reason: "too_large"}, command: "skip"}).problem(time.Now()))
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
		o, st := &Options{SaveInterval: time.Second, Heartbeat: time.Second}, &Status{}
		e := evidence{
			src: binlog.Status{Connected: true}, sink: SinkStats{LastAnswer: time.Now().Add(-time.Minute)},
			store: &checkpoint.Error{Err: errors.New("no save"), Passing: transient},
		}
		found := &findings{o: o}
		found.block(st, activeBlockers(o, st, e))
		if found.finish(st); len(st.Problems) != want || st.Problems[0].Code != problem.KafkaUnavailable {
			t.Errorf("transient %t: %+v", transient, st.Problems)
		}
	}
}

func TestOnlyASkipThatMayAbandonRowsGivesUp(t *testing.T) {
	t.Parallel()
	for want, h := range map[problem.Kind]*HaltError{
		problem.GiveUp: {Poison: &Poison{Position: "a:1#0"}},
		problem.Fix:    {Source: &lostCheckpoint{last: &checkpoint.Checkpoint{}}},
	} {
		if got := h.skipStep().Kind; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
