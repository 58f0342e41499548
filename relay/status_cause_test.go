package relay

import (
	"errors"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
)

func TestAMySQLShutdownIsNotBlamedOnTheCheckpoint(t *testing.T) {
	const shutdown = "Server shutdown in progress"
	o := &Options{SaveInterval: time.Second, Heartbeat: time.Minute}
	for _, connected := range []bool{false, true} {
		st := &status.Status{LastAckedAt: time.Now(), LeaseErr: shutdown}
		st.Checkpoint = status.Checkpoint{SavedAt: time.Now().Add(-5 * time.Second), Error: "saving: connection refused"}
		src := binlog.Status{Connected: connected, Address: "db1:3306", Since: time.Now(), LastError: errors.New(shutdown)}
		e := observations{src: src, lease: src.LastError, store: errors.New(st.Checkpoint.Error)}
		cause, reason := firstReason(o, st, activeBlockers(o, st, e))
		if cause != status.CauseSource || !strings.Contains(reason, shutdown) {
			t.Errorf("connected %t: the cause is %q: %s", connected, cause, reason)
		}
	}
}

func TestAReadOnlyPrimaryIsOneProblem(t *testing.T) {
	o := &Options{SaveInterval: time.Second, Heartbeat: time.Minute}
	for name, c := range map[string]struct {
		idle, transient bool
		want            int
	}{
		"the primary is read-only":        {idle: true, transient: true, want: 1},
		"a replica is stale":              {transient: true, want: 2},
		"the store lacks a privilege too": {idle: true, want: 2},
	} {
		st := &status.Status{LastAckedAt: time.Now()}
		st.Checkpoint = status.Checkpoint{SavedAt: time.Now().Add(-time.Minute), Error: "cannot save"}
		e := observations{
			src: binlog.Status{
				Connected: true, Address: "db1:3306", Stale: &problem.Problem{What: "no new rows"}, Idle: c.idle,
			},
			store: &checkpoint.Error{Err: errors.New("cannot save"), Passing: c.transient},
		}

		var found []problem.Problem
		for _, b := range activeBlockers(o, st, e) {
			found = append(found, b.Problem)
		}
		if list := problem.List("r", found); len(list) != c.want {
			t.Errorf("%s: the problems are %+v", name, list)
		}
	}
}

func TestTheReasonCountsTheStalledTopics(t *testing.T) {
	stall := problem.New(problem.TopicStalled, "stalled since noon: topic a does not exist")
	for topics, prefix := range map[int]string{1: "", 500: "500 topics are stalled, of which the first is "} {
		st, want := new(status.Status), prefix+stall.What
		st.Sink.Stalled = make([]string, topics)
		if _, got := firstReason(new(Options), st, []blocker{blocking(status.CauseTopic, stall)}); got != want {
			t.Errorf("%d topics: the reason is %q, want %q", topics, got, want)
		}
	}
}
