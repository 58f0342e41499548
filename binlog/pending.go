package binlog

import (
	"slices"

	"outbox-relay/binlog/gtid"
)

// pendingStep collects the transactions that the Reader has read and not yet returned.
type pendingStep struct {
	ranges    []gtid.Range
	count     int
	own       int       // how many of them wrote only to Options.Own
	micros    int64     // commit time of the last one
	lost      *gtid.Set // becomes Transaction.Lost
	uncounted int       // complete groups not yet added to the metrics
}

// due reports whether there is a step to return.
func (s *pendingStep) due() bool { return s.count > 0 || len(s.ranges) > 0 }

// add merges g with its neighbors among the newest ranges. A server with several sources alternates between a few
// UUIDs, and their numbers may arrive out of order. The order of ranges within a step has no meaning.
func (s *pendingStep) add(g gtid.Range) {
	if n := len(s.ranges); n > 0 {
		if p := &s.ranges[n-1]; p.Last+1 == g.First && p.UUID == g.UUID && p.Tag == g.Tag && n == 1 {
			p.Last = g.Last
			return
		}
	}
	const newest = 16
	for i := len(s.ranges) - 1; i >= max(0, len(s.ranges)-newest); i-- {
		p := &s.ranges[i]
		if p.Last+1 != g.First && g.Last+1 != p.First || p.UUID != g.UUID || p.Tag != g.Tag {
			continue
		}
		g.First, g.Last = min(p.First, g.First), max(p.Last, g.Last)
		s.ranges = slices.Delete(s.ranges, i, i+1)
	}
	s.ranges = append(s.ranges, g)
}

// moveTo fills t and starts the next step.
func (s *pendingStep) moveTo(t *Transaction) {
	t.Ranges = append(t.Ranges[:0], s.ranges...)
	s.ranges = s.ranges[:0]
	t.Lost, s.lost = s.lost, nil
	t.Own = s.own > 0 && s.own == s.count
	t.Transactions = s.count
	s.count = 0
	s.own = 0
	t.CommitMicros = s.micros
}
