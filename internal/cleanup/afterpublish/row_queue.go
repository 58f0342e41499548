package afterpublish

import (
	"cmp"
	"context"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/table/outbox"
)

// This file marks or deletes rows outside the marker's normal path through the binlog. A repair uses a queue to mark
// the rows that it has published. The sweeper and fix use a queue to delete leftover rows that they have compared with
// Kafka. The caller adds rows as it reads them, and calls Flush when it is safe to write them. The queue keeps only
// each row's key and checksums, and FailedRows.MarkOrDelete does the writing.

// RowQueue collects rows, and then either marks or deletes them, depending on its constructor. It ignores the rows of
// tables that have a different after_publish action. A nil *RowQueue does nothing.
//
// A RowQueue is not safe for concurrent use. All calls must use the same context, because the connection ends with that
// context.
type RowQueue struct {
	finisher *FailedRows   // owns the connection, and writes the rows
	foldCase bool          // the server ignores the case of table names
	action   outbox.Action // only the rows of tables with this action are queued

	// batchTemplates has an empty batch that describes each table. The entry is nil if the table's rows are ignored.
	batchTemplates map[*event.Table]*batch
	id             rowIdentifier
	rows           []RowVersion // waiting for Flush
	written        int64
	err            error // the first error of Add, after which Add does nothing
}

// NewMarkQueue returns a queue that marks the rows that a repair publishes. It never deletes a row, because the repair
// is verified afterwards by comparing the same rows with Kafka again. The queue connects on first use. If o is nil, the
// result is nil.
func NewMarkQueue(o *Options, foldCase bool) *RowQueue {
	if o == nil {
		return nil
	}
	// The mode affects only FailedRows.Each, which a queue never calls.
	const polling = false
	return &RowQueue{
		finisher: NewFailedRows(o, polling), foldCase: foldCase, action: outbox.Mark,
		batchTemplates: map[*event.Table]*batch{},
	}
}

// NewDeleteQueue returns a queue that deletes rows that were compared with Kafka. evidence tells the gate whether the
// rows were found there or are being discarded. compared is when the comparison began. If the topic survey shows that a
// topic has disappeared since then, the comparison is out of date, and the gate does not accept it. The queue connects
// on first use. o must not be nil.
func NewDeleteQueue(o *Options, foldCase bool, evidence cleanup.Evidence, compared time.Time) *RowQueue {
	q := NewMarkQueue(o, foldCase)
	q.action = outbox.Delete
	q.finisher.w.evidence, q.finisher.w.comparedAt = evidence, compared
	return q
}

// Add queues a row of the given table. It returns no error, so that a problem with marking does not interrupt a repair.
// Flush returns the error instead.
func (q *RowQueue) Add(ctx context.Context, table catalog.TableName, row *binlog.Row) {
	if q == nil || q.err != nil {
		return
	}

	template, known := q.batchTemplates[row.Table]
	if !known {
		template, q.err = q.newBatchTemplate(ctx, table, row.Table)
		q.batchTemplates[row.Table] = template
	}
	if template != nil {
		q.rows = append(q.rows, RowVersion{q.id.identify(row, template.Key), template, row.Size})
	}
}

// newBatchTemplate returns an empty batch for rows of table that have the columns in as. It returns nil if the table
// has a different action or no longer exists. It asks the server for the primary key, because the binlog does not
// always include that.
func (q *RowQueue) newBatchTemplate(
	ctx context.Context, table catalog.TableName, as *event.Table,
) (template *batch, err error) {
	w := q.finisher.w
	policy, _ := w.o.Rules.PolicyOf(table, q.foldCase)
	if policy.Action == q.action {
		_, err = w.withTable(ctx, table, func(t *Table) error {
			template = newBatchWithKey(as, t.KeyNames())
			template.Table = table
			return nil
		})
	}
	return template, err
}

// Flush marks or deletes the queued rows, except those that have changed since they were read, and empties the queue.
// Before the caller flushes a queue that marks rows, Kafka must have acknowledged all of them. A queue that deletes
// rows stops with cleanup.ErrBlocked at the first batch that the gate blocks.
func (q *RowQueue) Flush(ctx context.Context) error {
	if q == nil {
		return nil
	}
	n, err := q.finisher.MarkOrDelete(ctx, q.rows)
	q.written += int64(n)
	q.Clear()
	return cmp.Or(q.err, err)
}

// Clear drops the rows that wait for Flush.
func (q *RowQueue) Clear() {
	if q != nil {
		q.rows = nil
	}
}

// Waiting returns how many rows wait for Flush.
func (q *RowQueue) Waiting() int {
	if q == nil {
		return 0
	}
	return len(q.rows)
}

// Written returns how many rows were marked or deleted.
func (q *RowQueue) Written() int64 {
	if q == nil {
		return 0
	}
	return q.written
}

// Close closes the connection.
func (q *RowQueue) Close() {
	if q != nil {
		q.finisher.Close()
	}
}
