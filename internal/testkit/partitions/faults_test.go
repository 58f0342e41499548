package partitions_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/sandbox"
)

// The absence of a takeover has no event to wait for, so those faults last for a fixed time.
const (
	// faultTime is twice the time within which a standby is meant to take over.
	faultTime = time.Minute
	// afterFault covers the connection tests that began during the fault and fail only after its end.
	afterFault = 20 * time.Second
	// yieldInterval is the time in which the lease may move once, if each instance has lost a different broker.
	yieldInterval = 5 * time.Minute
)

// hostFault affects only the hosts of one pair. After play, the standby or the active instance must be able to publish.
type hostFault struct {
	name string
	play func(*pair)
	// onlyCoordinator is for exactly-once delivery, with a transaction coordinator that leads no partition.
	onlyCoordinator bool
}

func (f hostFault) deliveries() []string {
	if f.onlyCoordinator {
		return []string{exactlyOnce}
	}
	return []string{atLeastOnce, exactlyOnce}
}

// hostFaults has the longest faults first.
var hostFaults = []hostFault{
	{name: "stay-different-brokers", play: loseDifferentBrokers},
	{name: "stay-packet-loss", play: noTakeover(func(p *pair) {
		servers := append(p.kafka.Addrs(), p.mysql.Addr())
		p.active.Lose(5, servers...)
		p.standby.Lose(5, servers...)
	})},
	{name: "stay-both-lose-one-broker", play: noTakeover(func(p *pair) {
		p.standby.Cut(p.leader())
		p.active.Cut(p.leader())
	})},
	{name: "stay-both-lose-all-brokers", play: noTakeover(func(p *pair) {
		p.standby.Cut(p.kafka.Addrs()...)
		p.active.Cut(p.kafka.Addrs()...)
	})},
	{name: "stay-paused", play: cutWhilePaused},

	{name: "takeover-all-brokers", play: takeover(func(p *pair) { p.active.Cut(p.kafka.Addrs()...) })},
	{name: "takeover-requests-lost", play: takeover(func(p *pair) { p.active.DropTo(p.kafka.Addrs()...) })},
	{name: "takeover-responses-lost", play: takeover(func(p *pair) { p.active.DropFrom(p.kafka.Addrs()...) })},
	{name: "takeover-one-leader", play: takeover(cutLeader)},
	{name: "takeover-one-leader-former-standby", play: func(p *pair) {
		swapRoles(p)
		takeover(cutLeader)(p)
	}},
	{name: "takeover-coordinator", onlyCoordinator: true, play: takeover(func(p *pair) {
		p.active.Cut(p.coordinator().Addr())
	})},
	{name: "takeover-mysql", play: takeover(cutMySQL)},
	{name: "takeover-host-vanishes", play: takeover(func(p *pair) {
		p.active.Unplug()
		p.active.Kill()
		p.active.ended, p.active.unplugged = true, true
	})},

	{name: "late-request-running", play: takeover(strandRequests)},
	{name: "late-request-sigkill", play: takeover(func(p *pair) {
		strandRequests(p)
		p.active.Kill()
		p.active.ended = true
	})},
	{name: "late-request-sigterm", play: takeover(func(p *pair) {
		strandRequests(p)
		terminate(p, p.active)
	})},
	{name: "stop-cut-off", play: takeover(func(p *pair) {
		p.active.Cut(append(p.kafka.Addrs(), p.mysql.Addr())...)
		p.awaitCommits(2 * rate) // a periodic save is now waiting
		terminate(p, p.active)
	})},

	{name: "status-lease-expired", play: func(p *pair) {
		takeover(cutMySQL)(p)
		p.awaitStatus(p.active, "a problem mentions the standby", func(s status.Status) bool {
			return s.Role == status.RoleActive && slices.ContainsFunc(s.Problems, mentionsTakeover)
		})
	}},
}

// brokerFaults affect every pair, and must not move a lease. Each play leaves all brokers running.
var brokerFaults = []struct {
	name string
	play func(t *testing.T, k *sandbox.Kafka, victim *sandbox.Broker, pairs []*pair)
}{
	{"stay-rolling-restart", func(t *testing.T, k *sandbox.Kafka, _ *sandbox.Broker, pairs []*pair) {
		for id := 1; id <= brokers; id++ {
			must(t, k.Broker(id).Restart(t.Context()))
			for _, p := range pairs {
				for _, topic := range p.site.Topics() {
					must(t, k.WaitInSync(t.Context(), topic))
				}
			}
		}
	}},
	{"stay-frozen-broker", func(t *testing.T, _ *sandbox.Kafka, victim *sandbox.Broker, _ []*pair) {
		must(t, victim.Pause())
		time.Sleep(faultTime)
		must(t, victim.Resume())
	}},
	{"stay-killed-broker", func(t *testing.T, _ *sandbox.Kafka, victim *sandbox.Broker, pairs []*pair) {
		must(t, victim.Kill())
		sandbox.Within(faultTime, func() bool {
			for _, p := range pairs {
				if s, err := p.standby.status(t.Context()); err != nil || !s.Ready {
					t.Errorf("%s: the standby is not ready after %s: %s (%v)",
						p.delivery, seconds(time.Since(p.began)), s.Reason, err)
				}
			}
			return t.Failed()
		})
		must(t, victim.Start(t.Context()))
	}},
	{"stay-kafka-outage", func(t *testing.T, k *sandbox.Kafka, _ *sandbox.Broker, _ []*pair) {
		must(t, k.Kill())
		time.Sleep(faultTime)
		must(t, k.Start(t.Context()))
	}},
}

