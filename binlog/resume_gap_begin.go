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

// replicatedTimeStep is how far the time must advance before it is replaced, since each change causes a checkpoint.
const replicatedTimeStep = time.Minute

// gtidIn returns the transaction if the position has it. t may be nil.
func (t *replicatedTime) gtidIn(position *gtid.Set) (gtid.GTID, bool) {
	if t == nil {
		return gtid.GTID{}, false
	}
	id, err := gtid.Parse(t.GTID)
	return id, err == nil && position.Contains(id)
}

// offerReplicatedTime offers the time of the last transaction to the next checkpoint that has it.
func (r *Reader) offerReplicatedTime() {
	g, m := &r.group, &r.servers
	if g.open || g.gtid.UUID.Kind() != gtid.KindMariaDB || g.commitMicros < m.offeredMicros+replicatedTimeStep.Microseconds() {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.offered == nil {
		m.offered = &replicatedTime{g.gtid.String(), g.commitMicros}
		m.offeredMicros = g.commitMicros
	}
}

// replicatedTimeAt returns the Replicated of a checkpoint at p. mu must be held.
func (m *serverMemory) replicatedTimeAt(p *gtid.Set) *replicatedTime {
	if _, reached := m.offered.gtidIn(p); reached {
		m.Replicated, m.offered = m.offered, nil
	}
	if _, inPosition := m.Replicated.gtidIn(p); !inPosition {
		return nil
	}
	return m.Replicated
}

// gapStartTime returns a time before the commits of purged, unread transactions; zero if none is known.
func (r *Reader) gapStartTime(ctx context.Context, c *Conn, s *Server, unread *gtid.Set) time.Time {
	seen, m := r.gtids.seen, &r.servers
	if begin := r.earliestCommit(unread); !begin.IsZero() || !interiorGaps(seen, unread).IsEmpty() {
		return begin
	}
	m.mu.Lock()
	timed, replicated := m.Timed, m.Replicated
	m.mu.Unlock()
	switch id, read := replicated.gtidIn(seen); {
	case r.gtids.hasSample() && allLaterInDomain(unread, r.gtids.location.Last):
		return r.lastCommit()
	case timed.isFor(seen) && timed.Ended != 0 && timed.wasTakenOn(s) && s.generatesAll(unread):
		return time.UnixMicro(timed.Ended)
	case !m.beforeReset.IsZero() && s.generatesAll(unread):
		return m.beforeReset
	case read && allLaterInDomain(unread, id):
		if mode, err := c.Query(ctx, queryTimeout, "SELECT @@global.secure_timestamp"); err == nil && mode != "YES" {
			return time.UnixMicro(replicated.Micros) // under YES a replica logs its own, later times
		}
	case unread.Kind() == gtid.KindFile && seen.Origin().File != 0 && !s.ReadOnly:
		return time.Unix(int64(seen.Origin().Created), 0)
	}
	return time.Time{}
}

// allLaterInDomain reports whether MariaDB logged all unread transactions after one, whichever server generated them.
func allLaterInDomain(unread *gtid.Set, id gtid.GTID) bool {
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
