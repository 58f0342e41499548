package relay

import (
	"slices"
	"sync/atomic"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
)

// rowSkips are the skipped rows of the checkpoint that a session loaded. A skip is consulted only for a row that would
// halt the relay, so it never drops one that can be published. One goroutine changes them; any may read them.
type rowSkips struct {
	list atomic.Pointer[[]checkpoint.Skip]
}

func newRowSkips(list []checkpoint.Skip) *rowSkips {
	s := &rowSkips{}
	s.list.Store(&list)
	return s
}

// find returns the skip of a row, or nil.
func (s *rowSkips) find(position, table, id string) *checkpoint.Skip {
	list := *s.list.Load()
	for i := range list {
		if skip := &list[i]; skip.Position == position && skip.Table == table && string(skip.ID) == id {
			return skip
		}
	}
	return nil
}

// dropStale forgets the skips that were meant for another transaction with this GTID. Call it before the first row.
func (s *rowSkips) dropStale(id []byte, commitMicros int64) {
	if len(*s.list.Load()) > 0 {
		s.remove(func(skip checkpoint.Skip) bool {
			name, _ := cutPosition(skip.Position)
			return name == string(id) && skip.CommitMicros != 0 && skip.CommitMicros != commitMicros
		})
	}
}

// remove forgets the matching skips, and reports whether there were any.
func (s *rowSkips) remove(match func(checkpoint.Skip) bool) bool {
	list := *s.list.Load()
	found := slices.ContainsFunc(list, match)
	if found {
		s.list.Store(new(slices.DeleteFunc(slices.Clone(list), match)))
	}
	return found
}

// after returns the skips that p has not passed. Those of snapshot rows expire when the snapshot ends.
func (s *rowSkips) after(p checkpoint.Position) (out []checkpoint.Skip) {
	for _, skip := range *s.list.Load() {
		name, _ := cutPosition(skip.Position)
		selecting := p.Snapshot.Reading() || isPolled(name)
		if id, err := gtid.Parse(name); err == nil && !p.Set.Contains(id) || err != nil && selecting {
			out = append(out, skip)
		}
	}
	return out
}