// takeover returns a play in which the standby must take over and publish while the fault lasts.
func takeover(fault func(*pair)) func(*pair) {
	return func(p *pair) {
		p.begin()
		fault(p)
		p.await("the standby has taken over", func() bool { return p.leaseMoves() > 0 })
		p.awaitPublished(p.began)

		// Every key gets a row that is newer than anything the old instance has sent.
		p.awaitCommits(3 * rate)
		if moves := p.leaseMoves(); moves != 1 {
			p.t.Errorf("the lease has moved %d times, and once was enough", moves)
		}
	}
}

// noTakeover returns a play in which the lease must stay, both during the fault and at its end.
func noTakeover(fault func(*pair)) func(*pair) {
	return func(p *pair) {
		expectNoTakeover([]*pair{p}, func() {
			fault(p)
			time.Sleep(faultTime)
			p.heal()
		})
	}
}

// expectNoTakeover runs a fault from its start to its end, and fails if a lease has moved by the time of the recovery.
func expectNoTakeover(pairs []*pair, fault func()) {
	for _, p := range pairs {
		p.begin()
	}
	fault()
	time.Sleep(afterFault)

	for _, p := range pairs {
		p.awaitPublished(p.began)
		p.awaitReady()
		if moves := p.leaseMoves(); moves > 0 {
			p.t.Errorf("%s: the lease has moved %d times without need", p.delivery, moves)
		}
	}
}

// leader returns the address of the broker that this run cuts off. Every broker leads some of the pair's partitions.
func (p *pair) leader() string { return p.kafka.Broker(p.broker()).Addr() }

func cutLeader(p *pair) { p.active.Cut(p.leader()) }

func cutMySQL(p *pair) { p.active.Cut(p.mysql.Addr()) }

// strandRequests leaves produce requests in the active host's sockets, and then takes the lease away. The kernel would
// deliver those requests after the standby's records, once the network has returned.
func strandRequests(p *pair) {
	p.active.Cut(p.kafka.Addrs()...)
	p.awaitCommits(rate)
	p.await("a request is stuck in a socket", func() bool { return p.active.Sending(p.kafka.Addrs()...) })
	cutMySQL(p)
}

// terminate stops a relay with SIGTERM. It accepts any exit code, because a relay that is cut off cannot save.
func terminate(p *pair, i *instance) {
	ctx, cancel := context.WithTimeout(p.t.Context(), patience)
	defer cancel()
	must(p.t, i.Process.Stop(ctx))
	i.ended = true
	if strings.Contains(i.Log(), "the stop did not finish in time") {
		p.t.Error("the relay hung until the deadline of its stop")
	}
}

// swapRoles restarts the active instance, as a deployment does. The former standby is then active, and still has the
// results of the connection tests that it made as a standby.
func swapRoles(p *pair) {
	terminate(p, p.active)
	p.awaitStatus(p.standby, "the standby is active", func(s status.Status) bool {
		return s.Role == status.RoleActive && s.Ready
	})
	p.active, p.standby = p.standby, p.startOn(p.active.Host, status.RoleStandby)
	p.awaitPublished(time.Now())
}

// loseDifferentBrokers leaves neither instance able to publish everything, so each could keep yielding to the other.
func loseDifferentBrokers(p *pair) {
	p.begin()
	p.standby.Cut(p.kafka.Broker(p.broker()%brokers + 1).Addr())
	cutLeader(p)
	if sandbox.Within(yieldInterval, func() bool { return p.leaseMoves() > 1 }) {
		p.t.Errorf("the lease has moved twice in %s", seconds(time.Since(p.began)))
	}
	p.heal()
}

// cutWhilePaused checks that a fault does not undo a pause, which it would if the standby took over.
func cutWhilePaused(p *pair) {
	control := func(command string) {
		out, err := p.active.Command(p.t.Context(), command)
		if err != nil || out.Code != 0 {
			p.t.Fatalf("%s: %+v (%v)", command, out, err)
		}
	}

	expectNoTakeover([]*pair{p}, func() {
		control("pause")
		p.active.Cut(p.kafka.Addrs()...)
		time.Sleep(faultTime)
		p.heal()
		control("resume")
	})
}

// mentionsTakeover looks at the text, because the JSON fields keep describing the instance as active.
func mentionsTakeover(p problem.Problem) bool {
	text := p.Line() + strings.Join(p.Effects, " ")
	return strings.Contains(text, "standby") && strings.Contains(text, "taken over")
}
