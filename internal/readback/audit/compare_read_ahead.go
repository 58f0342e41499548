package audit

import (
	"context"
	"errors"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
)

// A pass of the audit chooses its end in the binlog first, and reads the tables afterwards. A row that is committed or
// updated in between appears in its table, but its INSERT or UPDATE is after the end of the pass. Such a row can look
// lost although it is not. So before compareAndRepair reports a row as missing, it calls readBinlogAhead to read
// further.

// needsReadAhead reports whether the binlog after the end of the pass could explain why a row was not found in Kafka.
// It could have the INSERT of a row that has none so far, the UPDATE that changed a row's topic or key, or the INSERT
// of an equal row that was matched to this row's record.
func (r *passResult) needsReadAhead() bool {
	return len(r.withoutInsert) > 0 || r.hasChangedKey || r.hasTooFewRecords
}

// readBinlogAhead reads the binlog from the end of the pass through c.executed, which includes the transaction of every
// row. It then classifies the rows again. An undelivered row whose INSERT it finds is left to the next pass. If it
// finds an UPDATE, rows whose topic or key differs from their INSERT are not reported.
//
// Rows whose records are equal and carry no id need more care. Any of these records can be matched to any of the rows,
// so a loss shows only as too few records. Suppose that rows A and B are equal, and only the INSERT of B is after the
// pass:
//
//   - If both are delivered, the record of A may be matched to B, and A would look missing. Later searches therefore
//     also accept the record of B, although its transaction is not part of this pass.
//   - If A is lost, the record of B may be matched to A, so that B is the row without a record. classify then reports B
//     instead of leaving it to the next pass. Otherwise that pass would count the same record again, and hide the loss.
func (c *passComparison) readBinlogAhead(ctx context.Context) error {
	defer c.closeTail() // the next pass must read this part of the binlog again

	// Unlike c.result.withoutInsert, this set also contains the rows that were matched to a record.
	withoutInsert := map[rowID]bool{}
	err := c.window.EachRowWithoutInsert(ctx, func(table, id string) {
		if len(withoutInsert) < maxRecheckedRows {
			withoutInsert[rowID{table, id}] = true
		}
	})
	if err != nil {
		return err
	}

	// If this part of the binlog cannot be read, the next pass reports that.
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
	// A SourceError also means that the binlog is unreadable, so continue with what was read.
	if err != nil && !errors.As(err, new(*binlog.SourceError)) {
		return err
	}

	// Updated covers only what was read since its previous call, which was at the end of the pass.
	c.sawLaterUpdate = c.tail.Updated()
	return c.classifyFindings(ctx)
}

// acceptRecordOf allows the records from the transaction of an INSERT to be matched to the rows of this pass. A record
// without an id counts only if its transaction is in window.Transactions. If that set is nil, no such record counts,
// and the set stays nil.
func (c *passComparison) acceptRecordOf(insert *outboxread.Row) {
	transaction, err := gtid.Parse(string(insert.Position))
	if err == nil && c.window.Transactions != nil {
		c.window.Transactions.Add(transaction)
	}
}
