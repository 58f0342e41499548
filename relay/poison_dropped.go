package relay

import (
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/problem/stored"
)

// This file lists the rows that the poison policy or an operator has skipped, or whose dead letters have expired.

// recordDroppedRow records a skipped row by its id, or by its primary key if the table has no id column.
func (s *saver) recordDroppedRow(poison *Poison) {
	found := rowlist.Entry{Table: poison.Table, Reason: rowlist.Reason(poison.Reason), Rows: 1}
	if poison.ID != "" {
		found.ID = loss.ID(poison.idText())
	} else if poison.rowName.Key != "" {
		found.Key, found.ID = loss.SplitID(poison.rowName.Key), poison.rowName.ID
	}
	s.problems.RecordSkipped(found)
}

// DescribeSkipped returns an entry of Checkpoint.Skipped as a problem, without the flags of a run.
func DescribeSkipped(n *rowlist.TableRows) problem.Problem { return stored.OfSkipped(n) }
