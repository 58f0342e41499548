package relay

import (
	"slices"
	"strings"
	"sync/atomic"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/table/poll"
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
	list := *s.list.Load()
	stale := func(skip checkpoint.Skip) bool {
		name, _ := cutPosition(skip.Position)
		return name == string(id) && skip.CommitMicros != 0 && skip.CommitMicros != commitMicros
	}
	if len(list) > 0 && slices.ContainsFunc(list, stale) {
		kept := slices.DeleteFunc(slices.Clone(list), stale)
		s.list.Store(&kept)
	}
}

// after returns the skips that p has not passed. Those of snapshot rows expire when the snapshot ends.
func (s *rowSkips) after(p checkpoint.Position) (out []checkpoint.Skip) {
	for _, skip := range *s.list.Load() {
		name, _ := cutPosition(skip.Position)
		selecting := p.Snapshot.Reading() || strings.HasPrefix(name, poll.PositionPrefix)
		if id, err := gtid.Parse(name); err == nil && !p.Set.Contains(id) || err != nil && selecting {
			out = append(out, skip)
		}
	}
	return out
}
