package audit

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	// An empty hole is read again for holeHorizon, while it is among the newest maxEmptyHoles of its table. Its id may
	// belong to an INSERT that waits for a lock, or to a transaction that is open on another server.
	holeHorizon   = 10 * time.Minute
	maxEmptyHoles = 1000
	// maxFailed bounds the failed rows that are read again. A range takes the room of at least failedRange of them,
	// which bounds the checkpoint.
	maxFailed, failedRange = 10_000, 20
	// holesAtOnce is how many ranges one statement names.
	holesAtOnce = 500

	whyTooManyHoles = "uncommitted or pending rows, which were too many to remember"
)

// hole is a range of ids whose rows, if there are any, have yet to be audited.
type hole struct {
	from, to uint64
	found    time.Time
	occupied bool // by an uncommitted or pending row, so it is kept without a horizon
}

// gaps subtracts ids, which come in ascending order, from some ranges.
type gaps struct{ ahead, behind []hole }

func (g *gaps) subtract(id uint64) {
	for len(g.ahead) > 0 && g.ahead[0].to < id {
		g.behind, g.ahead = append(g.behind, g.ahead[0]), g.ahead[1:]
	}
	if len(g.ahead) == 0 || id < g.ahead[0].from {
		return
	}
	h := &g.ahead[0]
	if id > h.from {
		g.behind = append(g.behind, hole{from: h.from, to: id - 1, found: h.found})
	}
	h.from = id + 1
	if id == h.to {
		g.ahead = g.ahead[1:]
	}
}

// finish makes gaps of the ranges that no id has reached.
func (g *gaps) finish() { *g = gaps{behind: append(g.behind, g.ahead...)} }

// keepHoles drops the empty holes that are past the horizon. Of the others it keeps at most room, and counts the rest.
func keepHoles(holes []hole, room int, now time.Time) (kept []hole, lost int64) {
	empty := 0
	for _, h := range slices.Backward(holes) {
		switch {
		case h.occupied && len(kept)-empty >= room:
			lost++
		case h.occupied:
			kept = append(kept, h)
		case empty < min(maxEmptyHoles, room) && now.Sub(h.found) < holeHorizon:
			kept, empty = append(kept, h), empty+1
		}
	}
	slices.Reverse(kept)
	return kept, lost
}

// addPending adds the id of a row that has to be read again. Ids come in ascending order.
func addPending(holes []hole, id uint64) []hole {
	if n := len(holes); n > 0 && holes[n-1].occupied && holes[n-1].to+1 == id {
		holes[n-1].to = id
		return holes
	}
	return append(holes, hole{from: id, to: id, occupied: true})
}

// addFailed is addPending for a failed row. It forgets the oldest once there are far too many.
func addFailed(holes []hole, id uint64) []hole {
	return addPending(holes[max(len(holes)-maxFailed, 0):], id)
}

// keepFailed returns the newest failed rows that fit the room, and takes them from it.
func keepFailed(holes []hole, room *uint64) []hole {
	first := len(holes)
	for ; first > 0 && *room >= failedRange; first-- {
		h := &holes[first-1]
		h.from = h.to - min(h.to-h.from, *room-1)
		*room -= max(h.to-h.from+1, failedRange)
	}
	return holes[first:]
}

func sortedHoles(a, b []hole) []hole {
	holes := slices.Concat(a, b)
	slices.SortFunc(holes, func(a, b hole) int { return cmp.Compare(a.from, b.from) })
	return holes
}

// among returns the SQL condition that a column is in one of the holes.
func among(column string, holes []hole) string {
	parts := make([]string, len(holes))
	for i, h := range holes {
		parts[i] = fmt.Sprintf("%s BETWEEN %d AND %d", column, h.from, h.to)
	}
	return "(" + strings.Join(parts, " OR ") + ")"
}

func formatHoles(holes []hole) string {
	parts := make([]string, len(holes))
	for i, h := range holes {
		parts[i] = fmt.Sprintf("%d+%d", h.from, h.to-h.from)
	}
	return strings.Join(parts, " ")
}

func parseHoles(text string) (holes []hole) {
	for part := range strings.FieldsSeq(text) {
		var from, more uint64
		if _, err := fmt.Sscanf(part, "%d+%d", &from, &more); err == nil {
			holes = append(holes, hole{from: from, to: from + more, occupied: true})
		}
	}
	return holes
}
