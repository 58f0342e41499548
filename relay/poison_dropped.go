package relay

import (
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
)

// A row that the poison policy or an operator discards never reaches Kafka. So that the row is not forgotten, the
// checkpoint keeps its id in a row list (Checkpoint.Skipped), and the status shows that list as a problem until the
// operator resolves it. The rows of expired dead letters are in the same list. This file adds discarded rows to the
// list, through the saver, which builds the session's checkpoints.

// recordDroppedRow adds a discarded row to the next checkpoint. The row is identified by its id, or by its primary key
// if the table has no id column. If neither is known, the row is only counted.
func (s *saver) recordDroppedRow(bad *poison.Poison) {
	found := rowlist.Entry{Table: bad.Table, Reason: rowlist.Reason(bad.Reason), Rows: 1}
	// loss.ID encodes a value in the format of --ids. rowName already has that format, with the names of all key columns
	// in one string, which loss.SplitID turns into a list.
	if bad.ID != "" {
		found.ID = loss.ID(bad.IDText())
	} else if bad.RowName.Key != "" {
		found.Key, found.ID = loss.SplitID(bad.RowName.Key), bad.RowName.ID
	}

	s.problems.RecordSkipped(found)
}
