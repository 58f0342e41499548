package binlog

import (
	"context"
	"time"

	"outbox-relay/binlog/gtid"
)

// When a server has purged transactions that the Reader has not read (a gap), the relay can record a possible loss. The
// repair of that loss compares the outbox rows of a time range with Kafka. This file finds the start of that range,
// because without a start the repair has to check all history.
//
// The best start is the commit time of the last transaction read, which is the sample. But there is no sample after a
// first start, a skip or "checkpoint set", or if the binlog has only a replica's time for the transaction. gapStartTime
// then uses a time from serverMemory: Timed, beforeReset or Replicated. The first half of this file maintains the last
// of these.

// replicatedTime is a recent transaction that was read from a MariaDB replica, with the time in the replica's binlog.
// That time is no later than the original commit, so it is a lower bound for the commits of later transactions. It is
// not exact enough to reveal a reused GTID, which is why the transaction cannot be the sample.
type replicatedTime struct {
	GTID   string `json:"gtid"`
	Micros int64  `json:"micros"`
}

// replicatedTimeStep is how far the time must advance before a replicatedTime is replaced. Each replacement causes a
// save of the checkpoint, so it should be rare.
const replicatedTimeStep = time.Minute

// gtidIn returns the GTID of t, and whether the position contains that GTID. It returns false if t is nil.
func (t *replicatedTime) gtidIn(position *gtid.Set) (gtid.GTID, bool) {
	if t == nil {
		return gtid.GTID{}, false
	}
	id, err := gtid.Parse(t.GTID)
	return id, err == nil && position.Contains(id)
}

// offerReplicatedTime makes the last transaction read the candidate for the next replicatedTime. The Reader calls it
// before each wait for the server, unless that transaction has its original commit time and so is the sample.
//
// The checkpoint lags behind the Reader, so the candidate waits in serverMemory.offered until a checkpoint includes the
// transaction. A waiting candidate is not replaced, or a lagging checkpoint might never reach one.
func (r *Reader) offerReplicatedTime() {
	g, m := &r.current, &r.servers
	// The latest transaction is a candidate only if it was read to its end, has a MariaDB GTID, and committed at least
	// replicatedTimeStep after the previous candidate.
	if g.open || g.gtid.UUID.Kind() != gtid.KindMariaDB ||
		g.commitMicros < m.offeredMicros+replicatedTimeStep.Microseconds() {
		return
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if m.offered == nil {
		m.offered = &replicatedTime{g.gtid.String(), g.commitMicros}
		m.offeredMicros = g.commitMicros
	}
}

// replicatedTimeAtLocked returns the replicatedTime to store with a checkpoint at position p, or nil if p contains
// none. Once p contains the waiting candidate, the candidate replaces the previous value. The caller must hold m.mu.
func (m *serverMemory) replicatedTimeAtLocked(p *gtid.Set) *replicatedTime {
	if _, reached := m.offered.gtidIn(p); reached {
		m.Replicated, m.offered = m.offered, nil
	}

	if _, inPosition := m.Replicated.gtidIn(p); !inPosition {
		return nil
	}
	return m.Replicated
}

// gapStartTime returns a time at or before the commits of the purged transactions in unread, or zero if none is known.
// s is the server that has purged them, and c is a connection to s. A time that is too early only makes the repair
// slower, but a time that is too late makes the repair miss rows. So a time is used only if the whole gap is known to
// follow it. The first candidate that applies decides:
//  1. The sample's time.
//  2. Timed.Ended.
//  3. beforeReset.
//  4. The replicatedTime.
//  5. The creation time of the binlog file, if the position is a file offset.
//
// For example, the position is A:1-100, and the gap is A:101-150. If transaction 100 is the sample and committed at
// 12:00, the result is 12:00. Without a sample, the result is 12:05 if server A was seen at exactly A:1-100 at 12:05.
func (r *Reader) gapStartTime(ctx context.Context, c *Conn, s *Server, unread *gtid.Set) time.Time {
	seen, m := r.gtids.seen, &r.servers
	// commitLowerBound returns the sample's time if all unread transactions come after the sample, from the same server,
	// and otherwise zero. interiorGaps returns the unread transactions that precede one that was read, such as A:5 for the
	// position A:1-4:6-9. Those may be older than every candidate. begin is zero if there are any, and so is the result.
	if begin := r.commitLowerBound(unread); !begin.IsZero() || !interiorGaps(seen, unread).IsEmpty() {
		return begin
	}

	m.mu.Lock()
	timed, replicated := m.Timed, m.Replicated
	m.mu.Unlock()
	switch id, read := replicated.gtidIn(seen); {
	case r.gtids.hasSample() && allLaterInDomain(unread, r.gtids.location.Last):
		// Another MariaDB server generated some of the transactions, but their numbers show that they follow the sample.
		return r.lastCommit()
	case timed.isFor(seen) && timed.Ended != 0 && timed.wasTakenOn(s) && s.generatesAll(unread):
		// The clock was read for this position and on this server. At the time Ended, the server had executed nothing beyond
		// the position, so it generated the gap later. A replicated transaction could have committed earlier, on another
		// server, which is why this case and the next require generatesAll.
		return time.UnixMicro(timed.Ended)
	case !m.beforeReset.IsZero() && s.generatesAll(unread):
		// The server generated the gap after its binlog was reset, and so after the last commit read before the reset.
		return m.beforeReset
	case read && allLaterInDomain(unread, id):
		// The position contains the replicated transaction, and the whole gap follows that transaction, so its time is a
		// lower bound. But with secure_timestamp=YES, a replica logs its own time, which may be later than the original
		// commits. The result is zero with that setting, or if the setting cannot be read.
		if mode, err := c.Query(ctx, queryTimeout, "SELECT @@global.secure_timestamp"); err == nil && mode != "YES" {
			return time.UnixMicro(replicated.Micros)
		}
	case unread.Kind() == gtid.KindFile && seen.Origin().File != 0 && !s.ReadOnly:
		// The position is a file offset, and the gap was written after that file was created. Origin has the file's number
		// and creation time, or zeros if they are unknown. A read-only server is excluded, because it may have replicated
		// transactions that committed earlier.
		return time.Unix(int64(seen.Origin().Created), 0)
	}
	return time.Time{}
}

// allLaterInDomain reports whether all unread transactions follow id in the same MariaDB GTID domain. All servers share
// the sequence numbers of a domain, so it does not matter which server generated a transaction.
func allLaterInDomain(unread *gtid.Set, id gtid.GTID) bool {
	for g := range unread.Ranges() {
		// Only the end of a range is compared, because its start means nothing: a set includes all lower numbers with each
		// MariaDB GTID. For example, if a new primary continues at 101 and has reached 150, its range is 1-150.
		if g.UUID.Kind() != gtid.KindMariaDB || domainOf(g.UUID) != domainOf(id.UUID) || g.Last <= id.Number {
			return false
		}
	}
	return true
}

// generatesAll reports whether all GTIDs of the set are the server's own, as opposed to replicated from another server.
func (s *Server) generatesAll(set *gtid.Set) bool { return s.ownIn(set).Equal(set) }
