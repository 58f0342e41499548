package rulehistory

import (
	"maps"
	"slices"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/kafka/recordsize"
)

// Permit is an operator's decision to pass the rejected INSERTs of some transactions, which can be thousands.
type Permit struct {
	Transactions *gtid.Set `json:"transactions"`
	Since        int64     `json:"since"` // the commit time of the first such row
	At           int64     `json:"at"`

	// Limits are those for which it has passed oversized rows, by topic. Until is the commit time of its last row.
	// Release 0.8.0 drops both.
	Limits map[string]recordsize.Limit `json:"limits,omitempty"`
	Until  int64                       `json:"until,omitempty"`
}

// WithPermit adds a permit to a Checkpoint.RuleHistory. One that overlaps the last is merged with it, so that an
// incident has one entry however often it is interrupted.
func WithPermit(encoded string, p Permit) string {
	h := Decode(encoded)
	if h == nil {
		return encoded
	}

	if last := len(h.Permits) - 1; last >= 0 && p.continues(&h.Permits[last]) {
		earlier := h.Permits[last]
		earlier.Transactions.AddSet(p.Transactions)
		p.Transactions, p.Since, p.Until = earlier.Transactions, min(p.Since, earlier.Since), max(p.Until, earlier.Until)
		h.Permits = h.Permits[:last]
	}
	if len(p.Limits) == 0 { // nothing reads it then, and the permit stays as release 0.8.0 stores it
		p.Until = 0
	}
	h.Permits = append(newest(h.Permits, keptSkips-1), p)
	return h.encode()
}

func (p *Permit) continues(earlier *Permit) bool {
	return earlier.At >= p.Since && maps.Equal(p.Limits, earlier.Limits)
}

// HasPermitAfter reports whether a permit has transactions that a position lacks. h may be nil.
func (h *History) HasPermitAfter(position *gtid.Set) bool {
	return h != nil && slices.ContainsFunc(h.Permits, func(p Permit) bool { return !position.ContainsSet(p.Transactions) })
}

// HasPermitFor reports whether an operator has let the relay pass a row, given that the rules reject it.
func (t *TableHistory) HasPermitFor(row *Row) bool {
	return slices.ContainsFunc(t.history.Permits, func(p Permit) bool { return p.mayCover(row) })
}

func (p *Permit) mayCover(row *Row) bool {
	if row.FromBinlog {
		return row.WrittenMillis <= p.At+commitSlackMillis && p.Transactions.Contains(row.Transaction)
	}
	inRange := row.WrittenMillis >= p.Since-maxZoneDiffMillis && row.WrittenMillis <= p.At+maxZoneDiffMillis
	return inRange || row.WrittenMillis == 0
}

// HasPermitForOversized reports whether an operator has let the relay pass a row because of its size. exceeds measures
// its record, and today returns the present limit of its topic.
//
// A limit is often raised after an incident, and Kafka must have the large rows since. So a row whose own time does
// not place it among the permit's rows has to exceed today's limit too.
func (t *TableHistory) HasPermitForOversized(
	row *Row, topic string, exceeds func(recordsize.Limit) bool, currentLimit func() recordsize.Limit,
) bool {
	return slices.ContainsFunc(t.history.Permits, func(p Permit) bool {
		if !p.mayCover(row) || !exceeds(p.Limits[topic]) {
			return false
		}
		isInPermitTime := row.WrittenMillis >= p.Since-clockSlack.Milliseconds() && row.WrittenMillis <= p.Until+transactionMillis
		return isInPermitTime || exceeds(currentLimit())
	})
}
