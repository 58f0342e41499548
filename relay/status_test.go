package relay_test

import (
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/status"
	"outbox-relay/relay"
)

func TestCaughtUpEndsWhenReadingFallsBehind(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		want := func(caughtUp bool, when string) {
			t.Helper()
			if got := g.relay.Status().CaughtUp; got != caughtUp {
				t.Errorf("%s: caught_up is %t", when, got)
			}
		}
		g.start()
		g.source.foreign(t, 11, true)
		g.source.foreign(t, 12, false)
		want(true, "in the middle of a burst")
		after(2 * time.Second)
		want(false, "with a backlog")
		g.source.foreign(t, 13, true)
		after(5 * time.Second)
		want(true, "between heartbeats")

		told(t, g.relay.Pause)
		told(t, g.relay.Resume)
		want(false, "after a pause")
		g.source.send(t, 14, &binlog.Transaction{CaughtUp: true, CommitMicros: time.Now().Add(-time.Minute).UnixMicro()})
		want(false, "while old transactions trickle in")
		after(2 * time.Second)
		want(true, "after the last of them")
		after(time.Minute)
		want(false, "without heartbeats")
		g.mustStop()
	})
}

func TestLagDoesNotRestartWithAHaltedRelay(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		g.place.stored = &checkpoint.Checkpoint{
			Name: "orders", Tables: g.options.Tables, GTIDSet: set(t, uuid+":1-10"), SourceUUID: uuid,
			Last: &checkpoint.Last{GTID: uuid + ":10", CommitMicros: time.Now().Add(-time.Hour).UnixMicro()},
		}
		g.start()
		g.source.fails(&binlog.SourceError{Reason: binlog.ReasonPurged, Detail: "purged"})
		if s := g.relay.Status(); s.Halt == nil || s.LagSeconds < 3600 {
			t.Errorf("halt %v, lag %v s; want the age of the position", s.Halt, s.LagSeconds)
		}
		_, _ = g.stop()
	})
}

func TestARelayThatRestartsDuringAStallIsNotReady(t *testing.T) {
	for name, rules := range map[string]string{"the same rules": "ours", "other rules": "theirs"} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(t *testing.T, g *rig) {
				g.options.Target.Isolation = &relay.Isolation{Rules: "ours"}
				g.place.stored = &checkpoint.Checkpoint{
					Name: "orders", Tables: g.options.Tables, GTIDSet: set(t, uuid+":1-10"),
					Stalled: &checkpoint.Stalled{
						Through: set(t, uuid+":1-12"), LatestMicros: time.Now().UnixMicro(), Rules: rules,
						Waiting: []checkpoint.WaitingTopics{{Topics: []string{"late"}}},
					},
				}
				g.start()
				g.wantCause(status.CauseTopic, "waiting for stalled topics")
				g.source.foreign(t, 11, false)
				g.wantCause(status.CauseTopic, "waiting for stalled topics")
				g.source.foreign(t, 12, true)
				g.wantCause("")
				g.mustStop()
			})
		})
	}
}

func TestALongColumnLookupIsNotReportedAsAnOutage(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		g.source.status.Store(&binlog.Status{LookingUpColumns: true, Address: "db1:3306", Since: time.Now()})
		g.start()
		after(time.Minute)
		g.wantCause(status.CauseStarting, "looking up")
		g.mustStop()
	})
}
