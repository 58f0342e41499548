package binlog

import (
	"fmt"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/support/backoff"
)

// rivalPeriods is the interval between checks of the other addresses, in heartbeat periods.
const rivalPeriods = 3

// otherPrimary is another listed server that is writable and gets no transactions from anywhere.
type otherPrimary struct {
	uuid   gtid.UUID
	first  *gtid.Set // what it had executed when it was first seen
	writes *gtid.Set // what was written to it since
	seen   time.Time // when writes was read
	// It has a channel that does not run. Only writes tell a promoted replica from a stopped one.
	leftover bool
}

// rival is an otherPrimary with writes. One that only kept transactions from before a failover has none.
type rival struct {
	address string
	before  otherPrimary // one round earlier
	sole    bool         // no other listed server was seen as a primary
}

// watchRivals looks for rivals. A former primary passes all its own checks, and so do its replicas. A dead address may
// block, so this runs in its own goroutine.
func (m *monitor) watchRivals() {
	o := &m.health.r.o
	primaries := map[string]otherPrimary{} // by Login.At
	for backoff.Sleep(m.ctx, rivalPeriods*max(o.Heartbeat, time.Second)) == nil {
		var found []rival
		for _, l := range NewTour(o.Login, o.Addresses).Servers(m.ctx) {
			s, report := m.otherServer(l)
			if s == nil {
				continue
			}
			if report == nil || report.Replicates() {
				delete(primaries, l.At())
				continue
			}
			before := primaries[l.At()]
			now := otherPrimary{s.UUID, s.Executed, new(gtid.Set), time.Now(), report.Replica()}
			if before.uuid == s.UUID {
				now.first, now.writes = before.first, gtid.Minus(s.Executed, before.first)
			}
			if now.leftover { // it may still apply what it had received
				now.writes = s.ownIn(now.writes)
			}
			if primaries[l.At()] = now; !now.writes.IsEmpty() {
				found = append(found, rival{address: l.At(), before: before})
			}
		}
		servers := map[gtid.UUID]bool{} // one server can have several addresses
		for _, p := range primaries {
			if !p.leftover || !p.writes.IsEmpty() {
				servers[p.uuid] = true
			}
		}
		for i := range found {
			found[i].sole = len(servers) == 1
		}
		m.rivals.Store(&found)
	}
}

// otherServer returns the server of l, or nil if it is the dump's or cannot be reached. A read-only one has no report.
func (m *monitor) otherServer(l Login) (*Server, *servercheck.Report) {
	if l.At() == m.dump.login.At() {
		return nil, nil
	}
	c, err := Dial(m.ctx, l)
	if err != nil {
		return nil, nil
	}
	defer c.Close()
	s, err := c.Server(l.At())
	if err != nil || s.sameAs(m.server) {
		return nil, nil
	}
	report, err := c.checkServer(s, nil, true)
	if err != nil {
		return s, nil
	}
	return s, report
}

// ownIn returns the part of a set that s generated.
func (s *Server) ownIn(set *gtid.Set) *gtid.Set {
	own := new(gtid.Set)
	for g := range set.Ranges() {
		if s.generates(g.UUID) {
			own.AddRange(g)
		}
	}
	return own
}

// standsAlone reports whether a server gets no transactions from another one.
func standsAlone(report *servercheck.Report) bool { return !report.Replica() && !report.Galera() }

// misses reports whether the dump's server does not get the writes of r. A replica has twice its delay to get them.
func (m *monitor) misses(r rival) bool {
	switch {
	case standsAlone(m.report):
		return true
	case m.report.Galera(), m.executed.Kind() == gtid.KindFile, rank(m.report) >= servercheck.Idle,
		time.Since(r.before.seen) <= 2*m.report.Delay:
		return false
	}
	for g := range r.before.writes.Ranges() {
		if g.UUID.Kind() == gtid.KindMariaDB && m.report.Filtered() {
			g.Last = 1 // a filter leaves no GTID there, so only a wholly unknown server counts
		}
		if !m.executed.Contains(gtid.GTID{UUID: g.UUID, Tag: g.Tag, Number: g.Last}) {
			return true
		}
	}
	return false
}

// findings returns what the monitor has found besides its report. Between two primaries the relay only warns, because
// it cannot know which one the application should use. A replica that misses the only listed primary is stale.
func (m *monitor) findings() []servercheck.Finding {
	rivals := m.rivals.Load()
	if rivals == nil {
		return m.tables
	}
	for _, r := range *rivals {
		if !m.misses(r) {
			continue
		}
		f := servercheck.Finding{
			Name: "second primary", Severity: servercheck.Warning,
			Detail: fmt.Sprintf("it does not get the writes that the server at %s takes", r.address),
			Remedy: "make the server that the application does not use read-only, or remove it from source.address",
		}
		if r.sole && !standsAlone(m.report) && !m.health.r.o.Primary {
			f.Severity = servercheck.Stale
			f.Remedy = "if the application writes there, remove this replica from source.address and restart; " +
				"otherwise make that server read-only"
		}
		return append([]servercheck.Finding{f}, m.tables...)
	}
	return m.tables
}
