package lease

import (
	"context"
	"crypto/sha256"
	"fmt"
	"sync"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
)

// Group is the leases of one process, one for each source. It tells a server that is down from a wrong address, which
// look the same to a client. A process announces each lease that it holds with a user-level lock on the group's other
// servers. So a process that cannot reach a server can ask those whether anyone else does.
//
// The zero value is an empty group.
type Group struct{ members []*Member }

// Add returns the member for a relay's lease. Add all members before any lease runs.
func (g *Group) Add(name string) *Member {
	m := &Member{group: g, name: name}
	g.members = append(g.members, m)
	return m
}

// Reach is what a process knows about the server of a lease.
type Reach uint8

const (
	Untried       Reach = iota // no attempt has ended yet
	Reached                    // the lease can be requested
	Denied                     // the server refuses the login
	Unreachable                // and it is not known whether another process holds the lease
	HeldElsewhere              // unreachable, but another process holds the lease
	Down                       // unreachable, and no other process has announced the lease
)

// Holders says how many processes hold a lease that this one holds. There can be one on each server of a source.
type Holders uint8

const (
	UnknownHolders Holders = iota // no other server of the group was asked yet
	OneHolder
	SeveralHolders
)

// How long nobody must announce a lease before its server counts as down. A new holder needs a ping to announce it, and
// a failover from a frozen one takes leaseTTL.
const (
	announceWait = 2 * leasePing
	failoverWait = leaseTTL + announceWait
)

// Member is one lease of a Group. It outlives the Locks that join it. Safe for concurrent use.
type Member struct {
	group *Group
	name  string

	mu      sync.Mutex
	held    bool
	holders Holders
	reach   Reach
	downAt  time.Time // when it counts as down, unless announced; zero until another server was asked
}

// Join makes the lock report to m, and announce the other leases of its group. Call it before Run.
func (l *Lock) Join(m *Member) { l.member = m }

// Reach returns the present state, without I/O.
func (m *Member) Reach() Reach {
	reach, _ := m.state()
	return reach
}

// Holders returns the outcome of the last attempt to announce the lease, without I/O.
func (m *Member) Holders() Holders {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.holders
}

// recordHolders notes whether another process had announced the lease already.
func (m *Member) recordHolders(taken bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.holders = OneHolder
	if taken {
		m.holders = SeveralHolders
	}
}

func (m *Member) state() (reach Reach, held bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.reach, m.held
}

// Unreachable reports whether r is Unreachable, or one of the states that refine it.
func (r Reach) Unreachable() bool { return r == Unreachable || r == HeldElsewhere || r == Down }

// record notes the state of the member's lock.
func (m *Member) record(s State) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.held = s.Held
	switch {
	case s.Err == nil:
		if s.Held || s.Other {
			m.reach = Reached
		}
	case mysqlconn.LoginRefused(s.Err):
		m.reach = Denied
	case m.reach == Untried, m.reach == Reached:
		m.reach = Unreachable
		m.downAt = time.Time{}
	}
}

// recordAnnouncement notes whether another server showed the lease as held.
func (m *Member) recordAnnouncement(announced bool, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case !m.reach.Unreachable():
	case announced:
		m.reach = HeldElsewhere
		m.downAt = now.Add(failoverWait)
	case m.downAt.IsZero():
		m.downAt = now.Add(announceWait)
	case now.After(m.downAt):
		m.reach = Down
	}
}

// announcer uses the connection of one lease for the other leases of its group.
type announcer struct {
	conn      *mysqlconn.Conn
	own       *Member
	announced map[*Member]bool
}

func newAnnouncer(conn *mysqlconn.Conn, own *Member) *announcer {
	return &announcer{conn: conn, own: own, announced: map[*Member]bool{}}
}

// update announces the leases that this process holds, and asks about those that it cannot reach. It sends nothing
// while all are reachable and none changes hands. An error means that the connection is unusable.
func (a *announcer) update(ctx context.Context) error {
	began := time.Now()
	for _, other := range a.own.group.members {
		if other == a.own {
			continue
		}
		err := a.updateOne(ctx, other)
		if err != nil && !mysqlconn.Refused(err) { // the lease does not depend on these locks
			return err
		}
		if time.Since(began) > leasePing { // the rest can wait, but the renewal cannot
			break
		}
	}
	return nil
}

func (a *announcer) updateOne(ctx context.Context, other *Member) error {
	reach, held := other.state()
	switch {
	case held && !a.announced[other]:
		got, err := a.conn.Query(ctx, leaseTTL, "SELECT GET_LOCK("+a.lockOf(other)+", 0)")
		a.announced[other] = got == "1"
		if err == nil {
			other.recordHolders(got == "0")
		}
		return err
	case !held && a.announced[other]:
		_, err := a.conn.Query(ctx, leaseTTL, "SELECT RELEASE_LOCK("+a.lockOf(other)+")")
		a.announced[other] = err != nil
		return err
	case reach.Unreachable():
		free, err := a.conn.Query(ctx, leaseTTL, "SELECT IS_FREE_LOCK("+a.lockOf(other)+")")
		if err != nil {
			return err
		}
		other.recordAnnouncement(free == "0", time.Now())
	}
	return nil
}

// lockOf returns a quoted lock name. It depends on both leases, because two sources can share a server.
func (a *announcer) lockOf(other *Member) string {
	sum := sha256.Sum256([]byte(a.own.name + "\x00" + other.name))
	return fmt.Sprintf("'outbox-leads/%x'", sum[:16])
}
