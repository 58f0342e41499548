//tier:slow

package e2e_test

import (
	"flag"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

var watchdogOutage = flag.Duration("watchdog-outage", 36*time.Second, "how long the watchdog must stay quiet")

func TestAStandbyPublishesWhenTheActiveRelayDeadlocks(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{})
	frozen := start(t, s, e2e.RelayOptions{Build: e2e.Build{Failpoints: true}, Failpoint: "before-publish:1,freeze"})
	waitActive(t, frozen)
	standby := start(t, s, e2e.RelayOptions{})
	waitStatus(t, standby, "it stands by", func(st status.Status) bool { return st.Ready })
	began := time.Now()
	insert(t, s, three...)
	waitRelayed(t, s, standby)
	t.Logf("the standby published after %s", time.Since(began))
	judge(t, s, relaytest.Options{})
	code, err := frozen.WaitExit(testContext(t))
	if log := frozen.Log(); err != nil || code != 1 || !strings.Contains(log, "(*pump).publish") {
		t.Errorf("the frozen relay ended with %d, %v, and must log its stacks", code, err)
	}
}

func TestSIGTERMEndsADeadlockedRelay(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{})
	r := start(t, s, e2e.RelayOptions{Build: e2e.Build{Failpoints: true}, Failpoint: "after-save:2,freeze"})
	waitActive(t, r)
	insert(t, s, three...)
	waitStatus(t, r, "the save hangs", func(st status.Status) bool { return st.Cause == status.CauseCheckpoint })
	code, _, err := r.Stop(testContext(t))
	if err != nil || code != 1 || !strings.Contains(r.Log(), "the stop did not finish in time") {
		t.Errorf("the relay ended with %d, %v", code, err)
	}
}

// Each relay waits for something that is not its own doing, and then continues in the same process.
func TestWaitingNeverTripsTheWatchdog(t *testing.T) {
	t.Parallel()
	m, k := sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.RunKafka(t, sandbox.KafkaOptions{})
	sites, relays := map[string]*e2e.Site{}, map[string]*e2e.Relay{}
	for name, o := range map[string]e2e.SiteOptions{
		"mysql": {MySQL: m}, "mysql store": {MySQL: m, MySQLStore: true}, "pause": {}, "halt": {}, "suspended": {},
		"kafka":        {Kafka: k, Config: "limits: {buffer: 1MiB}"},
		"exactly-once": {Kafka: k, ExactlyOnce: true, Config: "limits: {buffer: 1MiB}"},
	} {
		sites[name] = site(t, o)
		relays[name] = start(t, sites[name], e2e.RelayOptions{})
		waitMarked(t, sites[name], relays[name])
	}
	command := func(name string, args ...string) {
		if out, err := relays[name].Command(t.Context(), args...); err != nil || out.Code != 0 {
			t.Fatalf("%s: %+v, %v", args, out, err)
		}
	}
	command("pause", "pause")
	sandbox.Require(t, sites["halt"].ExecMany(t.Context(),
		"SET SESSION binlog_format = STATEMENT; "+e2e.InsertStatement(three[0])))
	relays["suspended"].Freeze()
	m.Kill()
	k.Broker(1).Kill()
	for _, name := range []string{"kafka", "exactly-once"} { // more than the buffer holds, so the pump blocks
		fill(t, sites[name], 5000)
	}

	time.Sleep(*watchdogOutage)

	relays["suspended"].Thaw()
	sandbox.Require(t, m.Start(t.Context()))
	sandbox.Require(t, k.Broker(1).Start(t.Context()))
	command("pause", "resume")
	st, err := relays["halt"].Status(t.Context())
	if err != nil || st.Halt == nil {
		t.Fatalf("the relay is not halted: %+v, %v", st, err)
	}
	command("halt", "skip", st.Halt.Position)
	for name, r := range relays {
		waitMarked(t, sites[name], r)
		if st, err := r.Status(t.Context()); err != nil || name != "halt" && len(st.PossibleLosses) > 0 {
			t.Errorf("%s: possible losses %v, %v", name, st.PossibleLosses, err)
		}
		stop(t, r)
	}
}
