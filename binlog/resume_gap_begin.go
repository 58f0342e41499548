package binlog

import (
	"context"
	"time"

	"outbox-relay/binlog/gtid"
)

// This file finds the time at which a purged range begins. Without one, its repair looks at all history.

// replicatedTime is a transaction that was read on another MariaDB server than its first, with the time logged there.
// That is no later than its commit, so it bounds the transactions after it, but it cannot reveal a reused GTID.
type replicatedTime struct {
	GTID   string `json:"gtid"`
	Micros int64  `json:"micros"`
}

// replicatedStep is how far the time must advance before it is replaced, since each change causes a checkpoint.
const replicatedStep = time.Minute

// in returns the transaction if the position has it. t may be nil.
func (t *replicatedTime) in(position *gtid.Set) (gtid.GTID, bool) {
	if t == nil {
		return gtid.GTID{}, false
	}
	id, err := gtid.Parse(t.GTID)
	return id, err == nil && position.Contains(id)
}

// noteReplicated offers the time of the last transaction to the next checkpoint that has it.
func (r *Reader) noteReplicated() {
	g, m := &r.group, &r.servers
	if g.open || g.gtid.UUID.Kind() != gtid.KindMariaDB || g.commitMicros < m.offeredMicros+replicatedStep.Microseconds() {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.offered == nil {
		m.offered = &replicatedTime{g.gtid.String(), g.commitMicros}
		m.offeredMicros = g.commitMicros
	}
}

// replicatedAt returns the Replicated of a checkpoint at p. mu must be held.
func (m *serverMemory) replicatedAt(p *gtid.Set) *replicatedTime {
	if _, reached := m.offered.in(p); reached {
		m.Replicated, m.offered = m.offered, nil
	}
	if _, holds := m.Replicated.in(p); !holds {
		return nil
	}
	return m.Replicated
}

// purgeBegin returns a time before the commits of purged, unread transactions; zero if none is known.
func (r *Reader) purgeBegin(ctx context.Context, c *Conn, s *Server, unread *gtid.Set) time.Time {
	seen, m := r.gtids.seen, &r.servers
	if begin := r.earliestCommit(unread); !begin.IsZero() || !holesIn(seen, unread).IsEmpty() {
		return begin
	}
	m.mu.Lock()
	timed, replicated := m.Timed, m.Replicated
	m.mu.Unlock()
	switch id, read := replicated.in(seen); {
	case r.gtids.hasSample() && laterInDomain(unread, r.gtids.place.Last):
		return r.lastCommit()
	case timed.holds(seen) && timed.Ended != 0 && timed.takenOn(s) && s.generatesAll(unread):
		return time.UnixMicro(timed.Ended)
	case !m.beforeReset.IsZero() && s.generatesAll(unread):
		return m.beforeReset
	case read && laterInDomain(unread, id):
		if mode, err := c.Query(ctx, queryTimeout, "SELECT @@global.secure_timestamp"); err == nil && mode != "YES" {
			return time.UnixMicro(replicated.Micros) // under YES a replica logs its own, later times
		}
	case unread.Kind() == gtid.KindFile && seen.Origin().File != 0 && !s.ReadOnly:
		return time.Unix(int64(seen.Origin().Created), 0)
	}
	return time.Time{}
}

// laterInDomain reports whether MariaDB logged all unread transactions after one, whichever server generated them.
func laterInDomain(unread *gtid.Set, id gtid.GTID) bool {
	for g := range unread.Ranges() {
		if g.UUID.Kind() != gtid.KindMariaDB || domainOf(g.UUID) != domainOf(id.UUID) || g.Last <= id.Number {
			return false
		}
	}
	return true
}

func (s *Server) generatesAll(set *gtid.Set) bool {
	for g := range set.Ranges() {
		if !s.generates(g.UUID) {
			return false
		}
	}
	return true
}
