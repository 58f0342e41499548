package afterpublish

import (
	"cmp"
	"context"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/table/outbox"
)

// Repaired marks the rows that a repair publishes, which the follower never sees. It deletes none, because a repair is
// checked by comparing its rows again. One goroutine uses it, with one context. A nil Repaired does nothing.
type Repaired struct {
	finisher *FailedRows
	foldCase bool
	action   outbox.Action // of the tables that it writes to

	layouts map[*event.Table]*batch // nil for a table with another action
	id      identifier
	rows    []RowVersion
	marked  int64
	err     error
}

// NewRepaired connects on demand. It returns nil if o is nil.
func NewRepaired(o *Options, foldCase bool) *Repaired {
	if o == nil {
		return nil
	}
	return &Repaired{
		finisher: NewFailedRows(o, false), foldCase: foldCase, action: outbox.Mark, layouts: map[*event.Table]*batch{},
	}
}

// Add notes a row that is being published. Mark reports its errors, so that they do not stop the repair.
func (r *Repaired) Add(ctx context.Context, table binlog.TableName, row *binlog.Row) {
	if r == nil || r.err != nil {
		return
	}
	empty, known := r.layouts[row.Table]
	if !known {
		empty, r.err = r.describe(ctx, table, row.Table)
		r.layouts[row.Table] = empty
	}
	if empty != nil {
		r.rows = append(r.rows, RowVersion{r.id.identify(row, empty.Key), empty, row.Size})
	}
}

// describe asks the server for the primary key, which the binlog need not show.
func (r *Repaired) describe(ctx context.Context, table binlog.TableName, as *event.Table) (empty *batch, err error) {
	w := r.finisher.w
	policy, _ := w.o.Rules.PolicyOf(table, r.foldCase)
	if policy.Action == r.action {
		_, err = w.withTable(ctx, table, func(t *Table) error {
			empty = newBatch(as, t.KeyNames())
			empty.Table = table
			return nil
		})
	}
	return empty, err
}

// Mark marks the rows as published, unless they have changed. Kafka must have acknowledged them all.
func (r *Repaired) Mark(ctx context.Context) error {
	if r == nil {
		return nil
	}
	return r.markOrDelete(ctx)
}

func (r *Repaired) markOrDelete(ctx context.Context) error {
	n, err := r.finisher.MarkOrDelete(ctx, r.rows)
	r.marked += int64(n)
	r.Forget()
	return cmp.Or(r.err, err)
}

// Forget drops the rows that wait for Mark.
func (r *Repaired) Forget() {
	if r != nil {
		r.rows = nil
	}
}

// Waiting returns how many rows wait for Mark.
func (r *Repaired) Waiting() int {
	if r == nil {
		return 0
	}
	return len(r.rows)
}

// Marked returns how many rows were marked.
func (r *Repaired) Marked() int64 {
	if r == nil {
		return 0
	}
	return r.marked
}

// Close closes the connection.
func (r *Repaired) Close() {
	if r != nil {
		r.finisher.Close()
	}
}
