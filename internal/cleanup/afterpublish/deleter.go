package afterpublish

import (
	"context"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/table/outbox"
)

// Deleter deletes rows that were compared with Kafka, from tables with the action Delete. One goroutine uses it, with
// one context.
type Deleter struct{ rows *Repaired }

// NewDeleter connects on demand. compared is when the comparison began.
func NewDeleter(o *Options, foldCase bool, evidence cleanup.Evidence, compared time.Time) Deleter {
	rows := NewRepaired(o, foldCase)
	rows.action = outbox.Delete
	rows.finisher.w.evidence, rows.finisher.w.compared = evidence, compared
	return Deleter{rows}
}

// Add notes a row, and returns how many wait for Delete.
func (d Deleter) Add(ctx context.Context, table binlog.TableName, row *binlog.Row) int {
	d.rows.Add(ctx, table, row)
	return d.rows.Waiting()
}

// Delete deletes the waiting rows, unless they have changed. It stops with cleanup.ErrHeld at a batch without a permit.
func (d Deleter) Delete(ctx context.Context) error { return d.rows.markOrDelete(ctx) }

// Deleted returns how many rows were deleted.
func (d Deleter) Deleted() int64 { return d.rows.marked }

// Close closes the connection.
func (d Deleter) Close() { d.rows.Close() }
