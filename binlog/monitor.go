package binlog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/support/backoff"
)

const (
	// roleInterval is how often Options.Primary is verified, and the shortest interval of the other checks.
	roleInterval = time.Second
	// maxCheckInterval bounds the interval of the server checks, which otherwise is the heartbeat period.
	maxCheckInterval = 5 * time.Second
	// tableCheckRatio limits the table checks, which are slow on a large server, to about 1/20 of the time.
	tableCheckRatio = 20
	// failedChecksToWarn is how many checks in a row must fail before that becomes a warning.
	failedChecksToWarn = 3
)

var errBetterServer = errors.New("switching to a healthier server")

// monitor repeats the server checks during a dump, on a second connection. A dump continues without an error when its
// server is demoted, loses its source or gets a filter, so the Reader would otherwise miss rows or wait forever.
//
// The monitor never halts the Reader. It ends the dump, and the next connect decides what to do.
type monitor struct {
	// These four belong to the Reader.
	opts    *Options
	memory  *serverMemory
	rowless *rowlessTail
	health  *health

	// These are set before the goroutines start.
	dump     *Conn
	server   *Server         // the state of the dump's server at the connect
	instance string          // Conn.Instance of the dump
	ctx      context.Context // its cause is why the monitor ended the dump
	cancel   context.CancelCauseFunc
	done     sync.WaitGroup

	// The goroutines pass these values to each other. See Reader.reviewDump.
	newState atomic.Pointer[Server]              // the newest state that the Reader has not yet taken
	position atomic.Pointer[gtid.Set]            // what the Reader had read at its last review
	rival    atomic.Pointer[servercheck.Finding] // from watchRivals to run, or nil

	// mu guards conn and usedAt, and is held while conn is in use. run, watchRivals and the filterGate share conn.
	mu     sync.Mutex
	conn   *Conn // nil until needed
	usedAt time.Time

	// Once the monitor has started, only the goroutine of run uses these.
	addressWatch  *mysqlconn.AddressWatch
	stateAt       time.Time           // no state in newState, now or earlier, was requested after this time
	report        *servercheck.Report // of the latest check
	tableFindings []servercheck.Finding
	tablesDue     time.Time // when the tables are checked next
	stayUntil     time.Time // no better server is looked for before then
}

func (m *monitor) start(ctx context.Context) {
	m.ctx, m.cancel = context.WithCancelCause(ctx)
	m.stateAt = time.Now()
	m.addressWatch = mysqlconn.WatchAddress(m.ctx, m.dump.Login(), m.instance, m.health.moveInterval)
	m.done.Go(m.run)
	if len(m.opts.Addresses) > 1 {
		m.done.Go(m.watchRivals)
	}
}

// stop waits for the monitor to end. It returns the reason for which the monitor ended the dump, or nil.
func (m *monitor) stop() error {
	m.cancel(nil) // also closes conn
	m.done.Wait()
	m.withdrawCheck()
	m.addressWatch.Stop()
	if why := context.Cause(m.ctx); !errors.Is(why, context.Canceled) {
		return why
	}
	return nil
}

// endDump ends the monitor and the dump. Closing the socket makes the Reader's read fail, and stop then returns why.
func (m *monitor) endDump(why error) {
	m.withdrawCheck()
	m.cancel(why)
	m.dump.Socket().Close()
}

// run checks the server until the monitor ends. It ticks every roleInterval, and runs all checks at every period'th
// tick. At the other ticks it only verifies Options.Primary, so that a failover is noticed within a second.
func (m *monitor) run() {
	period := int(min(max(m.opts.Heartbeat, roleInterval), maxCheckInterval) / roleInterval)
	failures := 0 // checks in a row
	for tick := 1; backoff.Sleep(m.ctx, roleInterval) == nil; tick++ {
		if m.borrowCheck() {
			m.disconnectUnused()
			continue
		}
		if tick%period != 0 {
			if m.opts.Primary {
				m.endDumpFor(m.withConn(m.checkRole))
			}
			continue
		}

		err := m.withConn(m.check)
		m.endDumpFor(err)
		if m.ctx.Err() != nil {
			return
		}
		if err == nil {
			failures = 0
			m.health.publish(m.server, m.report, m.findings()...)
			m.switchIfBetter()
		} else if failures++; failures == failedChecksToWarn {
			m.health.publish(m.server, m.report, append(slices.Clone(m.tableFindings), servercheck.Finding{
				Name: findingUnchecked, Severity: servercheck.Warning,
				Detail: "the periodic checks of the server are failing: " + err.Error(),
				Remedy: "make sure that the relay's user can open another connection to this server", Err: err,
			})...)
		}
	}
}

