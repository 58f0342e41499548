package hold

import (
	"cmp"
	"maps"
	"slices"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
)

// This file keeps a restart during a stall from publishing the other topics again. The checkpoint's position stays
// before the held records, possibly for days, while the other topics move on. So the Ledger describes their progress in
// a checkpoint.Stalled, and after a restart a Replay uses that description to tell which rows can be omitted. As in
// checkpoint.Stalled, a *waiting* topic is one that has held records, or had them at the last save.

// maxGroups bounds the GTID sets of a checkpoint.Stalled.
const maxGroups = 16

// stalledLocked returns what is published beyond the checkpoint's position, or nil if nothing is. ahead is the
// tracker's position. For each topic, the result combines what this session has published with what the loaded
// checkpoint reported, because this session may not have read that far yet.
//
// For example, the tracker is at 1-50. Records of topic A are held since transaction 11, and those of B since 31. The
// position is then 1-10, and Through is 1-50. Waiting has A without a set, which means the position, and B with 1-30.
func (l *Ledger) stalledLocked(position *gtid.Set, ahead checkpoint.Position) *checkpoint.Stalled {
	// Without a loaded Stalled, earlier sessions count as having published nothing beyond the position.
	loaded := cmp.Or(l.loaded, &checkpoint.Stalled{Through: position})
	out := &checkpoint.Stalled{Through: union(ahead.Set, loaded.Through), LatestMicros: l.Latest(), Rules: l.rules}
	switch {
	case position.ContainsSet(out.Through):
		return nil
	case !ahead.Set.ContainsSet(loaded.Through):
		out.Last = loaded.Last // the earlier session had read further
	case ahead.Last.Number > 0 && ahead.LastCommitMicros > 0:
		out.Last = &checkpoint.Last{GTID: ahead.Last.String(), CommitMicros: ahead.LastCommitMicros}
	}

	// Find how far each waiting topic is published, by this session (now) and by earlier ones (before).
	type sets struct{ now, before *gtid.Set }
	topics := map[string]sets{}
	for topic, through := range waitingOf(loaded, position) {
		topics[topic] = sets{ahead.Set, through}
	}
	for topic, p := range l.oldestPointsLocked() {
		topics[topic] = sets{p.position.Set, cmp.Or(topics[topic].before, loaded.Through)}
	}

	// Topics with the same sets share a group. A group that is not behind the other topics needs no mention.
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

// mergeGroups merges groups with similar progress until there are at most maxGroups. A merged group keeps only the
// transactions that all its members have, which is safe because reporting too little only causes duplicates.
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
			merged.Through = nil // nil stands for the position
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

// Replay reports which rows an earlier session has already published, while this session reads their transactions
// again. It is not safe for concurrent use.
type Replay struct {
	ledger  *Ledger
	loaded  *checkpoint.Stalled
	waiting map[string]*gtid.Set // the result of waitingOf
	read    *gtid.Set            // the start position, and the transactions read since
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

// Read tells the Replay that the caller has read another transaction. Call it before the tracker has that transaction.
//
// Read returns false if the replay is over, and the caller must then call End. That is the case once all transactions
// of the earlier session were read again, or at a transaction that committed later than any of them. Such a transaction
// is new, even if the source has given it a GTID that is in the checkpoint.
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

// Published reports whether the earlier session has published the transaction's rows for a topic.
func (r *Replay) Published(id gtid.GTID, topic string) bool {
	return cmp.Or(r.waiting[topic], r.loaded.Through).Contains(id)
}

// End finishes the replay, and returns the transactions that the earlier session published but that were not found
// again. End also removes those transactions from the Ledger. Later checkpoints must not report them as published,
// because the source may reuse their GTIDs.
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
	if l.loaded != nil { // the Ledger may have dropped it in the meantime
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
