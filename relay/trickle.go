package relay

import (
	"sync/atomic"
	"time"
)

const (
	// trickleRecords is how many published records make the next save due.
	trickleRecords = 20
	// A large checkpoint needs more: one for each trickleBytes.
	trickleBytes = 250
	// trickleEnd is for how many intervals the position must stand still to end a trickle.
	trickleEnd = 3
)

// trickle recognizes a position that keeps moving while few records are published. Saves are worth little then.
type trickle struct {
	unsaved    atomic.Int64 // records that were acknowledged since the last save began
	bytes      int          // of the last save, in the parts that grow with the number of tables
	generation uint64       // of the position at the last interval
	still      int          // intervals for which it has not moved
}

// lasts is called once per interval, with the position's generation.
func (t *trickle) lasts(generation uint64) bool {
	t.still++
	if generation != t.generation {
		t.generation = generation
		t.still = 0
	}
	return t.still < trickleEnd && t.unsaved.Load() < int64(max(trickleRecords, t.bytes/trickleBytes))
}

// mayPostpone reports whether this interval's save can be left out. See Options.TrickleSaveInterval.
func (s *saver) mayPostpone() bool {
	if s.o.TrickleSaveInterval == 0 {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	trickles := s.trickle.lasts(s.progress.tracker.Position().Generation)
	losses, storedLosses := s.history.losses.lists()
	urgent := s.dirty || s.failures > 0 || s.progress.rotated.Load() || !losses.Equal(storedLosses)
	return trickles && !urgent && time.Since(s.written)+s.o.SaveInterval < s.o.TrickleSaveInterval
}
