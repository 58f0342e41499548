package binlog

import (
	"fmt"
	"strconv"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/support/backoff"
)

// A rival is another listed server that is writable and has outbox rows which the dump's server does not get. For
// example, the application has moved to a promoted replica, and the relay still reads the former primary.
//
// The roles prove nothing: a former primary passes all its checks, and a new one may still replicate. So the other
// server's binlog is searched for outbox INSERTs among the transactions that are missing from the dump's server. While
// none are missing, nothing is read.

const (
	// rivalPeriods is the interval between checks of the other addresses, in heartbeat periods.
	rivalPeriods = 3
	// rivalFiles bounds the binlog files that are searched for rows from before the first check.
	rivalFiles = 3
	// anyOrigin makes findRow accept every server id.
	anyOrigin = 0
)

// statePair is the state of the dump's server and, just afterwards, of another one.
type statePair struct {
	ours, theirs *Server
	at           time.Time
}

// shareGTIDs reports whether a transaction has the same position on both servers.
func (v *statePair) shareGTIDs() bool {
	numbered := func(s *Server) bool { return s.Executed.Kind() != gtid.KindFile && !s.hasLocalGTIDs() }
	return numbered(v.ours) && numbered(v.theirs) && v.ours.UUID.Kind() == v.theirs.UUID.Kind()
}

// suspect is a listed server that may be a rival. Its transactions are searched one round after they were first seen,
// so that those which were merely on their way to the dump's server raise no alarm.
type suspect struct {
	searched *statePair // the state up to which its binlog needs no search; nil at first
	waiting  *statePair // the state whose transactions replication is being given time to deliver
	missed   *gtid.Set  // transactions that make it a rival, or nil
}

type suspects map[string]*suspect // by Login.At

// watchRivals looks for a rival until the monitor ends. It has its own goroutine, because a dead address may block.
func (m *monitor) watchRivals() {
	known := suspects{}
	for backoff.Sleep(m.ctx, rivalPeriods*max(m.opts.Heartbeat, time.Second)) == nil {
		var ours *Server
		var report *servercheck.Report
		if m.withConn(func(c *Conn) (err error) { ours, report, err = m.health.inspect(c); return err }) == nil {
			m.rival.Store(m.findRival(known, ours, report))
		}
	}
}

// findRival returns the finding for the first rival, or nil.
func (m *monitor) findRival(known suspects, ours *Server, report *servercheck.Report) *servercheck.Finding {
	if rank(report) >= servercheck.Idle && !standsAlone(report) { // that finding explains why rows do not arrive
		return nil
	}
	for _, l := range NewTour(m.opts.Login, m.opts.Addresses).Servers(m.ctx) {
		if l.At() == m.dump.Login().At() || !m.isRival(known, l, ours, report) {
			continue
		}
		f := &servercheck.Finding{
			Name: "second primary", Severity: servercheck.Warning, // either one may be the application's
			Detail: fmt.Sprintf("it does not receive the writes that are made on the server at %s", l.At()),
			Remedy: "if the application writes to that server, remove the servers that are missing those rows from " +
				"source.address and restart; otherwise make that server read-only, and insert its outbox rows on the primary",
		}
		// A replica or cluster node that misses another server's writes is stale, so switchIfBetter may leave it.
		if !standsAlone(report) && !m.opts.Primary {
			f.Severity = servercheck.Stale
		}
		return f
	}
	return nil
}

// standsAlone reports whether a server gets no transactions from another one.
func standsAlone(report *servercheck.Report) bool { return !report.Replica() && !report.Galera() }

// isRival reports whether the server of l is a rival, and updates its entry in known. A search that fails is repeated
// in the next round.
func (m *monitor) isRival(known suspects, l mysqlconn.Login, ours *Server, report *servercheck.Report) bool {
	c, err := Dial(m.ctx, l)
	if err != nil {
		return false
	}
	defer c.Close()
	theirs, err := c.Server(l.At())
	if err != nil || theirs.sameAs(ours) {
		return false
	}

	now, s := &statePair{ours, theirs, time.Now()}, known[l.At()]
	if theirs.ReadOnly {
		// searchByOrigin cannot look back, so the rows after a promotion are found only from a state before it.
		if !now.shareGTIDs() {
			known[l.At()] = &suspect{searched: now, waiting: now}
		}
		return false
	}

	// Start again if the address is new, leads to another server, or the server has lost transactions.
	if s == nil || !s.waiting.theirs.sameAs(theirs) || !theirs.Executed.ContainsSet(s.waiting.theirs.Executed) {
		known[l.At()] = &suspect{waiting: now}
		return false
	}

	// A replica that lags needs longer than one round to get the waiting transactions.
	if time.Since(s.waiting.at) > 2*report.Delay {
		if now.shareGTIDs() {
			err = m.searchByGTID(c, s, now)
		} else {
			err = m.searchByOrigin(c, s, now, standsAlone(report))
		}
		if err == nil {
			s.searched, s.waiting = s.waiting, now
		}
	}
	return s.missed != nil
}

