package snapshot

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/naming"
	"outbox-relay/internal/table/rowscan"
)

// Table says how a table is read.
type Table struct {
	Name    catalog.TableName
	ID      string // its name in the progress; empty for that of Name
	Where   string // a condition in SQL that rows have to meet; empty for all
	OrderBy string // a column by which rows are read; empty for naming.InsertOrder
	// CreatedAt is the configured column with the time of the insert. It may be empty; see naming.InsertOrder.
	CreatedAt string
	Chunk     int // rows that one statement reads at most; 0 means DefaultChunk
	// JSONTypes looks up the types of JSON values whose text is ambiguous; see jsonb.Unsure. It costs one statement
	// for each row that has such a value.
	JSONTypes bool
}

func (t *Table) id() string { return cmp.Or(t.ID, t.Name.String()) }

// DefaultChunk is how many rows one statement reads at most.
const DefaultChunk = 10_000

// askTimeout is for one small statement.
const askTimeout = 30 * time.Second

// Fault is a table that cannot be read as it is configured.
type Fault struct {
	Table        string
	What, Advice string
}

func (f *Fault) Error() string { return "table " + f.Table + " " + f.What + "; " + f.Advice }

// filter returns Where as a list of conditions. The line break ends a trailing SQL comment.
func (t *Table) filter() []string {
	if t.Where == "" {
		return nil
	}
	return []string{"(" + t.Where + "\n)"}
}

// plan looks up the table's columns and key, and returns nil if it does not exist. A table that cannot be read is a
// *Fault. begun has the key columns of an unfinished snapshot of the table, if there is one.
func (t *Table) plan(ctx context.Context, c *mysqlconn.Conn, begun []string) (*rowscan.Plan, error) {
	p, err := rowscan.OpenPlan(ctx, c, t.Name, t.OrderBy)
	if mysqlconn.TableMissing(err) {
		return nil, nil
	}
	if err == nil && t.OrderBy == "" {
		p, err = t.defaultOrder(p, begun)
	}
	return p, t.asFault(err)
}

// defaultOrder returns the plan of a table without OrderBy. An unfinished snapshot keeps the order in which it began
// for as long as the table allows that, because its progress means nothing in any other order. The default can change
// meanwhile, for example when a column is added.
func (t *Table) defaultOrder(byKey *rowscan.Plan, begun []string) (*rowscan.Plan, error) {
	described := byKey.Described()
	if len(begun) > 0 {
		if p, err := rowscan.PlanOf(described, begun[0]); err == nil && slices.Equal(p.KeyNames(), begun) {
			return p, nil
		}
	}
	return rowscan.PlanOf(described, naming.InsertOrder(described, t.CreatedAt))
}

// asFault returns a *Fault if err means that the table cannot be read as it is configured, and otherwise err.
func (t *Table) asFault(err error) error {
	var order rowscan.OrderError
	var index *rowscan.IndexError
	switch {
	case errors.As(err, &order):
		return &Fault{t.Name.String(), order.Error(), "correct snapshot.order_by"}
	case errors.As(err, &index):
		return &Fault{t.Name.String(), index.What, "correct snapshot.order_by, or run " + index.Statement}
	case errors.Is(err, rowscan.ErrNoKey):
		return &Fault{t.Name.String(), err.Error(), "add one, for example with ALTER TABLE " +
			sqlname.QuoteTable(t.Name) + " ADD COLUMN outbox_seq BIGINT UNSIGNED NOT NULL AUTO_INCREMENT INVISIBLE UNIQUE"}
	}
	return err
}

// scan returns a scan of all rows that the snapshot publishes.
func (t *Table) scan(p *rowscan.Plan) *rowscan.Scan {
	q := rowscan.Query{Conditions: t.filter(), Limit: cmp.Or(max(t.Chunk, 0), DefaultChunk)}
	return &rowscan.Scan{Plan: p, Query: q, Follow: true}
}

// inCommitOrder reports whether the key roughly follows the inserts: the user chose it, or it begins with the
// AUTO_INCREMENT column or with a creation time that is fine enough to tell two inserts apart.
func (t *Table) inCommitOrder(p *rowscan.Plan) bool {
	if t.OrderBy != "" || p.AutoIncrement() {
		return true
	}

	created := naming.CreationTime(p.Described(), t.CreatedAt)
	if created == nil || created.Name != p.KeyNames()[0] {
		return false
	}
	const microseconds = 6 // the Meta of a time is its number of fractional digits
	return created.Meta == microseconds || created.Type == event.ColumnLongLong
}
