package audit

import (
	"encoding/json"
	"time"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// Through returns the time up to which a value of Checkpoint.Audit has checked the rows, or zero.
func Through(text json.RawMessage) time.Time {
	s, _ := decodeState(text, nil, time.Now())
	return s.Through
}

// Unaudited selects the rows that a value of Checkpoint.Audit has yet to check, and a few more.
func Unaudited(text json.RawMessage, tables []outboxread.Table) (rows []outboxread.Selection) {
	s, _ := decodeState(text, nil, time.Now())
	if s.Position != nil {
		rows = append(rows, outboxread.Selection{Since: s.Through.Add(-narrowSearchMargin)})
	}
	for _, t := range tables {
		if c := s.Cursors[t.Name.String()]; c != nil {
			rows = append(rows, outboxread.Selection{Table: router.TableName(t.Name), Where: c.unreadCondition()})
		}
	}
	return rows
}
