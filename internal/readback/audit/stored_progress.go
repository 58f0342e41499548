package audit

import (
	"encoding/json"
	"time"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// The functions in this file let other packages read the audit's progress from a checkpoint without running an Auditor.
// For example, "checkpoint move" uses Unaudited to verify the remaining rows before it leaves the old Kafka cluster.

// Through returns the time up to which rows have been audited, or zero if the audit has never run. text is the value of
// Checkpoint.Audit.
func Through(text json.RawMessage) time.Time {
	s, _ := decodeState(text, nil, time.Now())
	return s.Through
}

// Unaudited returns selections that together contain every row that has not been audited yet. They may overlap, and may
// include a few audited rows. text is the value of Checkpoint.Audit.
func Unaudited(text json.RawMessage, tables []outboxread.Table) (rows []outboxread.Selection) {
	s, _ := decodeState(text, nil, time.Now())

	// Only binlog mode stores a position. There, select all rows since the last pass by time, with a margin for clocks
	// that differ.
	if s.Position != nil {
		rows = append(rows, outboxread.Selection{Since: s.Through.Add(-narrowSearchMargin)})
	}

	// In both modes, select the rows that each table's cursor shows as not yet read.
	for _, t := range tables {
		if c := s.Cursors[t.Name.String()]; c != nil {
			rows = append(rows, outboxread.Selection{Table: router.TableName(t.Name), Where: c.unreadCondition()})
		}
	}
	return rows
}
