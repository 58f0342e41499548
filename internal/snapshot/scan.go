package snapshot

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/table/rowscan"
)

// search says why a table is being searched.
type search uint8

const (
	noSearch search = iota
	forRows         // that meet the condition
	// An order without an index takes two passes. With one, a row that is inserted meanwhile could be listed while an
	// earlier row of its key is not.
	forLastKey
	forKeys
)

// progress extends the progress of one pass to the whole search.
func (s search) progress(p rowscan.Progress) rowscan.Progress {
	switch s {
	case noSearch:
		return rowscan.Progress{}
	case forLastKey:
		p.Left += p.Elapsed + p.Left
		p.Total *= 2
	case forKeys:
		p.Examined += p.Total
		p.Total *= 2
	case forRows:
	}
	return p
}

// unseen reports whether a table has yet to be surveyed.
func unseen(t checkpoint.SnapshotTable) bool { return len(t.Until) == 0 }

// survey notes the last row of each unseen table. The binlog has the later rows. A table without rows is done.
func (r *Reader) survey(ctx context.Context) error {
	for {
		i := slices.IndexFunc(r.at.Tables, unseen)
		if i < 0 {
			return nil
		}
		at := r.at.Tables[i]
		t := r.configured(at.Table)
		p, last, err := r.findLast(ctx, t)
		if err != nil {
			return r.refuse(t, err)
		}
		if last == nil {
			r.log.Info("snapshot found no rows", "table", at.Table)
			r.set(r.at.Finished(i))
			continue
		}
		r.announce(t, p)
		at.Key, at.Until = p.KeyNames(), last
		r.set(r.at.Set(i, at))
	}
}

// findLast returns the key of a table's last row, or nil if it has none.
func (r *Reader) findLast(ctx context.Context, t *Table) (*rowscan.Plan, json.RawMessage, error) {
	for {
		if r.scan == nil {
			p, err := r.describe(ctx, t, nil)
			if p == nil {
				return nil, nil, err
			}
			r.beginScan(t, p, forLastKey)
		}
		scan := r.scan
		last, err := scan.Last(ctx, r.conn)
		altered := errors.Is(err, rowscan.ErrAltered)
		if err == nil || altered {
			r.endScan()
		}
		if err == nil && t.id() == r.at.Tables[0].Table {
			r.surveyed = scan
		}
		if !altered {
			return scan.Plan, last, err
		}
	}
}

// announce logs the order in which a table will be read.
func (r *Reader) announce(t *Table, p *rowscan.Plan) {
	r.mu.Lock()
	estimated := r.status.counted[t.id()]
	r.mu.Unlock()
	r.log.Info("snapshot of a table starts",
		"table", t.Name.String(), "key", strings.Join(p.KeyNames(), ", "), "rows_estimated", estimated)
	if !t.inCommitOrder(p) {
		r.log.Warn("the snapshot's order may differ from commit order; see snapshot.order_by",
			"table", t.Name.String(), "key", p.KeyNames()[0])
	}
}

// describe returns the plan of a table, or nil if it does not exist. begun is as in Table.plan.
func (r *Reader) describe(ctx context.Context, t *Table, begun []string) (*rowscan.Plan, error) {
	p, err := t.plan(ctx, r.conn, begun)
	if p == nil && err == nil {
		r.log.Warn("the table does not exist; its snapshot is empty", "table", t.Name.String())
	}
	return p, err
}

