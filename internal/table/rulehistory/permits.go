package rulehistory

import (
	"maps"
	"slices"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/kafka/recordsize"
)

// A permit from fix lets the relay discard poison rows, or publish their corrected versions instead. Kafka then has no
// record that matches the original INSERT, and verify and the audit would report the row as missing. A permit can list
// thousands of rows, which is too many for the checkpoint, so the History stores only the range of transactions and
// times. The relay adds the range with WithPermit. The package verify later asks TableHistory, the view of the History
// for one table, whether a row that is poison or too large lies in such a range.

// Permit records the range of transactions in which an operator let the relay replace or discard poison rows. Its times
// are milliseconds since 1970.
type Permit struct {
	Transactions *gtid.Set `json:"transactions"`
	Since        int64     `json:"since"` // the commit time of the first poison row
	At           int64     `json:"at"`    // when the relay began to apply the permit

	// Limits has, by topic, the size limit that the oversized rows of the permit exceeded. Until is the commit time of the
	// permit's last row. It is used only for oversized rows.
	Limits map[string]recordsize.Limit `json:"limits,omitempty"`
	Until  int64                       `json:"until,omitempty"`
}

// WithPermit adds a permit to an encoded Checkpoint.RuleHistory, and returns the new value. An empty or damaged history
// is returned unchanged.
//
// If p continues the newest stored permit, the two are merged. A repair therefore takes up only one entry, however
// often it is interrupted and started again.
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

	h.Permits = append(newest(h.Permits, keptSkips-1), p)
	return h.encode()
}

// continues reports whether p belongs to the same repair as an earlier permit: the first row of p had already been
// committed when the earlier permit was applied, and both permits have the same size limits.
func (p *Permit) continues(earlier *Permit) bool {
	return earlier.At >= p.Since && maps.Equal(p.Limits, earlier.Limits)
}

// HasPermitAfter reports whether any permit includes transactions after a position. For the position of the checkpoint,
// that means that the relay was interrupted while it applied the permit. h may be nil.
func (h *History) HasPermitAfter(position *gtid.Set) bool {
	return h != nil && slices.ContainsFunc(h.Permits, func(p Permit) bool { return !position.ContainsSet(p.Transactions) })
}

// HasPermitFor reports whether a permit may have let the relay replace or discard a row. The caller must have
// established that the row is a poison row, because the range of a permit also contains valid rows.
func (t *TableHistory) HasPermitFor(row *Row) bool {
	return slices.ContainsFunc(t.history.Permits, func(p Permit) bool { return p.mayCover(row) })
}

// mayCover reports whether a row may be in the range of the permit. row.WrittenMillis is the commit time of a row from
// the binlog, and the value of the time column for a row from a table.
func (p *Permit) mayCover(row *Row) bool {
	if row.FromBinlog {
		// The time rules out a later transaction that has reused the GTID, for example after a restore.
		return row.WrittenMillis <= p.At+commitSlackMillis && p.Transactions.Contains(row.Transaction)
	}

	// A row from a table has no GTID. Its time may be in any time zone, and is 0 if the row has no time.
	inRange := row.WrittenMillis >= p.Since-maxZoneDiffMillis && row.WrittenMillis <= p.At+maxZoneDiffMillis
	return inRange || row.WrittenMillis == 0
}

// HasPermitForOversized reports whether a permit may have let the relay replace or discard a row because of its size.
// exceeds reports whether the row's record is larger than a limit, and currentLimit returns today's limit of the topic.
//
// Operators often raise the limit after a repair, and the large rows that are written afterwards must be in Kafka. But
// mayCover accepts rows from up to 26 hours later, to allow for time zones. So unless a row's time is between the first
// and the last row of the permit, the row must exceed today's limit too. For example, if the limit was raised from 1 MB
// to 4 MB, the permit does not explain a missing row of 2 MB that was written an hour after its last row.
func (t *TableHistory) HasPermitForOversized(
	row *Row, topic string, exceeds func(recordsize.Limit) bool, currentLimit func() recordsize.Limit,
) bool {
	return slices.ContainsFunc(t.history.Permits, func(p Permit) bool {
		// If the permit had no oversized rows in this topic, p.Limits[topic] is the zero Limit, which no record exceeds.
		if !p.mayCover(row) || !exceeds(p.Limits[topic]) {
			return false
		}

		// The range runs from the commit of the permit's first row to that of its last, widened because a row's time is not
		// exactly its commit time.
		isInPermitTime := row.WrittenMillis >= p.Since-clockSlack.Milliseconds() &&
			row.WrittenMillis <= p.Until+transactionMillis
		return isInPermitTime || exceeds(currentLimit())
	})
}