// endDumpFor ends the dump if the result of a check forbids reading on. A check that merely fails does not: the dump
// notices a dead server by itself. The exception is a primary that shuts down, which keeps its dumps open for seconds.
func (m *monitor) endDumpFor(err error) {
	switch {
	case isPermanent(err), errors.As(err, new(*notPrimaryError)), errors.Is(err, mysqlconn.ErrOtherServer):
		m.endDump(err)
	case m.opts.Primary && (mysqlconn.HasCode(err, mysqlconn.CodeShutdown) || mysqlconn.Unreachable(err)):
		m.endDump(fmt.Errorf("the server at %s is shutting down: %w", m.server.Address, err))
	}
}

// withConn calls f with the monitor's connection, which it opens if needed and closes after an error.
func (m *monitor) withConn(f func(*Conn) error) (err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.ctx.Err(); err != nil {
		return err
	}
	if m.conn == nil {
		if m.conn, err = redial(m.ctx, m.dump.Login(), m.server); err != nil {
			return err
		}
	}
	m.usedAt = time.Now()
	if err = f(m.conn); err != nil {
		m.conn.Close()
		m.conn = nil
		m.withdrawCheck()
	}
	return err
}

// disconnectUnused closes the connection before the server or a proxy finds it idle.
func (m *monitor) disconnectUnused() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.conn != nil && time.Since(m.usedAt) > maxCheckInterval {
		m.conn.Close()
		m.conn = nil
	}
}

func (m *monitor) checkRole(c *Conn) error {
	return c.checkRole(m.ctx, m.server, m.opts.Primary)
}

// check runs all server checks, and passes the server's state to the Reader and to other monitors.
func (m *monitor) check(c *Conn) error {
	began := time.Now()
	s, report, err := m.health.inspect(c)
	m.stateAt = time.Now()
	if err != nil {
		return err
	}
	if !s.sameAs(m.server) {
		return mysqlconn.ErrOtherServer
	}

	report.Findings = append(report.Findings, m.addressFindings()...)
	m.report = report
	m.shareCheck(began, s)
	m.newState.Store(s)

	// The tables are checked less often if that takes long. See tableCheckRatio.
	if began := time.Now(); began.After(m.tablesDue) {
		tables, err := m.health.inspectTables(c, s, report)
		if err != nil {
			return err
		}
		m.tableFindings, m.tablesDue = tables, began.Add(min(tableCheckRatio*time.Since(began), time.Minute))
	}
	return nil
}

// switchIfBetter ends the dump of an unhealthy server if a healthier one can continue from the Reader's position. For
// example, it leaves a replica whose replication has stopped once the primary can be reached.
func (m *monitor) switchIfBetter() {
	if healthy := rank(m.report) == servercheck.Warning; healthy || time.Now().Before(m.stayUntil) {
		return
	}
	read := m.position.Load()
	if read.Kind() == gtid.KindFile { // offsets are valid on this server only
		return
	}

	// Another server need not have the transactions that are known to have had no outbox rows.
	needed := gtid.Minus(read, m.memory.errantIn(read))
	needed.Subtract(m.rowless.intersect(read))

	// The dump's own address is a candidate too. It may have moved to another server, even to a copy with the same UUID.
	for _, l := range NewTour(m.opts.Login, m.opts.Addresses).Servers(m.ctx) {
		s, report, err := m.health.inspectAt(m.ctx, l)
		if err != nil {
			continue
		}
		moved := l.Address == m.dump.Login().Address && m.addressWatch.Moved()
		isOther := moved || !s.sameAs(m.server)
		if isOther && rank(report) < rank(m.report) && m.couldContinueOn(s, read, needed) {
			m.endDump(fmt.Errorf("%w at %s", errBetterServer, l.At()))
			return
		}
	}
}

