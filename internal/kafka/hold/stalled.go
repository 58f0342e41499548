package hold

import (
	"cmp"
	"maps"
	"slices"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
)

// This file writes checkpoint.Stalled and applies it after a restart.

// maxGroups bounds the GTID sets of a checkpoint.Stalled.
const maxGroups = 16

// stalledLocked returns what is published beyond position, or nil. For each topic that is what this session has published,
// together with what the loaded checkpoint said.
func (l *Ledger) stalledLocked(position *gtid.Set, ahead checkpoint.Position) *checkpoint.Stalled {
	loaded := cmp.Or(l.loaded, &checkpoint.Stalled{Through: position})
	out := &checkpoint.Stalled{Through: union(ahead.Set, loaded.Through), LatestMicros: l.Latest(), Rules: l.rules}
	switch {
	case position.ContainsSet(out.Through):
		return nil
	case !ahead.Set.ContainsSet(loaded.Through):
		out.Last = loaded.Last
	case ahead.Last.Number > 0 && ahead.LastCommitMicros > 0:
		out.Last = &checkpoint.Last{GTID: ahead.Last.String(), CommitMicros: ahead.LastCommitMicros}
	}
	type sets struct{ now, before *gtid.Set }
	topics := map[string]sets{}
	for topic, through := range waitingOf(loaded, position) {
		topics[topic] = sets{ahead.Set, through}
	}
	for topic, p := range l.oldestPointsLocked() {
		topics[topic] = sets{p.position.Set, cmp.Or(topics[topic].before, loaded.Through)}
	}
	groups := map[sets][]string{}
	for topic, s := range topics {
		groups[s] = append(groups[s], topic)
	}
	for s, names := range groups {
		if through := union(s.now, s.before); !through.ContainsSet(out.Through) {
			slices.Sort(names)
			out.Waiting = append(out.Waiting, checkpoint.WaitingTopics{Topics: names, Through: through})
		}
	}
	out.Waiting = mergeGroups(out.Waiting, position)
	return out
}

// mergeGroups merges groups until there are at most maxGroups.
func mergeGroups(groups []checkpoint.WaitingTopics, position *gtid.Set) (out []checkpoint.WaitingTopics) {
	slices.SortFunc(groups, func(a, b checkpoint.WaitingTopics) int {
		return cmp.Or(cmp.Compare(a.Through.Count(), b.Through.Count()), cmp.Compare(a.Topics[0], b.Topics[0]))
	})
	for similar := range slices.Chunk(groups, max(1, (len(groups)+maxGroups-1)/maxGroups)) {
		merged := similar[0]
		for _, g := range similar[1:] {
			merged.Topics, merged.Through = append(merged.Topics, g.Topics...), gtid.Intersect(merged.Through, g.Through)
		}
		if position.ContainsSet(merged.Through) {
			merged.Through = nil
		}
		out = append(out, merged)
	}
	return out
}

// waitingOf returns the transactions through which each waiting topic is published.
func waitingOf(s *checkpoint.Stalled, position *gtid.Set) map[string]*gtid.Set {
	out := map[string]*gtid.Set{}
	for _, g := range s.Waiting {
		for _, topic := range g.Topics {
			out[topic] = cmp.Or(g.Through, position)
		}
	}
	return out
}

// Replay says which rows an earlier session has published, while a session reads them again. One goroutine uses it.
type Replay struct {
	ledger  *Ledger
	loaded  *checkpoint.Stalled
	waiting map[string]*gtid.Set
	read    *gtid.Set
}

// Replay returns nil unless the loaded checkpoint has rows that are published beyond its position. Call it before the
// first transaction.
func (l *Ledger) Replay() *Replay {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.loaded == nil {
		return nil
	}
	start := l.tracker.Position().Set
	return &Replay{ledger: l, loaded: l.loaded, waiting: waitingOf(l.loaded, start), read: start.Clone()}
}

// Read reports the next transaction, before the tracker has it. It returns false if the replay is over, because
// everything was read again or the transaction is later than all of it. Call End then.
func (r *Replay) Read(ranges []gtid.Range, commitMicros int64) bool {
	if commitMicros > r.loaded.LatestMicros || r.read.ContainsSet(r.loaded.Through) {
		return false
	}
	for _, x := range ranges {
		r.read.AddRange(x)
	}
	return true
}

// Reused reports whether a transaction has the GTID of the last one that was published, but another commit time.
func (r *Replay) Reused(id gtid.GTID, commitMicros int64) bool {
	last := r.loaded.Last
	return last != nil && id.Number > 0 && last.CommitMicros != commitMicros && last.GTID == id.String()
}

// Seen reports whether the earlier session has read a transaction.
func (r *Replay) Seen(id gtid.GTID) bool { return r.loaded.Through.Contains(id) }

// Published reports whether it has published the transaction's rows for a topic.
func (r *Replay) Published(id gtid.GTID, topic string) bool {
	return cmp.Or(r.waiting[topic], r.loaded.Through).Contains(id)
}

// End withdraws the claim to transactions that were not found again, since the source may reuse their GTIDs. It
// returns them.
func (r *Replay) End() (unread *gtid.Set) {
	l, found := r.ledger, *r.loaded
	found.Through = gtid.Intersect(found.Through, r.read)
	found.Waiting = slices.Clone(found.Waiting)
	for i, g := range found.Waiting {
		if g.Through != nil {
			found.Waiting[i].Through = gtid.Intersect(g.Through, r.read)
		}
	}
	unread = gtid.Minus(r.loaded.Through, r.read)
	if !unread.IsEmpty() {
		found.Last = nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.loaded != nil {
		l.loaded = &found
		l.changes++
	}
	return unread
}

// Topics returns the waiting topics, sorted.
func (r *Replay) Topics() []string { return slices.Sorted(maps.Keys(r.waiting)) }

func union(a, b *gtid.Set) *gtid.Set {
	out := a.Clone()
	out.AddSet(b)
	return out
}
