package e2e_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/checklist"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// demotion is what a promotion makes of the old primary. It always keeps running, and its connections stay open.
type demotion string

const (
	becomesReplica demotion = "becomes a replica"
	staysReadOnly  demotion = "stays read-only and detached"
	staysWritable  demotion = "stays writable and detached"
)

var demotions = []demotion{becomesReplica, staysReadOnly, staysWritable}

// proxiedPair is two audited relays that know MySQL only by the address of a proxy.
type proxiedPair struct {
	*auditSite

	address          *sandbox.Proxy
	primary, replica *sandbox.MySQL
	relays           []*e2e.Relay
	rows             int // their keys count from 0

	// Under read_from: primary, which polling implies, each instance leaves a read-only server at its own next ping.
	leasesMayOverlap bool
}

func newProxiedPair(t *testing.T, o e2e.SiteOptions, polls bool) *proxiedPair {
	p := &proxiedPair{
		primary: sandbox.RunMySQL(t, sandbox.MySQLOptions{}), replica: sandbox.RunMySQL(t, sandbox.MySQLOptions{}),
		leasesMayOverlap: polls || strings.Contains(o.SourceConfig, "read_from: primary"),
	}
	p.address = sandbox.RunProxy(t, p.primary.Addr())
	o.MySQL, o.Source = p.primary, p.address.Addr()
	p.auditSite = newAuditSite(t, o, polls)
	if !polls {
		p.options.RuleConfig = checklist.RuleConfig(2 * time.Second)
	}

	p.run()
	p.relays = []*e2e.Relay{p.relay, start(t, p.Site, p.options)}
	waitStandby(t, p.relays[1])
	return p
}

func (p *proxiedPair) write() {
	p.add("order", strconv.Itoa(p.rows))
	p.rows++
}

// promote moves the address while rows wait for their cleanup, and writes until the pair has left the old primary.
func (p *proxiedPair) promote(d demotion) {
	t, ctx := p.t, testContext(p.t)
	old, next := p.primary, p.replica
	sandbox.Require(t, next.Follow(ctx, old))
	sandbox.Require(t, next.CatchUp(ctx, old))
	p.write()

	if d != staysWritable {
		sandbox.Require(t, old.Exec(ctx, "SET GLOBAL super_read_only = ON"))
	}
	sandbox.Require(t, next.CatchUp(ctx, old))
	sandbox.Require(t, next.Promote(ctx))
	if d == becomesReplica {
		sandbox.Require(t, old.Follow(ctx, next))
	}
	p.address.Retarget(next.Addr())
	sandbox.Require(t, p.Move(next))
	p.primary, p.replica = next, old

	began := time.Now()
	p.writeUntil("the pair is ready, with its lease on the new primary", p.hasSettled)
	settled := time.Since(began)
	p.awaitCleanup()
	t.Logf("the old primary %s: settled after %.1f s, cleaned up after %.1f s",
		d, settled.Seconds(), time.Since(began).Seconds())

	if d == staysWritable { // it has transactions of its own, so it cannot be promoted again
		p.replica = sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	}
}

// writeUntil fails if a relay halts meanwhile, or both hold a lease.
func (p *proxiedPair) writeUntil(what string, ok func() bool) {
	p.t.Helper()
	for ctx := testContext(p.t); !ok(); time.Sleep(200 * time.Millisecond) {
		p.write()

		// The first is asked again, so that a takeover between two requests does not count.
		first, second, again := p.status(0), p.status(1), p.status(0)
		switch {
		case first.LeaseHeld && second.LeaseHeld && again.LeaseHeld && !p.leasesMayOverlap:
			p.t.Fatal("both instances hold a lease")
		case first.Halted != "", second.Halted != "":
			p.t.Fatalf("halted: %q, %q", first.Halted, second.Halted)
		case ctx.Err() != nil:
			p.t.Fatalf("timed out waiting until %s; the problems are %+v and %+v", what, first.Problems, second.Problems)
		}
	}
}

func (p *proxiedPair) status(i int) status.Status {
	st, err := p.relays[i].Status(p.t.Context())
	sandbox.Require(p.t, err)
	return st
}

