package afterpublish

import (
	"cmp"
	"context"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/table/outbox"
)

// RowQueue collects rows that the marker does not find in the binlog, and then either marks or deletes them. Its
// constructor decides which, and it ignores the rows of tables with another action. One goroutine uses it, with one
// context. A nil RowQueue does nothing.
type RowQueue struct {
	finisher *FailedRows
	foldCase bool
	action   outbox.Action // of the tables that it writes to

	batchTemplates map[*event.Table]*batch // nil for a table with another action
	id             rowIdentifier
	rows           []RowVersion
	written        int64
	err            error
}

// NewMarkQueue returns a queue for the rows that a repair publishes. It deletes no row, because a repair is checked by
// comparing its rows again. It connects on demand. It returns nil if o is nil.
func NewMarkQueue(o *Options, foldCase bool) *RowQueue {
	if o == nil {
		return nil
	}
	return &RowQueue{
		finisher: NewFailedRows(o, false), foldCase: foldCase, action: outbox.Mark, batchTemplates: map[*event.Table]*batch{},
	}
}

// NewDeleteQueue returns a queue that deletes rows which were compared with Kafka. compared is when the comparison
// began. The queue connects on demand.
func NewDeleteQueue(o *Options, foldCase bool, evidence cleanup.Evidence, compared time.Time) *RowQueue {
	q := NewMarkQueue(o, foldCase)
	q.action = outbox.Delete
	q.finisher.w.evidence, q.finisher.w.comparedAt = evidence, compared
	return q
}

// Add queues a row. Flush reports its errors, so that they do not stop a repair.
func (q *RowQueue) Add(ctx context.Context, table binlog.TableName, row *binlog.Row) {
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

// newBatchTemplate asks the server for the primary key, which the binlog need not show.
func (q *RowQueue) newBatchTemplate(ctx context.Context, table binlog.TableName, as *event.Table) (template *batch, err error) {
	w := q.finisher.w
	policy, _ := w.o.Rules.PolicyOf(table, q.foldCase)
	if policy.Action == q.action {
		_, err = w.withTable(ctx, table, func(t *Table) error {
			template = newBatch(as, t.KeyNames())
			template.Table = table
			return nil
		})
	}
	return template, err
}

// Flush marks or deletes the waiting rows, unless they have changed. Before rows are marked, Kafka must have
// acknowledged them all. Deleting stops with cleanup.ErrHeld at the first batch that the gate does not allow.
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
