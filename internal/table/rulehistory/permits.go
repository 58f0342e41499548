package rulehistory

import (
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
)

// Permit is an operator's decision to pass the rejected INSERTs of some transactions, which can be thousands.
type Permit struct {
	Transactions *gtid.Set `json:"transactions"`
	Since        int64     `json:"since"` // the commit time of the first such row
	At           int64     `json:"at"`
}

// WithPermit adds a permit to a Checkpoint.RuleHistory. One that overlaps the last is merged with it, so that an
// incident has one entry however often it is interrupted.
func WithPermit(encoded string, transactions *gtid.Set, since, now time.Time) string {
	h := Decode(encoded)
	if h == nil {
		return encoded
	}

	p := Permit{Transactions: transactions.Clone(), Since: since.UnixMilli(), At: now.UnixMilli()}
	if last := len(h.Permits) - 1; last >= 0 && h.Permits[last].At >= p.Since {
		p.Transactions.AddSet(h.Permits[last].Transactions)
		p.Since = min(p.Since, h.Permits[last].Since)
		h.Permits = h.Permits[:last]
	}
	h.Permits = append(h.Permits[max(len(h.Permits)+1-keptSkips, 0):], p)
	return h.encode()
}

// PermitsAfter reports whether a permit has transactions that a position lacks. h may be nil.
func (h *History) PermitsAfter(position *gtid.Set) bool {
	return h != nil && slices.ContainsFunc(h.Permits, func(p Permit) bool { return !position.ContainsSet(p.Transactions) })
}

// Permitted reports whether an operator has let the relay pass a row, given that the rules reject it.
func (t *Table) Permitted(row *Row) bool {
	return slices.ContainsFunc(t.history.Permits, func(p Permit) bool {
		if row.Logged {
			return row.Written <= p.At+reuseMillis && p.Transactions.Contains(row.Transaction)
		}
		inRange := row.Written >= p.Since-zoneMillis && row.Written <= p.At+zoneMillis
		return inRange || row.Written == 0
	})
}
