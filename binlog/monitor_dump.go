package binlog

import (
	"errors"
	"fmt"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
)

// A running dump can leave out rows without reporting an error. This file has three guards against that: filterGate for
// a replication filter that is set during the dump, dumpReview for a purge or a reset, and checkAllSent for
// transactions that the server skips at the start.

// gateInterval is the minimum time between two checks of the gate. It bounds both the load on a replica and the delay
// that the gate adds to a row.
const gateInterval = 20 * time.Millisecond

// filterGate holds a replicated transaction back until its server has been seen without a filter after applying it.
// A filter can be set between two periodic checks, and the binlog shows no trace of the rows that it drops. One check
// admits everything that the server has executed by then, so a backlog passes without waiting.
type filterGate struct {
	monitor    *monitor
	report     *servercheck.Report
	group      gtid.UUID // the server's replication group, whose transactions cannot be filtered
	beforeWait func()
	admitted   *gtid.Set // gtid_executed at the last check that found no filter
	checked    time.Time // when the gate last checked
}

// newFilterGate returns nil if the server does not show its filters. The monitor must not have started.
func newFilterGate(m *monitor, beforeWait func()) *filterGate {
	report := m.report
	if !report.CanRecheckFilters() {
		return nil
	}
	group, _ := gtid.ParseUUID(report.Group) // zero without a group
	return &filterGate{monitor: m, report: report, group: group, beforeWait: beforeWait, admitted: m.server.Executed}
}

// admit blocks until the transaction may be read. Its errors are transient: the next connect checks the server.
func (g *filterGate) admit(id gtid.GTID) error {
	if id.UUID == g.group || g.admitted.Contains(id) {
		return nil
	}

	g.beforeWait()
	m := g.monitor
	if err := backoff.Sleep(m.ctx, gateInterval-time.Since(g.checked)); err != nil {
		return err
	}
	g.checked = time.Now()
	if err := m.withConn(g.check); err != nil {
		m.endDump(fmt.Errorf("checking the replication filters: %w", err))
		return m.ctx.Err()
	}
	return nil
}

func (g *filterGate) check(c *Conn) error {
	m := g.monitor
	// The order matters: only the transactions that were executed before the filters were read may be admitted.
	executed, err := c.Executed(m.ctx, queryTimeout)
	if err != nil {
		return err
	}
	findings, err := g.report.RecheckFilters(servercheck.On(c.Conn))
	if err != nil {
		return err
	}
	const replica = true // the gate sees only replicated transactions
	if err := m.health.reject(m.server, findings, replica); err != nil {
		return err
	}
	g.admitted = executed
	return nil
}

// dumpReview compares the GTID sets from the periodic checks with what a dump has delivered. A running dump reports
// neither SET GLOBAL gtid_purged nor a reset of the binlog.
//
// An unread purged transaction proves nothing yet: it may be waiting in the socket, and ending the dump would lose it.
// So a server state counts only once the dump has moved past it or has run dry.
type dumpReview struct {
	previous     *Server // state at the last review
	awaited      *Server // the oldest state that the dump has not delivered in full
	file         string  // coordinates at the last review
	pos          uint64
	stillReviews int // consecutive reviews in which the dump did not move while the sets differed
}

const stillReviewsToReconnect = 2

var (
	errGTIDsReset   = errors.New("the server's gtid_executed has shrunk")
	errGTIDsPurged  = errors.New("the server's gtid_purged has transactions that were not read")
	errDumpMismatch = errors.New("the dump is idle, but the server's gtid_executed differs from what was read")
)

// review returns an error if the dump should end, so that the next connect compares the position with the server. s is
// the server's latest state, and read is the Reader's position.
func (v *dumpReview) review(s *Server, read *gtid.Set, file string, pos uint64) error {
	if !s.Executed.ContainsSet(v.previous.Executed) {
		return errGTIDsReset
	}

	// Suppose that the awaited state has executed A:1-120 and purged A:1-110. While the Reader is at A:1-100, A:101-110
	// may still arrive. Once the Reader has A:121 without them, they never will.
	if v.awaited == nil || read.ContainsSet(v.awaited.Executed) {
		v.awaited = s
	}
	movedPast := !v.awaited.Executed.ContainsSet(read)
	if movedPast && !read.ContainsSet(v.awaited.Purged) {
		return errGTIDsPurged
	}

	// If nothing is written after the purge, the dump never moves past the awaited state. It then stands still although
	// the position differs from gtid_executed.
	v.stillReviews++
	if file != v.file || pos != v.pos || read.Equal(s.Executed) {
		v.stillReviews = 0
	}
	v.previous, v.file, v.pos = s, file, pos
	if v.stillReviews >= stillReviewsToReconnect {
		return errDumpMismatch
	}
	return nil
}

// reviewDump runs in Next after each check of the monitor. It gives the monitor a copy of the position, and takes the
// server's state in exchange.
func (r *Reader) reviewDump() {
	d := &r.dump
	d.monitor.position.Store(r.gtids.seen.Clone())
	r.health.noteLogged(&r.watched)
	if err := r.flavor.review(d.monitor.newState.Swap(nil)); err != nil {
		r.disconnect(err)
	}
}

// checkAllSent returns a halt if the server has left out transactions that it had executed at the connect. Call it only
// once the server has nothing more to send, so that a transaction which has not arrived will never come.
//
// MySQL chooses a dump's first file by PREVIOUS_GTIDS, which can leave out the last transactions of the file before if
// the binlog rotated during XA PREPARE or XA COMMIT (8.0.33 and 9.7.4).
func (r *Reader) checkAllSent() error {
	if r.gtids.target == nil {
		return nil
	}
	missing := gtid.Minus(r.gtids.target, r.gtids.seen)
	if missing.IsEmpty() {
		return nil
	}
	return &SourceError{
		Reason: ReasonUnsent, Missing: missing,
		Detail: fmt.Sprintf("the server at %s has executed transactions that it does not send, although the dump has "+
			"reached %s:%d: %s", r.dump.conn.Login().At(), r.dump.file, r.dump.pos, missing),
		Steps: problem.Hint("point source.address at another server that has them, and restart"),
	}
}
