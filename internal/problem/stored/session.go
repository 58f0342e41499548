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
	open                     checkpoint.Checkpoint // only its lists are used
	updated, skipped, filled batch
}

// batch collects findings for one list, because adding to a list copies it.
type batch struct {
	list   *rowlist.List
	maxIDs int
	recent []rowlist.Finding
}

func (b *batch) add(found ...rowlist.Finding) {
	b.recent = append(b.recent, found...)
	if len(b.recent) >= rowlist.MaxRows {
		b.flush()
	}
}

func (b *batch) flush() {
	if len(b.recent) > 0 {
		*b.list = b.list.WithAtMost(b.maxIDs, b.recent, time.Now())
		b.recent = nil
	}
}

// NewSession continues from c. It drops the updated rows of the tables whose rules now ignore updates.
func NewSession(c *checkpoint.Checkpoint, ignoresUpdates func(table string) bool) *Session {
	s := new(Session)
	for _, k := range ofSession {
		k.carry(c, &s.open)
	}
	s.updated = batch{list: &s.open.Updated, maxIDs: rowlist.MaxRows}
	s.filled = batch{list: &s.open.Filled, maxIDs: rowlist.MaxRows}
	s.skipped = batch{list: &s.open.Skipped, maxIDs: maxSkippedIDs}
	for _, list := range []*rowlist.List{s.updated.list, s.filled.list} {
		*list = slices.DeleteFunc(slices.Clone(*list), func(n rowlist.Notice) bool { return ignoresUpdates(n.Table) })
	}
	return s
}

// NoteUpdated records updated rows. Call it before any checkpoint can pass them.
func (s *Session) NoteUpdated(found ...rowlist.Finding) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range found {
		if f.Reason == rowlist.FilledLater {
			s.filled.add(f)
		} else {
			s.updated.add(f)
		}
	}
}

// NoteSkipped records skipped rows. Call it before any checkpoint can pass them.
func (s *Session) NoteSkipped(found ...rowlist.Finding) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.skipped.add(found...)
}

// NoteEarlyDelete records that someone has deleted a row that may have been unpublished.
func (s *Session) NoteEarlyDelete(table string, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open.EarlyDeletes = s.open.EarlyDeletes.With(table, at)
}

// NoteID is HighestIDs.Add for the next checkpoint.
func (s *Session) NoteID(table string, row checkpoint.HighestID) (before checkpoint.HighestID, wentBack bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open.HighestIDs == nil {
		s.open.HighestIDs = checkpoint.HighestIDs{}
	}
	return s.open.HighestIDs.Add(table, row)
}

// AddIncident adds p to the next checkpoint, and reports whether it is new.
func (s *Session) AddIncident(p problem.Problem) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return AddIncident(&s.open, p)
}

// Updated returns the next checkpoint's Updated.
func (s *Session) Updated() rowlist.List {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.updated.flush()
	return s.open.Updated
}

// Dismiss removes a problem from the next checkpoint.
func (s *Session) Dismiss(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	dismiss(&s.open, id, ofSession...)
}

// Next returns a new checkpoint that has only the session's lists. changed reports whether they differ from those of
// last, which may be nil.
func (s *Session) Next(last *checkpoint.Checkpoint) (next *checkpoint.Checkpoint, changed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.updated.flush()
	s.skipped.flush()
	s.filled.flush()
	if last == nil {
		last = new(checkpoint.Checkpoint)
	}
	next = new(s.open)
	highestIDs.carry(&s.open, next)
	return next, slices.ContainsFunc(ofSession, func(k kind) bool { return !k.equal(next, last) })
}