// couldContinueOn predicts from the GTID sets whether comparePosition would accept s, so that a working dump is not
// given up in vain. read is the Reader's position, and needed is the part of it that s must have.
func (m *monitor) couldContinueOn(s *Server, read, needed *gtid.Set) bool {
	// Forgotten transactions were read before they left the position, so their purge leaves no gap.
	purgedUnread := gtid.Minus(s.Purged, read)
	hasGap := !m.memory.forgottenIn(purgedUnread).Equal(purgedUnread)
	diverges := !m.opts.ContinueDiverged && !s.withPredecessors(needed).ContainsSet(needed)
	return !hasGap && !diverges && m.memory.tiedElsewhere(s, read) == nil
}

// addressFindings returns what the watch has found. A move makes the server stale, so that the Reader follows the
// address if it can continue there.
func (m *monitor) addressFindings() []servercheck.Finding {
	if m.addressWatch.Moved() {
		return []servercheck.Finding{{
			Name: "moved", Severity: servercheck.Stale,
			Detail: "the address now leads to another server, but the relay still reads the former one",
			Remedy: "if the relay does not switch to the new server by itself, restart the relay once the new " +
				"server passes",
			Commands: []string{"outbox-relay check"},
		}}
	}
	if err := mysqlconn.LoginFailure(m.addressWatch); err != nil {
		return []servercheck.Finding{{Name: findingLogin, Severity: servercheck.Warning, Err: err}}
	}
	return nil
}

// A relay's marker and its audit have Readers of their own, named NAME+mark and so on. To spare the server repeated
// checks, their monitors send nothing while the Reader named NAME finds that server healthy.

// checkKey identifies a Reader's name and its server.
type checkKey struct{ name, instance string }

// passedCheck is a check that found a server healthy. It is immutable.
type passedCheck struct {
	began  time.Time
	server *Server
}

// passedChecks holds the latest *passedCheck of each running monitor, by checkKey.
var passedChecks sync.Map

func (m *monitor) checkKey() checkKey { return checkKey{m.opts.Name, m.instance} }

// shareCheck offers the state s to other monitors, if m.report says that the server is healthy.
func (m *monitor) shareCheck(began time.Time, s *Server) {
	if rank(m.report) > servercheck.Warning {
		m.withdrawCheck()
		return
	}
	passedChecks.Store(m.checkKey(), &passedCheck{began: began, server: s.cloneSets()})
}

func (m *monitor) withdrawCheck() { passedChecks.Delete(m.checkKey()) }

// borrowCheck reports whether a recent check of the relay's main Reader stands in for this monitor's own.
func (m *monitor) borrowCheck() bool {
	relay, _, secondary := strings.Cut(m.opts.Name, "+")
	if !secondary || rank(m.report) > servercheck.Warning {
		return false
	}

	stored, _ := passedChecks.Load(checkKey{relay, m.instance})
	passed, ok := stored.(*passedCheck)
	if !ok || time.Since(passed.began) > 2*maxCheckInterval {
		return false
	}

	if passed.began.After(m.stateAt) { // an older state would look like a reset of the binlog
		m.stateAt = passed.began
		m.newState.Store(passed.server.cloneSets())
	}
	return true
}

// cloneSets returns a copy for another goroutine.
func (s *Server) cloneSets() *Server {
	c := *s
	c.Executed = s.Executed.Clone()
	c.Purged = s.Purged.Clone()
	return &c
}

// findings returns what the monitor has found besides its report.
func (m *monitor) findings() []servercheck.Finding {
	if f := m.rival.Load(); f != nil {
		return append([]servercheck.Finding{*f}, m.tableFindings...)
	}
	return m.tableFindings
}
