package relay

import (
	"context"
	"errors"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
)

// These mean that a new session could not read the waiting rows again.
var (
	errWaitingRowsPurged = problem.Wrap(errors.New("the source has purged the binlog of rows that wait for stalled topics, "+
		"so a restart, reload or skip would lose them"),
		problem.Do("first make those topics accept the rows, even if you delete a topic afterwards"))
	errPurgedRowsHalted = problem.Wrap(errors.New("the source has purged the binlog of rows that wait for stalled topics, "+
		"and one of those rows has halted the relay, so skipping it would lose the others"),
		problem.Do("keep the rows in their tables, restart, and follow the advice for purged binlogs"))
)

// purgedQueryTimeout bounds the question what the source has purged.
const purgedQueryTimeout = 10 * time.Second

// CanRestart returns an error if this instance holds rows of stalled topics that its source no longer has. It may block
// for the network. Safe for concurrent use.
func (r *Relay) CanRestart(ctx context.Context) error {
	s := r.currentSession()
	if s == nil || s.o.Purged == nil {
		return nil
	}
	s.stalls.refreshPurged(ctx)
	return s.stalls.purgedRowsError()
}

// purgedRowsErr is CanRestart by the source's last response. It does not block.
func (r *Relay) purgedRowsError() error {
	if s := r.currentSession(); s != nil {
		return s.stalls.purgedRowsError()
	}
	return nil
}

// watchPurges follows the source's purges during stalls, until ctx ends.
func (s *stalls) watchPurges(ctx context.Context) {
	for backoff.Sleep(ctx, headroomInterval) == nil {
		s.refreshPurged(ctx)
	}
}

// refreshPurged does nothing unless rows wait. If the source does not respond, its last response stays.
func (s *stalls) refreshPurged(ctx context.Context) {
	src := s.hooks.sourceStatus()
	login, _ := s.binlogRetention.lastServer(src)
	if login.Address == "" { // halted since the start
		login = src.Login
	}
	_, hasHeldRows := s.held.Oldest()
	rowsWait := hasHeldRows || s.inFlightRowsStalled()
	if !rowsWait || login.Address == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, purgedQueryTimeout)
	defer cancel()
	if purged, err := s.o.Purged(ctx, login, s.restartPosition()); err == nil {
		s.purged.Store(purged)
	}
}

// restartPosition returns where the next session would begin.
func (s *stalls) restartPosition() *gtid.Set {
	s.saved.mu.Lock()
	defer s.saved.mu.Unlock()
	return s.saved.set
}

// inFlightRowsStalled reports whether a stalled topic holds up the transactions in flight. They wait there, and not in the
// spool, under exactly-once and while no broker responds.
func (s *stalls) inFlightRowsStalled() bool {
	p := s.tracker.Position()
	binlogRowsInFlight := p.InFlight > 0 && !p.Snapshot.Reading()
	return (s.exactlyOnce || binlogRowsInFlight) && len(s.waitingTopics()) > 0
}

// purgedRowsErr returns an error if the source has purged a transaction that a stall keeps the checkpoint from passing.
func (s *stalls) purgedRowsError() error {
	purged := s.purged.Load()
	if purged == nil {
		return nil
	}
	gap := gtid.Minus(purged, s.restartPosition())
	gapWasRead := !gtid.Minus(gap, s.tracker.Position().Set).Equal(gap)
	heldRowsPurged := gapWasRead && s.holdingSink != nil
	switch {
	case heldRowsPurged && s.holdingSink.releaseState.isStopped():
		return errPurgedRowsHalted
	case heldRowsPurged, !gap.IsEmpty() && s.inFlightRowsStalled():
		return errWaitingRowsPurged
	}
	return nil
}
