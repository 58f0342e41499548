package binlog

import (
	"sync"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
)

// This file holds two parts of a Reader's state that outlive its connections. When the Reader reconnects, possibly to
// another server, comparePosition uses them to decide whether it can continue there. gtidState is the Reader's
// position. rowlessTail remembers which of the latest transactions had no outbox rows, so that a failover which loses
// only those transactions does not halt the relay.

// gtidState records what the Reader has read, and what it must verify in the next binlog dump, which is the stream of
// events that it requests from the server.
type gtidState struct {
	seen          *gtid.Set  // the position: all transactions that were read in full, including XA PREPAREs
	target        *gtid.Set  // gtid_executed at the last connect; nil once the Reader has caught up with it
	location      Place      // where the last transaction ended; initially Options.Place
	skipped       gtid.Set   // the purged transactions that Options.SkipGap has added to seen unread
	lastGTIDEvent event.GTID // the GTID event of the latest transaction
	tags          event.Tags // used to parse the tags of GTIDs

	unreadFile string // the file of the first unread transaction, which a new dump must not skip
	startFile  string // the file at which the next dump must start, because the last dump skipped it
	resending  bool   // the dump started before the position, so transactions in seen arrive again

	// sample is the last transaction read, while the Reader waits for the dump to send it again. If it arrives with
	// another commit time, the server has reused its GTID. sample.Micros is 0 if no such check is pending.
	sample Place
	// mustProbeReuse makes a connect look for reused GTIDs with separate dumps, before the main one. It is set if the
	// sample's time differed, or if no main dump will check the sample.
	mustProbeReuse bool
}

// rowlessTail holds the transactions that were read since the last one that had, or may have had, outbox rows. For
// example, if A:90 had rows and the Reader is at A:100, the tail is A:91-100. A new primary that has only A:1-97 has
// then lost nothing that was published.
//
// Only the goroutine that calls Reader.Next changes the tail. Any goroutine may call partToStore and intersect.
type rowlessTail struct {
	// mu guards set and checkpointSaves. The goroutine that changes them may read them without the lock.
	mu  sync.Mutex
	set *gtid.Set // the part of the tail that is stored with the checkpoint; nil if the tail is empty

	// checkpointSaves holds the transactions at the end of the tail in which the relay saved its checkpoint to MySQL. They
	// are not stored, because each save would then change the checkpoint and cause another save.
	checkpointSaves *gtid.Set
	// nextMayHaveRows is set when the position advances past transactions whose rows were not read, such as a skipped gap.
	// The next call of extend then empties the tail instead of adding to it.
	nextMayHaveRows bool
}

// extend adds a result of Reader.Next, which must have no rows, to the tail.
func (t *rowlessTail) extend(result *Transaction) {
	if len(result.Ranges) == 0 {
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
	if result.Own { // the result consists of checkpoint saves
		if t.checkpointSaves == nil {
			t.checkpointSaves = new(gtid.Set)
		}
		target = t.checkpointSaves
	} else if t.checkpointSaves != nil {
		// Another transaction follows the earlier saves. It changes the checkpoint anyway, so they can be stored with it.
		t.set.AddSet(t.checkpointSaves)
		t.checkpointSaves = nil
	}

	for _, g := range result.Ranges {
		if g.UUID.Kind() != gtid.KindFile { // file offsets are valid on one server only, so they are useless after a failover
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

// partToStore returns the part of the tail to store with a checkpoint at position, or nil if that part is empty.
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

// coversDivergence reports whether the Reader can safely ignore the halt diverged, which says that the server has lost
// transactions that were read. That is safe if all lost transactions are in the tail.
//
// It is not safe if the server seems to have been reset or restored (diverged.Unread is set), or has reused a lost GTID
// (the GTID is in s.Executed). The server may then have had rows that the Reader never read.
func (t *rowlessTail) coversDivergence(s *Server, diverged *SourceError) bool {
	lost := diverged.Lost
	if lost == nil || lost.IsEmpty() || diverged.Unread != nil {
		return false
	}
	return gtid.Intersect(lost, s.Executed).IsEmpty() && t.intersect(lost).Equal(lost)
}
