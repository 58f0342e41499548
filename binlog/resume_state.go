package binlog

import (
	"sync"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
)

// gtidState is what the Reader has read, and what a new dump must verify. It outlives connections.
type gtidState struct {
	seen          *gtid.Set  // every complete group, prepared XA branches included
	target        *gtid.Set  // gtid_executed at connect; nil once all of it is read
	location      Place      // where the last transaction ended; Options.Place before the first
	skipped       gtid.Set   // the purged transactions that a policy has added to seen
	lastGTIDEvent event.GTID // of the last group
	tags          event.Tags

	unreadFile     string // the file of the first unread transaction, which a new dump must not skip
	startFile      string // the file at which the next dump must start
	resending      bool   // the dump started early, so transactions in seen arrive again
	sample         Place  // its Last is read again to detect GTID reuse; Micros is 0 when there is none
	mustProbeReuse bool   // the sample differed, so the next connect must find out which GTIDs were reused
}

// rowlessTail holds the transactions that were read since the last one that had, or may have had, outbox rows.
// A failover that loses only these has lost nothing that was published.
// Only the goroutine that calls Next changes it. Any may call partToStore and within.
type rowlessTail struct {
	mu  sync.Mutex
	set *gtid.Set // nil if it is empty

	// checkpointSaves are the relay's own saves at the end of the tail. Storing them would make each save call for another.
	checkpointSaves *gtid.Set
	// nextMayHaveRows is set if the next step may cover transactions with rows.
	nextMayHaveRows bool
}

// extend adds a step without rows.
func (t *rowlessTail) extend(step *Transaction) {
	if len(step.Ranges) == 0 {
		return
	}
	if t.nextMayHaveRows {
		t.reset()
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.set == nil {
		t.set = new(gtid.Set)
	}
	target := t.set
	switch {
	case step.Own && t.checkpointSaves == nil:
		t.checkpointSaves = new(gtid.Set)
		target = t.checkpointSaves
	case step.Own:
		target = t.checkpointSaves
	case t.checkpointSaves != nil:
		t.set.AddSet(t.checkpointSaves)
		t.checkpointSaves = nil
	}
	for _, g := range step.Ranges {
		if g.UUID.Kind() != gtid.KindFile { // offsets cannot follow a failover
			target.AddRange(g)
		}
	}
}

// reset empties the tail.
func (t *rowlessTail) reset() {
	t.nextMayHaveRows = false
	if t.set == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.set, t.checkpointSaves = nil, nil
}

// partToStore returns the part of the tail to store with a position, or nil.
func (t *rowlessTail) partToStore(position *gtid.Set) *gtid.Set {
	t.mu.Lock()
	defer t.mu.Unlock()
	if part := gtid.Intersect(position, t.set); !part.IsEmpty() {
		return part
	}
	return nil
}

// intersect returns the transactions of a set that are in the tail.
func (t *rowlessTail) intersect(set *gtid.Set) *gtid.Set {
	t.mu.Lock()
	defer t.mu.Unlock()
	part := gtid.Intersect(set, t.set)
	part.AddSet(gtid.Intersect(set, t.checkpointSaves))
	return part
}

// coversDivergence reports whether a divergence affects no outbox row. A reset, a restore or a reused GTID may hide unread ones.
func (t *rowlessTail) coversDivergence(s *Server, diverged *SourceError) bool {
	lost := diverged.Lost
	if lost == nil || lost.IsEmpty() || diverged.Unread != nil {
		return false
	}
	return gtid.Intersect(lost, s.Executed).IsEmpty() && t.intersect(lost).Equal(lost)
}
