package deploytest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/sandbox"
)

// instance is a running relay with several sources.
type instance struct {
	*sandbox.Daemon
	url, probePath string
}

func startInstance(t *testing.T, cmd *exec.Cmd, probePath string) *instance {
	addr := sandbox.ReserveAddr(t)
	cmd.Dir = t.TempDir()
	cmd.Env = append(cmd.Env, "OUTBOX_RELAY__HTTP__ADDRESS="+addr)
	in := &instance{Daemon: sandbox.RunDaemon(t, cmd), url: "http://" + addr, probePath: probePath}
	t.Cleanup(func() {
		if t.Failed() && in.Running() {
			t.Logf("probe: %v", in.probe())
		}
	})
	return in
}

func (in *instance) probe() error {
	_, err := body(http.Get(in.url + in.probePath))
	return err
}

func (in *instance) sources(t *testing.T) []status.Status {
	t.Helper()
	text, err := body(http.Get(in.url + "/status"))
	must(t, err)
	var overview status.Overview
	must(t, json.Unmarshal(text, &overview))
	return overview.Sources
}

func (in *instance) waitPasses(t *testing.T) {
	t.Helper()
	sandbox.Eventually(t, "the probe to pass", func() bool { return in.probe() == nil })
}

// passesUntil expects the probe to pass all the time, until a source's status is as wanted.
func (in *instance) passesUntil(t *testing.T, source int, wanted func(status.Status) bool) {
	t.Helper()
	sandbox.Eventually(t, "the source's status", func() bool {
		done := wanted(in.sources(t)[source])
		must(t, in.probe())
		return done
	})
}

// failsUntil expects the probe to fail all the time, until its response has all the parts.
func (in *instance) failsUntil(t *testing.T, parts ...string) {
	t.Helper()
	for _, part := range parts {
		sandbox.Eventually(t, "the probe to say: "+part, func() bool {
			err := in.probe()
			if err == nil {
				t.Fatalf("the probe passes, with %+v", in.sources(t))
			}
			return strings.Contains(err.Error(), part)
		})
	}
}

func isReady(st status.Status) bool  { return st.Ready }
func notReady(st status.Status) bool { return !st.Ready }

// twoShards is an outbox with the sources a and b. A test may stop the server of a.
type twoShards struct {
	outbox
	config string
}

func newTwoShards(t *testing.T) twoShards {
	o := newOutbox(t, sandbox.RunMySQL(t, sandbox.MySQLOptions{}))
	return twoShards{o, fmt.Sprintf(`name: %s
source: {user: relay, password: relay, start: latest, heartbeat: 1s}
sources: [{name: a, address: %q}, {name: b, address: %q}]
tables: [{table: %s}]
kafka: {brokers: [%q]}
checkpoint: {store: mysql}
`, o.name, o.servers[0].Addr(), o.servers[1].Addr(), o.table, o.kafka.Addrs()[0])}
}

// start runs a relay with the plain manifests' probe, after applying pairs of old and new text to the configuration.
func (s twoShards) start(t *testing.T, pairs ...string) (in *instance, config string) {
	manifest := read(t, deploy+"kubernetes-pair.yaml")
	path := regexp.MustCompile(`readinessProbe.*path: "(.*?)"`).FindStringSubmatch(manifest)[1]
	config = write(t, t.TempDir()+"/relay.yaml", replace(t, s.config, pairs...))
	return startInstance(t, exec.Command(relayBinary(t), "run", "--config", config), path), config
}

func TestAShardThatIsDownLeavesPodsReady(t *testing.T) {
	t.Parallel()
	s := newTwoShards(t)
	old, _ := s.start(t)
	old.waitPasses(t)
	must(t, s.servers[0].Kill())
	old.passesUntil(t, 0, notReady)
	_, err := body(http.Get(old.url + "/readyz"))
	contains(t, fmt.Sprint(err), "503")

	next, _ := s.start(t)
	next.waitPasses(t)
	must(t, old.Stop(t.Context()))
	must(t, s.servers[0].Start(t.Context()))
	next.passesUntil(t, 0, isReady)
	s.expectRelayed(t)
}

func TestAReadOnlyShardLeavesPodsReady(t *testing.T) {
	t.Parallel()
	s := newTwoShards(t)
	old, _ := s.start(t)
	old.waitPasses(t)
	must(t, s.servers[0].Exec(t.Context(), "SET GLOBAL super_read_only = ON"))
	old.passesUntil(t, 0, notReady)

	next, _ := s.start(t)
	next.waitPasses(t)
	must(t, old.Stop(t.Context()))
	next.passesUntil(t, 0, func(st status.Status) bool { return st.LeaseHeld })
	must(t, next.Stop(t.Context()))

	alone, _ := s.start(t)
	alone.waitPasses(t)
	must(t, s.servers[0].Exec(t.Context(), "SET GLOBAL read_only = OFF"))
	alone.passesUntil(t, 0, isReady)
	s.expectRelayed(t)
}

