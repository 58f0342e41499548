package audit

import (
	"context"
	"errors"

	"outbox-relay/binlog"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
)

// needsReadAhead reports whether the binlog after the pass may explain a row that is not delivered.
func (r *passResult) needsReadAhead() bool {
	return len(r.withoutInsert) > 0 || r.hasChangedKey || r.hasTooFewRecords
}

// readBinlogAhead excuses the rows that were committed or updated while the tables were read.
//
// Equal rows take each other's records, so only their number shows a loss. Say rows 2 and 3 are equal, and the INSERT
// of 2 is after the pass:
//
//   - If 3 is delivered, 2 can take its record. So the record of 2 counts from the next look on, or 3 would be missing.
//   - If 3 is lost, it can take the record of 2. Then 2 is not excused, or the next pass would count that record again.
func (c *passComparison) readBinlogAhead(ctx context.Context) error {
	defer c.closeTail() // the next pass reads this again

	withoutInsert := map[rowID]bool{}
	err := c.window.EachRowWithoutInsert(ctx, func(table, id string) {
		if len(withoutInsert) < maxRecheckedRows {
			withoutInsert[rowID{table, id}] = true
		}
	})
	if err != nil {
		return err
	}

	c.tail.OnUnreadable = func(loss.Loss) {}
	err = c.tail.ReadThrough(c.executed, func(row *outboxread.Row) error {
		id := c.idOf(row)
		if c.result.withoutInsert[id] {
			c.leftToNextPass[id] = true
		}
		if withoutInsert[id] {
			c.acceptRecordOf(row)
		}
		return nil
	})
	if err != nil && !errors.As(err, new(*binlog.SourceError)) {
		return err
	}

	c.sawLaterUpdate = c.tail.Updated()
	return c.classifyFindings(ctx)
}

// acceptRecordOf lets the records of an INSERT's transaction count in this pass.
func (c *passComparison) acceptRecordOf(insert *outboxread.Row) {
	transaction, err := transactionOf(string(insert.Position))
	if err == nil && c.window.Transactions != nil {
		c.window.Transactions.Add(transaction)
	}
}
