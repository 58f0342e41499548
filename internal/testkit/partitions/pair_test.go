package partitions_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

const (
	// patience bounds every wait. It is generous, because the tests report the times and do not assert them. It also
	// exceeds the two minutes that TCP may wait between two retransmissions.
	patience = 150 * time.Second
	// rate is the number of transactions in a second. The load has so few keys that each gets new rows during a fault.
	rate, keys = 20, 12
	// httpToken is the contents of each relay's http.token_file.
	httpToken = "partitions"
)

// instance is a relay on a host of its own.
type instance struct {
	*e2e.Relay
	*sandbox.Host

	ended     bool // a fault has ended the relay on purpose
	unplugged bool // the host will never send anything again
}

// status asks on the host's address. Relay.Status would use the address in the log, which has no host. The
// request comes from another host, so it needs the token.
func (i *instance) status(ctx context.Context) (s status.Status, err error) {
	err = sandbox.Endpoint("test:"+httpToken+"@"+i.IP+":9733").Status(ctx, &s)
	return s, err
}

// holdsLease is false for an instance that does not answer.
func (i *instance) holdsLease(ctx context.Context) bool {
	if !i.Running() {
		return false
	}
	s, _ := i.status(ctx)
	return s.LeaseHeld
}

// pair is an active instance and a standby under a steady load, with their own tables and topics.
type pair struct {
	cluster
	trial

	t        *testing.T
	site     *e2e.Site
	binary   string
	config   string
	load     *e2e.Running
	arrivals arrivals
	started  []*e2e.Relay

	// active and standby are the roles before the fault. A takeover does not change these fields.
	active, standby *instance
	began           time.Time // when the fault began
	measured        *delays
	stopWatching    func()

	mu    sync.Mutex // guards moves
	moves int        // how often the lease has moved since the fault began
}

// startPair returns once rows are being published and the standby is ready. With onlyCoordinator, the transaction
// coordinator leads none of the pair's partitions. Otherwise every broker leads some.
func startPair(t *testing.T, c cluster, tr trial, measured *delays, onlyCoordinator bool) *pair {
	p := &pair{cluster: c, trial: tr, t: t, measured: measured}
	var err error
	p.binary, err = sandbox.Relay(t.Context(), sandbox.Build{})
	must(t, err)
	p.site, err = e2e.NewSite(t.Context(), e2e.SiteOptions{
		MySQL: c.mysql, Kafka: c.kafka, Label: "net", Partitions: partitions,
		ExactlyOnce: tr.delivery == exactlyOnce, NoTopics: onlyCoordinator,
	})
	must(t, err)
	t.Cleanup(p.close)

	if onlyCoordinator {
		p.createTopicsAwayFrom(p.coordinator())
	}
	p.config = p.configure()
	p.active = p.startOn(network.RunHost(t), status.RoleActive)
	p.standby = p.startOn(network.RunHost(t), status.RoleStandby)

	p.follow()
	p.load, err = p.site.StartLoad(e2e.Load{Rate: rate, Keys: keys, Workers: 4, MaxRows: 2})
	must(t, err)
	t.Cleanup(func() { p.load.Stop() })
	p.awaitCommits(3 * rate)
	p.awaitPublished(time.Now())
	return p
}

// startOn starts a relay, and waits until it is ready in a role.
func (p *pair) startOn(host *sandbox.Host, role status.Role) *instance {
	r, err := p.site.Start(p.t.Context(), e2e.RelayOptions{Binary: host.Program(p.binary), Config: p.config})
	must(p.t, err)
	p.started = append(p.started, r)

	i := &instance{Relay: r, Host: host}
	p.awaitStatus(i, "the new instance is ready as "+string(role), func(s status.Status) bool {
		return s.Role == role && s.Ready
	})
	return i
}

