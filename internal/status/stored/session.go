package stored

import (
	"slices"
	"sync"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/rowlist"
)

// While a relay publishes, it finds things that its checkpoint must keep, such as updated and skipped rows. A Session
// collects them in memory, and the relay calls NextCheckpoint to include them in each save.
//
// A row must be recorded here before the checkpoint's position can advance past it. Any checkpoint that is past the row
// then also lists the row. If the relay crashes before that save, the next session reads the row and records it again.

// maxSkippedIDs limits the stored ids of skipped rows. It is low because a poison policy may skip rows every day, and
// every save of the checkpoint writes all the ids.
const maxSkippedIDs = 100

// Session holds the stored problems of one relay session: the row lists and the general problems in
// Checkpoint.Incidents. It also holds the early deletions and the highest ids. It is safe for concurrent use.
type Session struct {
	mu sync.Mutex
	// unsaved has the values for the next save. Only the fields that sessionKinds (stored.go) covers are used. Each kind
	// has the functions that copy, compare and dismiss the contents of one field.
	unsaved checkpoint.Checkpoint
	// These batches add to the lists Updated, Skipped and Filled of unsaved.
	updated, skipped, filled entryBatch
}

// entryBatch buffers new entries for one rowlist.List. A List is immutable and is copied by every addition, so adding
// the entries one at a time would be slow.
type entryBatch struct {
	list     *rowlist.List
	maxIDs   int // the number of ids that the list may store
	buffered []rowlist.Entry
}

// add buffers entries, and flushes a full buffer to bound its memory.
func (b *entryBatch) add(entries ...rowlist.Entry) {
	b.buffered = append(b.buffered, entries...)
	if len(b.buffered) >= rowlist.MaxRows {
		b.flush()
	}
}

// flush moves the buffered entries into the list.
func (b *entryBatch) flush() {
	if len(b.buffered) > 0 {
		*b.list = b.list.WithAtMost(b.maxIDs, b.buffered, time.Now())
		b.buffered = nil
	}
}

// NewSession returns a Session that starts with the values in c. ignoresUpdates reports whether all the current rules
// of a table have "on_update: ignore". The updated rows of those tables are dropped, so that changing the setting also
// clears the problem.
func NewSession(c *checkpoint.Checkpoint, ignoresUpdates func(table string) bool) *Session {
	s := new(Session)
	for _, k := range sessionKinds {
		k.copyTo(c, &s.unsaved)
	}

	s.updated = entryBatch{list: &s.unsaved.Updated, maxIDs: rowlist.MaxRows}
	s.filled = entryBatch{list: &s.unsaved.Filled, maxIDs: rowlist.MaxRows}
	s.skipped = entryBatch{list: &s.unsaved.Skipped, maxIDs: maxSkippedIDs}

	for _, list := range []*rowlist.List{s.updated.list, s.filled.list} {
		*list = slices.DeleteFunc(slices.Clone(*list), func(n rowlist.TableRows) bool { return ignoresUpdates(n.Table) })
	}
	return s
}

// RecordUpdated records rows whose UPDATE looks like an event. Call it before a checkpoint can advance past the rows.
// Entries with the reason FilledLater are only a guess, so they go into a separate list that raises no alert.
func (s *Session) RecordUpdated(entries ...rowlist.Entry) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, e := range entries {
		if e.Reason == rowlist.FilledLater {
			s.filled.add(e)
		} else {
			s.updated.add(e)
		}
	}
}

// RecordSkipped records skipped rows. Call it before a checkpoint can advance past the rows.
func (s *Session) RecordSkipped(entries ...rowlist.Entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.skipped.add(entries...)
}

// RecordEarlyDelete records that a row of the table was deleted although it may not have been published yet.
func (s *Session) RecordEarlyDelete(table string, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unsaved.EarlyDeletes = s.unsaved.EarlyDeletes.With(table, at)
}

// RecordHighestID records a row's id, in order to detect that MySQL 5.7 reuses ids after a restart. before is the
// table's previous highest id. wentBack is true if the row is the table's first in a later binlog file, and its id is
// not higher than before.
func (s *Session) RecordHighestID(table string, row checkpoint.HighestID) (before checkpoint.HighestID, wentBack bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.unsaved.HighestIDs == nil {
		s.unsaved.HighestIDs = checkpoint.HighestIDs{}
	}
	return s.unsaved.HighestIDs.Add(table, row)
}

// AddProblem adds p to the next checkpoint, and reports whether it is new.
func (s *Session) AddProblem(p problem.Problem) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return AddProblem(&s.unsaved, p)
}

// Updated returns the updated rows that the next checkpoint will list.
func (s *Session) Updated() rowlist.List {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.updated.flush()
	return s.unsaved.Updated
}

// Dismiss removes a problem from the next checkpoint.
func (s *Session) Dismiss(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	dismiss(&s.unsaved, id, sessionKinds...)
}

// NextCheckpoint returns a new checkpoint in which only the Session's fields are set. changed reports whether those
// fields differ from last, the previously saved checkpoint, so that a save is needed. last may be nil.
func (s *Session) NextCheckpoint(last *checkpoint.Checkpoint) (next *checkpoint.Checkpoint, changed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.updated.flush()
	s.skipped.flush()
	s.filled.flush()

	if last == nil {
		last = new(checkpoint.Checkpoint)
	}
	next = new(s.unsaved)
	highestIDs.copyTo(&s.unsaved, next) // clones the map, which the Session continues to modify
	return next, slices.ContainsFunc(sessionKinds, func(k kind) bool { return !k.equal(next, last) })
}
