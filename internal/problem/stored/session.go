package stored

import (
	"slices"
	"sync"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/rowlist"
)

// maxSkippedIDs is low, because a policy may skip rows every day and each save stores the ids.
const maxSkippedIDs = 100

// Session keeps the lists of rows and the incidents while a relay publishes. What it has not stored, the next session
// finds again. Safe for concurrent use.
type Session struct {
	mu                       sync.Mutex
	unsaved                  checkpoint.Checkpoint // only its lists are used
	updated, skipped, filled entryBatch
}

// entryBatch collects findings for one list, because adding to a list copies it.
type entryBatch struct {
	list     *rowlist.List
	maxIDs   int
	buffered []rowlist.Entry
}

func (b *entryBatch) add(entries ...rowlist.Entry) {
	b.buffered = append(b.buffered, entries...)
	if len(b.buffered) >= rowlist.MaxRows {
		b.flush()
	}
}

func (b *entryBatch) flush() {
	if len(b.buffered) > 0 {
		*b.list = b.list.WithAtMost(b.maxIDs, b.buffered, time.Now())
		b.buffered = nil
	}
}

// NewSession continues from c. It drops the updated rows of the tables whose rules now ignore updates.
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

// RecordUpdated records updated rows. Call it before any checkpoint can pass them.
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

// RecordSkipped records skipped rows. Call it before any checkpoint can pass them.
func (s *Session) RecordSkipped(entries ...rowlist.Entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.skipped.add(entries...)
}

// RecordEarlyDelete records that someone has deleted a row that may have been unpublished.
func (s *Session) RecordEarlyDelete(table string, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unsaved.EarlyDeletes = s.unsaved.EarlyDeletes.With(table, at)
}

// RecordHighestID is HighestIDs.Add for the next checkpoint.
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

// Updated returns the next checkpoint's Updated.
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

// NextCheckpoint returns a new checkpoint that has only the session's lists. changed reports whether they differ from those of
// last, which may be nil.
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
	highestIDs.copyTo(&s.unsaved, next)
	return next, slices.ContainsFunc(sessionKinds, func(k kind) bool { return !k.equal(next, last) })
}
