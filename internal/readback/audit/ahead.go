package audit

import (
	"context"
	"errors"

	"outbox-relay/binlog"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
)

// needsLaterBinlog reports whether the binlog after the pass may explain a row that is not delivered.
func (o *outcome) needsLaterBinlog() bool {
	return len(o.suspects) > 0 || o.rekeyed || o.outnumbered
}

// readAhead excuses the rows that were committed or updated while the tables were read.
//
// Equal rows take each other's records, so only their number shows a loss. Say rows 2 and 3 are equal, and the INSERT
// of 2 is after the pass:
//
//   - If 3 is delivered, 2 can take its record. So the record of 2 counts from the next look on, or 3 would be missing.
//   - If 3 is lost, it can take the record of 2. Then 2 is not excused, or the next pass would count that record again.
func (j *judgement) readAhead(ctx context.Context) error {
	defer j.closeTail() // the next pass reads this again

	unlogged := map[rowID]bool{}
	err := j.window.EachUnlogged(ctx, func(table, id string) {
		if len(unlogged) < maxSuspects {
			unlogged[rowID{table, id}] = true
		}
	})
	if err != nil {
		return err
	}

	j.tail.Unread = func(loss.Loss) {}
	err = j.tail.ReadThrough(j.executed, func(row *outboxread.Row) error {
		id := j.idOf(row)
		if j.found.suspects[id] {
			j.later[id] = true
		}
		if unlogged[id] {
			j.acceptRecordOf(row)
		}
		return nil
	})
	if err != nil && !errors.As(err, new(*binlog.SourceError)) {
		return err
	}

	j.updated = j.tail.Updated()
	return j.count(ctx)
}

// acceptRecordOf lets the records of an INSERT's transaction count in this pass.
func (j *judgement) acceptRecordOf(insert *outboxread.Row) {
	transaction, err := transactionOf(string(insert.Position))
	if err == nil && j.window.Transactions != nil {
		j.window.Transactions.Add(transaction)
	}
}
