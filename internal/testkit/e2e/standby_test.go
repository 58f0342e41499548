package e2e_test

import (
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

func waitStandby(t *testing.T, r *e2e.Relay) {
	t.Helper()
	waitStatus(t, r, "the relay stands by and is ready", func(s status.Status) bool {
		return s.Role == status.RoleStandby && s.Ready && strings.Contains(r.Log(), `msg="standing by`)
	})
}

// takeover is how soon a standby has to be active after the kill of the active one.
const takeover = 5 * time.Second

// Both relays have the checkpoint file, as two on one host.
//
//tier:core
func TestStandbyTakesOverAfterAKill(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{})
	load, err := s.StartLoad(e2e.Load{Seed: 2, Rate: 100, MaxRows: 3})
	if err != nil {
		t.Fatal(err)
	}
	defer load.Stop()
	active := start(t, s, e2e.RelayOptions{})
	waitActive(t, active)

	refused := start(t, s, e2e.RelayOptions{Args: []string{"--no-standby"}})
	if code, err := refused.WaitExit(testContext(t)); err != nil || code != 5 {
		t.Errorf("with --no-standby the second relay ended with code %d, want 5: %v", code, err)
	}

	const kills = 3
	for i := range kills {
		next := start(t, s, e2e.RelayOptions{})
		waitStandby(t, next)
		active.Kill()
		elapsed := sandbox.Stopwatch()
		waitActive(t, next)
		took := elapsed()
		t.Logf("takeover %d took %v", i+1, took)
		if took > takeover {
			t.Errorf("taking over took %v", took)
		}
		active = next
	}
	if stats := load.Stop(); stats.Err != nil {
		t.Fatal(stats.Err)
	}
	waitMarked(t, s, active)
	stop(t, active)
	judge(t, s, relaytest.Options{Restarts: kills})
}

// Relays on two hosts with file stores of their own share nothing but the leader lease in MySQL.
func TestTheActivityLockKeepsASecondRelayOfTheNameOut(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{SaveInterval: 100 * time.Millisecond})
	active := start(t, s, e2e.RelayOptions{})
	waitMarked(t, s, active)

	elsewhere := s.CheckpointPath() + ".elsewhere"
	refused := start(t, s, e2e.RelayOptions{Args: []string{"--no-standby"}, Checkpoint: elsewhere})
	if code, err := refused.WaitExit(testContext(t)); err != nil || code != 5 {
		t.Errorf("with --no-standby the second relay ended with code %d, want 5: %v", code, err)
	}
	other := start(t, s, e2e.RelayOptions{Checkpoint: elsewhere})
	waitStandby(t, other)
	waitMarked(t, s, active) // the second one disturbs nothing
	if report := judge(t, s, relaytest.Options{}); report.Duplicates != 0 {
		t.Error(report)
	}
	active.Kill()
	elapsed := sandbox.Stopwatch()
	waitActive(t, other)
	if took := elapsed(); took > takeover {
		t.Errorf("taking over took %v", took)
	}
	waitMarked(t, s, other) // from its own first position: all again
	stop(t, other)
	judge(t, s, relaytest.Options{Restarts: 1})
}

// A frozen relay keeps the lock on its checkpoint file, so a standby on the same host waits for its end or its return.
func TestAFrozenRelayGoesOnAfterItsReturn(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{SaveInterval: 100 * time.Millisecond})
	load, err := s.StartLoad(e2e.Load{Seed: 3, Rate: 50})
	if err != nil {
		t.Fatal(err)
	}
	defer load.Stop()
	active := start(t, s, e2e.RelayOptions{})
	waitActive(t, active)
	standby := start(t, s, e2e.RelayOptions{})
	waitStandby(t, standby)

	active.Freeze()
	time.Sleep(13 * time.Second) // longer than the server keeps a silent session with the leader lease
	if st, err := standby.Status(testContext(t)); err != nil || st.Role != status.RoleStandby {
		t.Errorf("while the active relay is frozen the standby is %s: %v", st.Role, err)
	}
	active.Thaw()
	waitStatus(t, active, "it holds the leader lease again", func(s status.Status) bool {
		return s.Role == status.RoleActive && s.LeaseHeld
	})
	if stats := load.Stop(); stats.Err != nil {
		t.Fatal(stats.Err)
	}
	waitMarked(t, s, active)

	// Once it is gone the standby goes on.
	active.Freeze()
	active.Kill()
	waitActive(t, standby)
	waitMarked(t, s, standby)
	stop(t, standby)
	judge(t, s, relaytest.Options{Restarts: 1})
}

func TestAStandbyThatCannotPublishIsNotReadyAndYieldsToOneThatCan(t *testing.T) {
	t.Parallel()
	stores := map[string]e2e.SiteOptions{"file": {}, "mysql": {MySQLStore: true}, "kafka": {ExactlyOnce: true}}
	for store, o := range stores {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			s := site(t, o)
			first := start(t, s, e2e.RelayOptions{})
			waitMarked(t, s, first)
			broken := start(t, s, e2e.RelayOptions{Args: []string{"--set", "kafka.tls.mode=required"}})
			waitStatus(t, broken, "the standby has checked itself", func(st status.Status) bool {
				if st.Ready {
					t.Fatal("a standby with the wrong TLS mode is ready")
				}
				return st.Cause == status.CauseKafka
			})
			stop(t, first)
			waitStatus(t, broken, "it holds the lease", func(st status.Status) bool { return st.LeaseHeld })
			insert(t, s, e2e.Row{Kind: "order", Key: "waiting"})
			healthy := start(t, s, e2e.RelayOptions{})
			waitMarked(t, s, healthy)
			if st, err := broken.Status(testContext(t)); err != nil || st.Ready || st.LeaseHeld {
				t.Errorf("after yielding, the status is %+v: %v", st, err)
			}
			stop(t, broken)
			stop(t, healthy)
			judge(t, s, relaytest.Options{})
		})
	}
}