// hasSettled reports whether the primary has the locks of a leader and a standby, and neither has a problem. It makes
// the leader the site's relay.
func (p *proxiedPair) hasSettled() bool {
	freeLocks := fmt.Sprintf("SELECT IS_FREE_LOCK('outbox-relay/%s') + IS_FREE_LOCK('outbox-ready/%[1]s')", p.Name)
	if p.value(freeLocks) != "0" {
		return false
	}

	leaders := 0
	for i, r := range p.relays {
		st := p.status(i)
		if !st.Ready || len(st.Problems) > 0 {
			return false
		}
		if st.Role == status.RoleActive {
			p.relay = r
			leaders++
		}
	}
	return leaders == 1
}

// awaitCleanup waits until the primary's rows so far are deleted, or marked in poll mode.
func (p *proxiedPair) awaitCleanup() {
	p.t.Helper()
	waiting := fmt.Sprintf("SELECT COUNT(*) FROM orders_outbox WHERE aggregate_id < %d AND status <> 'PUBLISHED'", p.rows)
	p.writeUntil("the new primary is cleaned up", func() bool { return p.value(waiting) == "0" })
}

// finish lets the standby take over, and looks for every row in Kafka.
func (p *proxiedPair) finish() {
	p.writeUntil("the pair is ready", p.hasSettled)
	stop(p.t, p.relay)
	for _, r := range p.relays {
		if r.Running() {
			p.relay = r
		}
	}

	p.write()
	p.await("SELECT COUNT(*) FROM orders_outbox WHERE status <> 'PUBLISHED'", "0")
	p.expectVerified(0)
	noProblem(p.t, p.relay)

	byKey, _ := deliveries(p.t, p.Site)
	records := 0
	for row := range p.rows {
		copies := byKey[strconv.Itoa(row)]
		if copies == 0 {
			p.t.Errorf("Kafka lacks row %d", row)
		}
		records += copies
	}
	p.t.Logf("%d rows, %d records", p.rows, records)
}

//tier:long
func TestAPairFollowsAPromotionBehindOneAddress(t *testing.T) {
	t.Parallel()
	p := newProxiedPair(t, e2e.SiteOptions{MySQLStore: true}, false)
	p.promote(becomesReplica)
	p.finish()
}

// The restart makes the audit connect again, at a position that the new primary does not have whole.
//
//tier:slow
func TestTheAuditIsQuietAfterAFailoverThatLosesNoOutboxRow(t *testing.T) {
	t.Parallel()
	old, next := sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	address, ctx := sandbox.RunProxy(t, old.Addr()), testContext(t)
	s := newAuditSite(t, e2e.SiteOptions{MySQL: old, Source: address.Addr()}, false)
	s.run()
	s.add("order", "before")
	sandbox.Require(t, next.Follow(ctx, old))
	sandbox.Require(t, next.CatchUp(ctx, old))
	sandbox.Require(t, next.Promote(ctx))

	s.exec("CREATE TABLE unwatched (id INT PRIMARY KEY)")
	s.expectVerified(0)
	stop(t, s.relay)
	address.Retarget(next.Addr())
	sandbox.Require(t, s.Move(next))

	s.add("order", "after")
	s.run()
	s.expectVerified(0)
	noProblem(t, s.relay)
}

//tier:slow
func TestTenPromotionsBehindOneAddressPageNobody(t *testing.T) {
	t.Parallel()
	p := newProxiedPair(t, e2e.SiteOptions{MySQLStore: true}, false)
	alerts := watchAlerts(t, p.relays)

	for round := range 10 {
		p.promote(demotions[round%len(demotions)])
	}
	alerts.expectNoPage()
	p.finish()
}

//tier:slow
func TestPairsOfOtherSetupsFollowPromotionsBehindOneAddress(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		site  e2e.SiteOptions
		polls bool
	}{
		"exactly-once":      {site: e2e.SiteOptions{ExactlyOnce: true}},
		"read_from primary": {site: e2e.SiteOptions{KafkaStore: true, SourceConfig: ", read_from: primary"}},
		"polling":           {site: e2e.SiteOptions{MySQLStore: true}, polls: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newProxiedPair(t, c.site, c.polls)
			for _, d := range demotions {
				p.promote(d)
			}
			p.finish()
		})
	}
}
