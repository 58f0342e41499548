package afterpublish

import (
	"encoding/json"
	"slices"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
)

// maxListedReproducible is the number of failures from which evident ones are no longer listed. That leaves room for the others.
const maxListedReproducible = maxFailures * 4 / 5

// FailureClassifier returns the reason why a row cannot have been published, or "". One goroutine uses it.
type FailureClassifier func(*binlog.Transaction, *binlog.Row) (reason string, err error)

// unlistedFailures describes the failures of a span that are not in its list, because the follower can find them again.
type unlistedFailures struct {
	Transactions *gtid.Set `json:"transactions"` // that may have such failures
	// Fingerprint and Skips are what makes a row fail; see Options.Evident.
	Fingerprint string                 `json:"fingerprint"`
	Skips       []checkpoint.TopicSkip `json:"topic_skips,omitempty"`
}

// RecordReproducibleFailure is Fail for a failure that Options.Evident finds again. Any number of those can wait.
func (m *Marker) RecordReproducibleFailure(position, reason, message string) {
	if !m.leaveUnlisted(position) {
		m.RecordFailure(position, reason, message)
	}
}

func (m *Marker) leaveUnlisted(position string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	id, _ := parsePosition(position)
	if m.o.Evident == nil || id == (gtid.GTID{}) || m.progress.countFailures() < maxListedReproducible {
		return false
	}
	s := m.progress.openSegment()
	if s.Unlisted == nil {
		s.Unlisted = &unlistedFailures{Transactions: &gtid.Set{}, Fingerprint: m.o.Fingerprint, Skips: m.skips}
	}
	// One range for each server keeps the set small.
	all := gtid.Range{UUID: id.UUID, Tag: id.Tag, First: id.Number, Last: id.Number}
	for r := range s.Unlisted.Transactions.Ranges() {
		if r.UUID == id.UUID && r.Tag == id.Tag {
			all.First = min(all.First, r.First)
			all.Last = max(all.Last, r.Last)
		}
	}
	s.Unlisted.Transactions.AddRange(all)
	m.dirty = true
	return true
}

func (u *unlistedFailures) has(id gtid.GTID) bool { return u != nil && u.Transactions.Contains(id) }

// without returns u without some transactions, or nil if none is left. u may be nil.
func (u *unlistedFailures) without(transactions *gtid.Set) *unlistedFailures {
	if u != nil {
		u.Transactions.Subtract(transactions)
		if u.Transactions.IsEmpty() {
			return nil
		}
	}
	return u
}

// MarshalJSON also stores the unlisted transactions as excluded, for a relay that cannot find their failures.
func (s *binlogSegment) MarshalJSON() ([]byte, error) {
	type plain binlogSegment
	out := plain(*s)
	if s.Unlisted != nil {
		out.Excluded, out.Unlisted = union(s.Excluded, s.Unlisted.Transactions), new(*s.Unlisted)
		out.Unlisted.Transactions = gtid.Minus(s.Unlisted.Transactions, s.Excluded)
	}
	defer func() { s.Failed.encoded = out.Failed.encoded }() // or each save would compress them again
	return json.Marshal(&out)
}

// loadUnlisted undoes MarshalJSON. Under another fingerprint the transactions stay excluded. It reports whether any do.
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

// continueSkips adds the skips of c. Those that c no longer has apply only to what it has passed. u may be nil.
func (u *unlistedFailures) continueSkips(c *checkpoint.Checkpoint) {
	if u == nil {
		return
	}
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
