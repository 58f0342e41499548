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

// watchRivals looks for another listed server that takes writes which the dump's server does not get. A former primary
// that comes back writable after a failover passes all its own checks. The relay only warns, because it cannot know
// which of the two the application should use. A dead address may block, so this runs in its own goroutine.
func (m *monitor) watchRivals() {
	o := &m.health.r.o
	first := map[gtid.UUID]*gtid.Set{}
	for backoff.Sleep(m.ctx, rivalPeriods*max(o.Heartbeat, time.Second)) == nil {
		var found *servercheck.Finding
		for _, l := range NewTour(o.Login, o.Addresses).Servers(m.ctx) {
			if l.At() != m.dump.login.At() && m.isRival(l, first) {
				found = &servercheck.Finding{
					Name: "second primary", Severity: servercheck.Warning,
					Detail: fmt.Sprintf("it does not get the writes that the server at %s takes", l.At()),
					Remedy: "make the server that the application does not use read-only, or remove it from source.address",
				}
			}
		}
		m.rival.Store(found)
	}
}

// isRival reports whether a server has taken writes of its own since it was first seen as a primary. One that only kept
// transactions from before a failover has not. first holds what each primary had executed at that time.
func (m *monitor) isRival(l Login, first map[gtid.UUID]*gtid.Set) bool {
	c, err := Dial(m.ctx, l)
	if err != nil {
		return false
	}
	defer c.Close()
	s, err := c.Server(l.At())
	if err != nil || s.sameAs(m.server) {
		return false
	}
	if report, err := c.checkServer(s, nil, true); err != nil || !standsAlone(report) {
		delete(first, s.UUID)
		return false
	}
	if first[s.UUID] == nil {
		first[s.UUID] = s.Executed
	}
	return !first[s.UUID].ContainsSet(s.Executed)
}

// standsAlone reports whether a server gets no transactions from another one.
func standsAlone(report *servercheck.Report) bool { return !report.Replica() && !report.Galera() }

// findings returns what the monitor has found besides its report.
func (m *monitor) findings() []servercheck.Finding {
	if rival := m.rival.Load(); rival != nil && standsAlone(m.report) {
		return append([]servercheck.Finding{*rival}, m.tables...)
	}
	return m.tables
}