func (p *pair) close() {
	if err := p.site.Check(); err != nil {
		p.t.Error(err)
	}
	if p.t.Failed() {
		p.site.Keep()
		p.t.Logf("the logs are in %s\n%s", p.site.Dir, p.site.LogTails())
	}
	if err := p.site.Close(); err != nil {
		p.t.Log(err)
	}

	// The replication of leftover partitions would slow down the later faults.
	if err := p.kafka.DeleteTopics(func(topic string) bool { return strings.Contains(topic, p.site.Name) }); err != nil {
		p.t.Log(err)
	}
}

func (p *pair) await(what string, ok func() bool) {
	p.t.Helper()
	if !sandbox.Within(patience, ok) {
		p.t.Fatalf("%s: timed out waiting until %s", p.delivery, what)
	}
}

func (p *pair) awaitStatus(i *instance, what string, ok func(status.Status) bool) {
	p.t.Helper()
	var last status.Status
	reached := sandbox.Within(patience, func() bool {
		if !i.Running() {
			p.t.Fatal(i.Ended())
		}
		var err error
		last, err = i.status(p.t.Context())
		return err == nil && ok(last)
	})
	if !reached {
		p.t.Fatalf("%s: timed out waiting until %s; the last status was %+v", p.delivery, what, last)
	}
}

func (p *pair) awaitCommits(count int) {
	p.t.Helper()
	goal := p.load.Stats().Transactions + count
	p.await("the load has committed more rows", func() bool { return p.load.Stats().Transactions >= goal })
}

// begin marks the start of the fault, and counts the moves of the lease from now on.
func (p *pair) begin() {
	p.began = time.Now()
	holder, other := p.active, p.standby
	p.stopWatching = async.Start(p.t.Context(), func(ctx context.Context) {
		_ = sandbox.Poll(ctx, func() (bool, error) { // ends with ctx
			if other.holdsLease(ctx) && !holder.holdsLease(ctx) {
				holder, other = other, holder
				p.t.Logf("%s: the lease moved to %s after %s", p.delivery, holder.IP, seconds(time.Since(p.began)))
				p.mu.Lock()
				defer p.mu.Unlock()
				p.moves++
			}
			return false, nil
		})
	})
	p.t.Cleanup(p.stopWatching)
}

func (p *pair) leaseMoves() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.moves
}

// heal restores the network of both hosts.
func (p *pair) heal() {
	p.active.Heal()
	p.standby.Heal()
}

// running returns the instances that no fault has ended.
func (p *pair) running() []*instance {
	return slices.DeleteFunc([]*instance{p.active, p.standby}, func(i *instance) bool { return i.ended })
}

// awaitReady waits until the instances have recovered, whichever role each has.
func (p *pair) awaitReady() {
	p.t.Helper()
	for _, i := range p.running() {
		p.awaitStatus(i, i.IP+" is ready again", func(s status.Status) bool { return s.Ready })
	}
}

// finish restores the network, and verifies the topics once nothing can reach them any more.
func (p *pair) finish() {
	// The writing stops first, so that no newer row hides a late record at the end of its key.
	must(p.t, p.load.Stop().Err)
	*p.measured = p.awaitPublished(p.began)
	p.t.Logf("%s: %s without publishing, and the longest wait of a row was %s",
		p.delivery, seconds(p.measured.silence), seconds(p.measured.rowWait))

	p.heal()
	for _, i := range []*instance{p.active, p.standby} {
		if !i.unplugged {
			p.await(i.IP+" has nothing left to send", func() bool { return !i.Sending(p.kafka.Addrs()...) })
		}
	}
	p.awaitReady()
	p.stopWatching()

	// The standby stops first, so that it does not take over and begin a replay.
	ctx, cancel := context.WithTimeout(p.t.Context(), patience)
	defer cancel()
	running := p.running()
	if running[0].holdsLease(ctx) {
		slices.Reverse(running)
	}
	for _, i := range running {
		must(p.t, i.StopCleanly(ctx))
	}
	p.verify()
}
