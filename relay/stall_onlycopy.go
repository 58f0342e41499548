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
	errOnlyCopy = problem.Wrap(errors.New("the source has purged the binlog of rows that wait for stalled topics, "+
		"so a restart, reload or skip would lose them"),
		problem.Do("first make those topics accept the rows, even if you delete a topic afterwards"))
	errOnlyCopyHalted = problem.Wrap(errors.New("the source has purged the binlog of rows that wait for stalled topics, "+
		"and one of those rows has halted the relay, so skipping it would lose the others"),
		problem.Do("keep the rows in their tables, restart, and follow the advice for purged binlogs"))
)

// purgeTimeout bounds the question what the source has purged.
const purgeTimeout = 10 * time.Second

// CanRestart returns an error if this instance holds rows of stalled topics that its source no longer has. It may block
// for the network. Safe for concurrent use.
func (r *Relay) CanRestart(ctx context.Context) error {
	s := r.currentSession()
	if s == nil || s.o.Purged == nil {
		return nil
	}
	s.stalls.askPurged(ctx)
	return s.stalls.onlyCopy()
}

// onlyCopy is CanRestart by the source's last response. It does not block.
func (r *Relay) onlyCopy() error {
	if s := r.currentSession(); s != nil {
		return s.stalls.onlyCopy()
	}
	return nil
}

// watchPurge follows the source's purges during stalls, until ctx ends.
func (s *stalls) watchPurge(ctx context.Context) {
	for backoff.Sleep(ctx, distanceInterval) == nil {
		s.askPurged(ctx)
	}
}

// askPurged does nothing unless rows wait. If the source does not respond, its last response stays.
func (s *stalls) askPurged(ctx context.Context) {
	src := s.session.source()
	login, _ := s.keeps.lastServer(src)
	if login.Address == "" { // halted since the start
		login = src.Login
	}
	_, hasHeldRows := s.held.Oldest()
	rowsWait := hasHeldRows || s.flightWaits()
	if !rowsWait || login.Address == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, purgeTimeout)
	defer cancel()
	if purged, err := s.o.Purged(ctx, login, s.nextStart()); err == nil {
		s.purged.Store(purged)
	}
}

// nextStart returns where the next session would begin.
func (s *stalls) nextStart() *gtid.Set {
	s.saved.mu.Lock()
	defer s.saved.mu.Unlock()
	return s.saved.set
}

// flightWaits reports whether a stalled topic holds up the transactions in flight. They wait there, and not in the
// spool, under exactly-once and while no broker responds.
func (s *stalls) flightWaits() bool {
	p := s.tracker.Position()
	binlogRowsInFlight := p.InFlight > 0 && !p.Snapshot.Reading()
	return (s.exactlyOnce || binlogRowsInFlight) && len(s.waitingTopics()) > 0
}

// onlyCopy returns an error if the source has purged a transaction that a stall keeps the checkpoint from passing.
func (s *stalls) onlyCopy() error {
	purged := s.purged.Load()
	if purged == nil {
		return nil
	}
	gap := gtid.Minus(purged, s.nextStart())
	gapWasRead := !gtid.Minus(gap, s.tracker.Position().Set).Equal(gap)
	heldRowsPurged := gapWasRead && s.holding != nil
	switch {
	case heldRowsPurged && s.holding.gate.closed():
		return errOnlyCopyHalted
	case heldRowsPurged, !gap.IsEmpty() && s.flightWaits():
		return errOnlyCopy
	}
	return nil
}