// beginScan starts a pass through a table. pass says what it is for if the order has no index.
func (r *Reader) beginScan(t *Table, p *rowscan.Plan, pass search) {
	r.scan = t.scan(p)
	r.scan.Query.RowLimit = r.o.RowLimit
	if t.JSONTypes {
		r.scan.Query.TypeConn = &r.types
	}
	r.scan.TempDir, r.scan.Meter = r.o.TempDir, &r.meter
	if p.Indexed() {
		pass = noSearch
		if t.Where != "" {
			pass = forRows
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.status.Table, r.status.search = t.id(), pass
}

func (r *Reader) endScan() {
	if r.scan != nil {
		r.scan.Close()
		r.scan = nil
	}
}

// open reads the next chunk of the current table.
func (r *Reader) open(ctx context.Context) error {
	t := r.configured(r.at.Tables[0].Table)
	for {
		if r.scan == nil {
			exists, err := r.resume(ctx, t)
			if err != nil {
				return err
			}
			if !exists {
				r.chunk = &chunk{last: true, over: true}
				return nil
			}
		}
		rows, err := r.scan.Next(ctx, r.conn)
		if errors.Is(err, rowscan.ErrAltered) {
			r.endScan()
			continue
		}
		if err != nil {
			return r.refuse(t, err)
		}
		if err := r.adopt(r.scan.Plan); err != nil {
			return err
		}
		r.chunk = &chunk{result: rows, end: r.scan.After, last: r.scan.Done(), over: rows == nil}
		r.noteListed(t)
		return nil
	}
}

// resume begins a scan of the rows that remain in the current table. It reports false if that does not exist.
func (r *Reader) resume(ctx context.Context, t *Table) (bool, error) {
	p, err := r.describe(ctx, t, r.at.Tables[0].Key)
	if err != nil {
		return false, r.refuse(t, err)
	}
	if p == nil {
		return false, nil
	}
	if err := r.adopt(p); err != nil {
		return false, err
	}
	at := &r.at.Tables[0]
	if _, err := r.plan.Between(at.After, at.Until); err != nil {
		return false, r.again("err", err)
	}
	r.beginScan(t, r.plan, forKeys)
	if r.surveyed != nil {
		r.scan.ReuseWindows(r.surveyed)
		r.surveyed = nil
	}
	r.scan.After, r.scan.Until = at.After, at.Until
	return true, nil
}

// noteListed replaces the estimate for the current table once the keys of its rows are listed.
func (r *Reader) noteListed(t *Table) {
	listed, known := r.scan.Listed()
	if !known {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.status.search = noSearch
	r.status.counted[t.id()] = r.at.Tables[0].Rows + listed
}

// adopt takes the present plan of the current table, or keeps the old one if nothing has changed.
func (r *Reader) adopt(p *rowscan.Plan) error {
	old := r.plan
	if old != nil && old.Name() == p.Name() {
		if old == p || old.SameLayout(p) {
			return nil
		}
		r.log.Warn("the columns or keys of a table changed during its snapshot", "table", p.Name().String())
	}
	r.plan = p
	if t := r.at.Tables[0]; !slices.Equal(t.Key, p.KeyNames()) {
		return r.again("key_before", strings.Join(t.Key, ", "), "key", strings.Join(p.KeyNames(), ", "))
	}
	return nil
}

// errAgain ends an attempt to read a table that has to be surveyed again.
var errAgain = errors.New("the key of the table has changed")

// again restarts the current table, because its progress does not say where to continue.
func (r *Reader) again(why ...any) error {
	t := r.at.Tables[0].Table
	r.log.Warn("the table's key has changed; restarting its snapshot", append([]any{"table", t}, why...)...)
	r.endScan()
	r.set(r.at.Set(0, checkpoint.SnapshotTable{Table: t}))
	return errAgain
}

// refuse returns a halt if the configuration or the table causes err. Otherwise it adds the table's name.
func (r *Reader) refuse(t *Table, err error) error {
	if fault, ok := errors.AsType[*Fault](t.asFault(err)); ok {
		return &binlog.SourceError{
			Reason: binlog.ReasonSnapshot, Detail: "table " + fault.Table + " " + fault.What, Steps: problem.Hint(fault.Advice),
			Retry: true, // an ALTER TABLE can fix it
		}
	}
	if mysqlconn.StatementWrong(err) {
		return &binlog.SourceError{
			Reason: binlog.ReasonSnapshot, Err: err, Detail: "cannot select the rows of table " + t.Name.String(),
			Steps: problem.Hint("correct snapshot.where and snapshot.order_by in the table's rule"), Retry: true,
		}
	}
	return fmt.Errorf("selecting the rows of table %s: %w", t.Name, err)
}