// searchByGTID updates s.missed from the waiting transactions that are still missing from the dump's server.
func (m *monitor) searchByGTID(c *Conn, s *suspect, now *statePair) (err error) {
	lacking := gtid.Minus(s.waiting.theirs.Executed, now.ours.Executed)
	lacking.Subtract(now.theirs.Purged)
	switch {
	case s.missed != nil && !now.ours.Executed.ContainsSet(s.missed):
		// The row that was found earlier has still not arrived.
		return nil
	case s.missed == nil && s.searched != nil:
		// Only the transactions since the last search can have new rows.
		from := s.searched.theirs.Executed
		s.missed, err = m.findRow(c.Login(), now.theirs, from, gtid.Minus(lacking, from), anyOrigin)
		return err
	}

	// This is the first search, or the row that was found has arrived and others may not have. The missing transactions
	// can be of any age, so only the newest files that have some of them are searched.
	s.missed = nil
	lacking.Subtract(now.ours.withPredecessors(now.theirs.Executed))
	for i := 0; i < rivalFiles && !lacking.IsEmpty() && s.missed == nil; i++ {
		file, _, err := c.newestFileWhere(m.ctx, func(file string) (bool, error) {
			before, err := c.previousGTIDs(m.ctx, file)
			return err == nil && !before.ContainsSet(lacking), err
		})
		if err != nil {
			return err
		}
		from, err := c.previousGTIDs(m.ctx, file)
		if err != nil {
			return err
		}
		if s.missed, err = m.findRow(c.Login(), now.theirs, from, gtid.Minus(lacking, from), anyOrigin); err != nil {
			return err
		}
		lacking = gtid.Intersect(lacking, from)
	}
	return nil
}

// searchByOrigin is searchByGTID for servers whose positions cannot be compared. Replication keeps the server id of an
// event. So new rows with the suspect's id count as missed, unless the dump's server has logged that id meanwhile.
// alone means that the dump's server replicates from no other, so that its binlog needs no search.
func (m *monitor) searchByOrigin(c *Conn, s *suspect, now *statePair, alone bool) error {
	if s.searched == nil {
		return nil
	}
	from := s.searched.theirs.Executed
	written := gtid.Minus(s.waiting.theirs.Executed, from)
	if written.Kind() != gtid.KindFile {
		written = now.theirs.ownIn(written)
	}
	if written.IsEmpty() && s.missed == nil {
		return nil
	}

	text, err := c.Query(m.ctx, queryTimeout, "SELECT @@global.server_id")
	if err != nil {
		return err
	}
	id, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return err
	}

	arrived := false
	if !alone {
		err = m.search(m.dump.Login(), now.ours, s.searched.ours.Executed, func(at scanPoint) bool {
			arrived = at.open && at.event.ServerID == uint32(id)
			return arrived
		})
	}
	if arrived {
		s.missed = nil
	} else if err == nil && s.missed == nil {
		s.missed, err = m.findRow(c.Login(), now.theirs, from, written, uint32(id))
	}
	return err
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

// findRow reads the binlog of s after from. It returns the first transaction in among that inserts into a watched table
// with the server id origin, or nil. If the scan halts, nothing shows that the transactions are harmless, so it returns
// all of them.
func (m *monitor) findRow(
	l mysqlconn.Login, s *Server, from, among *gtid.Set, origin uint32,
) (found *gtid.Set, _ error) {
	if among.IsEmpty() {
		return nil, nil
	}
	err := m.search(l, s, from, func(at scanPoint) bool {
		if at.inserted && among.Contains(at.gtid) && (origin == anyOrigin || origin == at.event.ServerID) {
			found = new(gtid.Set)
			found.Add(at.gtid)
		}
		searchedAll := !at.open && at.position.ContainsSet(among)
		return found != nil || searchedAll
	})
	if isPermanent(err) {
		return among, nil
	}
	return found, err
}

// search is scanAfter with the watched tables. It skips what the server has purged.
func (m *monitor) search(l mysqlconn.Login, s *Server, from *gtid.Set, done func(scanPoint) bool) error {
	l.BinlogDir = ""
	from = from.Clone()
	from.AddSet(s.Purged)
	o := scanOptions(l, from)
	o.IgnoreStatementWrites = m.opts.IgnoreStatementWrites
	o.AllowStatementWrites = m.opts.AllowStatementWrites
	o.Own = m.opts.Own
	r, err := newScanner(o, scanTargets{inserts: m.opts.Tables})
	if err != nil {
		return err
	}
	defer r.Close()
	return r.scan(m.ctx, s, done)
}