func TestAReplicasAddressFailsThePodsProbe(t *testing.T) {
	t.Parallel()
	s := newTwoShards(t)
	old, _ := s.start(t)
	old.waitPasses(t)
	replica := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	must(t, replica.Follow(t.Context(), s.servers[0]))
	sandbox.Eventually(t, "the checkpoint table on the replica", func() bool {
		return replica.Exec(t.Context(), "SELECT 1 FROM outbox_relay.checkpoints") == nil
	})
	next, _ := s.start(t, s.servers[0].Addr(), replica.Addr())
	next.failsUntil(t, s.name+"-b standby", "another instance reaches")
	s.expectRelayed(t)
}

func TestABadRolloutFailsThePodsProbe(t *testing.T) {
	t.Parallel()
	s := newTwoShards(t)
	old, _ := s.start(t)
	old.waitPasses(t)
	closed := sandbox.ReserveAddr(t)
	unable := "could not publish " + s.name + "-a"
	otherIsReady := s.name + "-b standby"
	for name, c := range map[string]struct{ edit, want []string }{
		"one password": {[]string{"name: a,", "name: a, password: wrong,"}, []string{otherIsReady, unable}},
		"one address":  {[]string{s.servers[0].Addr(), closed}, []string{otherIsReady, "another instance reaches"}},
		"all addresses": {
			[]string{s.servers[0].Addr(), closed, s.servers[1].Addr(), sandbox.ReserveAddr(t)}, []string{closed},
		},
		"broker": {[]string{s.kafka.Addrs()[0], closed}, []string{unable}},
		"store": {
			[]string{"store: mysql", "store: mysql, user: relay, password: relay, address: " + closed}, []string{unable},
		},
		"column": {[]string{s.table, s.table + `, key: "{tenant}"`}, []string{unable}},
	} {
		t.Run(name, func(t *testing.T) {
			next, _ := s.start(t, c.edit...)
			next.failsUntil(t, c.want...)
		})
	}
	s.expectRelayed(t)
}

func TestALeaderThatIsPausedOrHaltedPassesUnlessMisconfigured(t *testing.T) {
	t.Parallel()
	s := newTwoShards(t)
	first, config := s.start(t)
	first.waitPasses(t)
	poison := "INSERT INTO " + s.table + " VALUES (NULL, 'Bestätigung', 'k', 'Placed', '{}')"
	must(t, s.servers[0].Exec(t.Context(), poison))
	first.passesUntil(t, 0, func(st status.Status) bool { return st.Cause == status.CauseHalted })
	output(t, exec.Command(relayBinary(t), "pause", "--source=b", "--config", config,
		"--set=http.address="+strings.TrimPrefix(first.url, "http://")))
	first.passesUntil(t, 1, notReady)
	must(t, first.Stop(t.Context()))

	good, _ := s.start(t)
	good.waitPasses(t)
	must(t, good.Stop(t.Context()))
	bad, _ := s.start(t, s.table, s.table+`, key: "{tenant}"`)
	bad.failsUntil(t, "could not publish "+s.name+"-b")
}

func TestRulesReloadWhileAShardIsDown(t *testing.T) {
	t.Parallel()
	s := newTwoShards(t)
	in, config := s.start(t)
	in.waitPasses(t)
	must(t, s.servers[0].Kill())
	sandbox.Eventually(t, "the outage", func() bool { return !in.sources(t)[0].Ready })
	reload := func(settings string) (refusal string) {
		before := len(in.Log())
		write(t, config, replace(t, s.config, s.table, s.table+", "+settings))
		in.Signal(syscall.SIGHUP)
		result := regexp.MustCompile(`configuration reloaded|(reload failed.*)\n`)
		sandbox.Eventually(t, "the reload", func() bool { return result.MatchString(in.Log()[before:]) })
		return result.FindStringSubmatch(in.Log()[before:])[1]
	}
	s.topic += ".new"
	must(t, s.kafka.CreateTopic(t.Context(), s.topic, 1, 0, nil))
	if refusal := reload("topic: " + s.topic); refusal != "" {
		t.Fatal(refusal)
	}
	contains(t, reload(`key: "{tenant}"`), "no column tenant")
	must(t, s.servers[0].Start(t.Context()))
	s.expectRelayed(t)
}
