package relay

import (
	"context"
	"errors"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
)

// The rows that wait for a stalled topic are not stored durably: a new session reads them from the binlog again. If a
// stall lasts so long that MySQL purges that binlog, the running session may have the only copy, and a restart, a
// reload or a skip would lose the rows. This file detects that state, so that reloads and skips can be refused and the
// status can warn. During a stall, it periodically asks the source which transactions are purged, and compares the
// answer with the stored checkpoint. Most methods are on stalls, which manages the stalled topics of one session.

// These errors mean that a new session could not read the waiting rows again.
var (
	errWaitingRowsPurged = problem.Wrap(errors.New(
		"the source has purged the binlog of rows that wait for stalled topics, "+
			"so a restart, reload or skip would lose them"),
		problem.Do("first make those topics accept the rows, even if you delete a topic afterwards"))
	errPurgedRowsHalted = problem.Wrap(errors.New(
		"the source has purged the binlog of rows that wait for stalled topics, "+
			"and one of those rows has halted the relay, so skipping it would lose the others"),
		problem.Do("keep the rows in their tables, restart, and follow the advice for purged binlogs"))
)

// purgedQueryTimeout limits the query for the source's purged transactions.
const purgedQueryTimeout = 10 * time.Second

// CanRestart returns an error if ending the session would lose rows, because the source has purged the binlog of rows
// that wait for stalled topics. It may block for the network. It is safe for concurrent use.
func (r *Relay) CanRestart(ctx context.Context) error {
	s := r.currentSession()
	if s == nil || s.opts.polls() { // polled rows stay in their tables
		return nil
	}

	s.stalls.refreshPurged(ctx)
	return s.stalls.purgedRowsError()
}

// purgedRowsError is like CanRestart, but uses the result of the last query and so does not block.
func (r *Relay) purgedRowsError() error {
	if s := r.currentSession(); s != nil {
		return s.stalls.purgedRowsError()
	}
	return nil
}

// watchPurges calls refreshPurged periodically until ctx ends.
func (s *stalls) watchPurges(ctx context.Context) {
	for !s.opts.polls() && backoff.Sleep(ctx, headroomInterval) == nil {
		s.refreshPurged(ctx)
	}
}

// refreshPurged queries the source for its purged transactions, and stores them in s.purged. It does nothing unless
// rows are waiting for a stalled topic. If the query fails, the previous result remains.
func (s *stalls) refreshPurged(ctx context.Context) {
	src := s.hooks.sourceStatus()
	login, _ := s.binlogRetention.rememberServer(src)
	if login.Address == "" { // the session has never been connected, because it halted at its start
		login = src.Login
	}

	_, hasHeldRows := s.held.Oldest()
	rowsWait := hasHeldRows || s.inFlightRowsStalled()
	if !rowsWait || login.Address == "" {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, purgedQueryTimeout)
	defer cancel()
	if purged, err := s.opts.binlog().Purged(ctx, login, s.restartPosition()); err == nil {
		s.purged.Store(purged)
	}
}

// restartPosition returns the position of the stored checkpoint, at which the next session would begin.
func (s *stalls) restartPosition() *gtid.Set {
	s.saved.mu.Lock()
	defer s.saved.mu.Unlock()
	return s.saved.set
}

// inFlightRowsStalled reports whether rows are waiting for a stalled topic in the publisher's in-flight buffer instead
// of the spool. That happens with exactly-once delivery, and while no broker responds.
func (s *stalls) inFlightRowsStalled() bool {
	p := s.tracker.Position()
	// InFlight counts the transactions that are not fully acknowledged. While a snapshot is being read, they are batches
	// of selected rows, which do not depend on the binlog.
	binlogRowsInFlight := p.InFlight > 0 && !p.Snapshot.Reading()
	return (s.exactlyOnce || binlogRowsInFlight) && len(s.waitingTopics()) > 0
}

// purgedRowsError returns an error if the source has purged a transaction that the checkpoint cannot advance past
// because of a stall. It does not block.
//
// For example, a stall keeps the checkpoint at transaction 100, the relay has read up to 500, and MySQL has purged up
// to 300. A new session would need 101 to 300, so the held rows of those transactions would be lost.
func (s *stalls) purgedRowsError() error {
	purged := s.purged.Load()
	if purged == nil {
		return nil
	}

	// gap has the purged transactions that a new session would need. The tracker advances past held rows, so if its
	// position contains a part of the gap, this session has read that part. Rows can be held only if there is a
	// hold.Sink.
	gap := gtid.Minus(purged, s.restartPosition())
	gapWasRead := !gtid.Minus(gap, s.tracker.Position().Set).Equal(gap)
	heldRowsPurged := gapWasRead && s.holding != nil

	switch {
	case heldRowsPurged && s.holding.ReleasesStopped():
		// The halt has stopped the publishing of held rows, so ending the stall would not save them.
		return errPurgedRowsHalted
	case heldRowsPurged, !gap.IsEmpty() && s.inFlightRowsStalled():
		// The only copy of the rows may be in the spool, or in the publisher's in-flight buffer.
		return errWaitingRowsPurged
	}
	return nil
}
