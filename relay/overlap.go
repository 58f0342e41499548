package relay

import (
	"encoding/json"
	"log/slog"
	"math/big"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/value"
	"outbox-relay/checkpoint"
)

// overlap counts the binlog rows that were committed during a snapshot, which may have published them too.
type overlap struct {
	log     *slog.Logger
	counter prometheus.Counter
	ended   *gtid.Set // transactions of the overlap that are still to be read
	tables  map[string]*checkpoint.SnapshotTable
	rows    int64
}

// newOverlap returns nil unless x has ended and position is not yet past its end.
func newOverlap(x *checkpoint.Snapshot, position *gtid.Set, log *slog.Logger, counter prometheus.Counter) *overlap {
	if x == nil || x.Ended == nil || position.ContainsSet(x.Ended) {
		return nil
	}
	tables := map[string]*checkpoint.SnapshotTable{}
	for i := range x.Done {
		tables[x.Done[i].Table] = &x.Done[i]
	}
	return &overlap{log: log, counter: counter, ended: gtid.Minus(x.Ended, position), tables: tables}
}

// row counts a binlog row if the snapshot may have published it. o may be nil.
func (o *overlap) row(id gtid.GTID, row *binlog.Row) {
	if o == nil || !o.ended.Contains(id) {
		return
	}
	t := o.tables[tableName(row.Table)]
	if t == nil || afterSnapshot(t, row) {
		return
	}
	o.rows++
	o.counter.Inc()
}

// passed removes ranges that were read. It returns o, or nil once the overlap is over.
func (o *overlap) passed(ranges []gtid.Range) *overlap {
	if o == nil {
		return nil
	}
	gained := new(gtid.Set)
	for _, r := range ranges {
		gained.AddRange(r)
	}
	o.ended.Subtract(gained)
	if !o.ended.IsEmpty() {
		return o
	}
	o.log.Info("binlog caught up with the end of the snapshot; some rows may have been published twice", "rows", o.rows)
	return nil
}

// afterSnapshot reports whether a row has a single integer key above the last one that the snapshot read.
func afterSnapshot(t *checkpoint.SnapshotTable, row *binlog.Row) bool {
	var until []string
	if len(t.Key) != 1 || json.Unmarshal(t.Until, &until) != nil || len(until) != 1 {
		return false
	}
	for i := range row.Table.Columns {
		c := &row.Table.Columns[i]
		if c.Name != t.Key[0] || row.Cells[i].State != event.CellValue {
			continue
		}
		switch c.Type {
		case event.ColumnTiny, event.ColumnShort, event.ColumnInt24, event.ColumnLong, event.ColumnLongLong:
		default:
			return false
		}
		text, err := value.Append(nil, c, row.Cells[i].Raw)
		last, ok := new(big.Int).SetString(until[0], 10)
		key, ok2 := new(big.Int).SetString(string(text), 10)
		return err == nil && ok && ok2 && key.Cmp(last) > 0
	}
	return false
}
