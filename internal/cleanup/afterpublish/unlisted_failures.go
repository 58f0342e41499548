package afterpublish

import (
	"encoding/json"
	"slices"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/poison"
)

// This file lets the marker keep track of any number of failed rows, as long as their failure can be reproduced. The
// marker normally lists each failed row in the checkpoint, so that the row is not marked as published. That list is
// limited to maxFailures rows, and one "skip --topic" can fail millions of rows.
//
// If a rule or a topic skip causes a failure, routing the row again gives the same result. So once the list is nearly
// full, the marker stores only the range of transactions that contain such failures, in the segment to which they
// belong. The follower classifies the rows of that range again. If the rules or the relay's version have changed by
// then, it leaves all rows of the range unmarked.

// maxListedReproducible is the length of the list at which reproducible failures are no longer added to it. The
// remaining room is for failures that cannot be reproduced, such as a rejection by a broker.
const maxListedReproducible = maxFailures * 4 / 5

// FailureClassifier returns the reason why a row cannot have been published, or "" if there is none. It is not safe for
// concurrent use.
type FailureClassifier func(*binlog.Transaction, *binlog.Row) (reason string, err error)

// unlistedFailures describes the failed rows of a segment that are not in its list.
type unlistedFailures struct {
	// Transactions are those that may contain such rows.
	Transactions *gtid.Set `json:"transactions"`
	// Fingerprint is the value of Options.Fingerprint when the rows failed, and Skips are the topic skips that applied.
	// The classifier reproduces the failures only if it runs with both unchanged.
	Fingerprint string                 `json:"fingerprint"`
	Skips       []checkpoint.TopicSkip `json:"topic_skips,omitempty"`
}

// RecordReproducibleFailure is like RecordFailure, for a failure that the classifier from Options.Evident will find
// again. There is no limit on the number of such failures.
func (m *Marker) RecordReproducibleFailure(position, reason, message string) {
	if !m.leaveUnlisted(position) {
		m.RecordFailure(position, reason, message)
	}
}

// leaveUnlisted adds the transaction of the row at position to the unlisted range, and returns true. It returns false
// if the failure should be listed instead: the list still has room, there is no classifier, or the row comes from a
// snapshot and so has no GTID.
func (m *Marker) leaveUnlisted(position string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()

	id, _, logged := poison.ParsePosition(position)
	if m.o.Evident == nil || !logged || m.progress.countFailures() < maxListedReproducible {
		return false
	}

	// The failure belongs to the newest segment.
	s := m.progress.openSegment()
	if s.Unlisted == nil {
		s.Unlisted = &unlistedFailures{Transactions: &gtid.Set{}, Fingerprint: m.o.Fingerprint, Skips: m.skips}
	}

	// Extend a single range for each server, which keeps the set small. For example, failures in transactions 10 and 50
	// give 10-50.
	all := gtid.Range{UUID: id.UUID, Tag: id.Tag, First: id.Number, Last: id.Number}
	for r := range s.Unlisted.Transactions.Ranges() {
		if r.UUID == id.UUID && r.Tag == id.Tag {
			all.First = min(all.First, r.First)
			all.Last = max(all.Last, r.Last)
		}
	}
	s.Unlisted.Transactions.AddRange(all)

	// The next checkpoint must store the extended range.
	m.dirty = true
	return true
}

// has reports whether transaction id may contain unlisted failures. u may be nil.
func (u *unlistedFailures) has(id gtid.GTID) bool { return u != nil && u.Transactions.Contains(id) }

// without removes transactions from u. It returns u, or nil if no transaction is left. u may be nil.
func (u *unlistedFailures) without(transactions *gtid.Set) *unlistedFailures {
	if u != nil {
		u.Transactions.Subtract(transactions)
		if u.Transactions.IsEmpty() {
			return nil
		}
	}
	return u
}

// MarshalJSON stores the segment with its unlisted transactions added to Excluded, the transactions whose rows are left
// alone. A relay that cannot reproduce the failures then marks none of those rows as published.
func (s *binlogSegment) MarshalJSON() ([]byte, error) {
	type plain binlogSegment
	out := plain(*s)
	if s.Unlisted != nil {
		out.Excluded, out.Unlisted = union(s.Excluded, s.Unlisted.Transactions), new(*s.Unlisted)
		// Omit the transactions that are excluded anyway, so that loadUnlisted does not remove them from Excluded.
		out.Unlisted.Transactions = gtid.Minus(s.Unlisted.Transactions, s.Excluded)
	}

	// Marshaling compresses the list of failed rows and caches the result in the copy. Keep that cache, or every
	// checkpoint would compress the list again.
	defer func() { s.Failed.encoded = out.Failed.encoded }()
	return json.Marshal(&out)
}

// loadUnlisted undoes what MarshalJSON did to Excluded. Each session calls it for every segment, with the current
// Options.Fingerprint. If the stored fingerprint is the same, the failures can be reproduced, so the unlisted
// transactions are taken out of Excluded. Otherwise they stay excluded, their rows stay unmarked, and the result is
// true.
func (s *binlogSegment) loadUnlisted(fingerprint string) (abandoned bool) {
	switch u := s.Unlisted; {
	case u == nil:
	case u.Fingerprint == fingerprint:
		s.Excluded = gtid.Minus(s.Excluded, u.Transactions)
	default:
		s.Unlisted = nil
		return true
	}
	return false
}

// continueSkips updates u.Skips for a session that starts from checkpoint c. It is called for the newest segment, whose
// failures may then come from both the earlier sessions and this one. The classifier needs the topic skips of all those
// sessions. u may be nil.
//
// The result contains all topic skips of c. An earlier skip that c no longer has is kept too, but only for the
// transactions up to the position of c, because the relay will process later transactions without that skip.
func (u *unlistedFailures) continueSkips(c *checkpoint.Checkpoint) {
	if u == nil {
		return
	}

	// A skip's Through has the transactions that the skip applies to, and c.GTIDSet is the checkpoint's position.
	skips := slices.Clone(c.TopicSkips)
	for _, old := range u.Skips {
		same := func(s checkpoint.TopicSkip) bool { return s.Topic == old.Topic && s.Through.Equal(old.Through) }
		if !slices.ContainsFunc(c.TopicSkips, same) {
			old.Through = gtid.Intersect(old.Through, c.GTIDSet)
			skips = append(skips, old)
		}
	}
	u.Skips = skips
}
