package binlog

import (
	"fmt"
	"slices"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/internal/rowbuf"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/internal/mysql/sqltoken"
	"outbox-relay/internal/support/quote"
)

// dialect holds the state for reading the rows and statements of MySQL 5.7 and MariaDB.
type dialect struct {
	mariaDB, mysql57 bool // which server wrote the current binlog file
	conversions      map[*event.Table]*rowbuf.Conversion
	converter        rowbuf.Converter
	inflated         wire.InflatedEvent
}

// modeOf returns how to tokenize a statement.
func (d *dialect) modeOf(q event.Query) sqltoken.Mode {
	if d.mariaDB {
		return sqltoken.Mode(q.SQLMode()) | sqltoken.MariaDB
	}
	return sqltoken.Mode(q.SQLMode())
}

// conversionOf returns how to turn the rows of a MariaDB table map into what SELECT shows. MariaDB logs hidden columns,
// compressed values, and some types in a binary form.
func (r *Reader) conversionOf(t *event.Table) (*rowbuf.Conversion, error) {
	d := &r.watched.dialect
	if c := d.conversions[t]; c != nil {
		return c, nil
	}

	for i, col := range t.Columns {
		if col.Type == event.ColumnOldTime || col.Type == event.ColumnOldDatetime || col.Type == event.ColumnOldTimestamp {
			return nil, r.halt(ReasonColumnsUnknown,
				fmt.Sprintf("column %d of %s has the time format of MariaDB 5.3, whose length is not in the binlog",
					i+1, quote.Terminal(t.Schema+"."+t.Name)),
				"with mysql56_temporal_format=ON, run ALTER TABLE ... FORCE; "+hintInsertAgain)
		}
	}

	// selected becomes the table as SELECT shows it.
	selected := uncompressed(t)
	layout := ddl.LayoutOf(selected.Columns)
	if ddl.NeedsLayout(t) {
		tracked, err := r.columns.layoutOf(selected)
		if err != nil {
			return nil, err
		}
		layout = slices.Clone(tracked)
	}
	if t.HasNames { // the binlog can show members that information_schema cannot
		for i := range layout {
			layout[i].Members = t.Columns[i].Members
			layout[i].Collation = t.Columns[i].Collation
		}
	}
	selected.Columns = catalog.MariaDBColumns(layout)
	selected.HasNames = true
	selected.HasSigns = true
	if err := r.columns.fillDisplays(selected); err != nil {
		return nil, err
	}

	hasCompressed := slices.ContainsFunc(t.Columns, func(col event.Column) bool { return col.Compressed })
	hasRoles := slices.ContainsFunc(layout, func(col ddl.Column) bool { return col.Role != "" })
	hasHidden := len(selected.Columns) != len(t.Columns)
	c := &rowbuf.Conversion{Logged: t, Selected: selected, Layout: layout, Needed: hasCompressed || hasRoles || hasHidden}

	// The cache is emptied when it is full. Besides the tables of patterns (maxMatched), it needs room for the tables that
	// are watched by name, and for outdated definitions, which are never removed singly.
	if d.conversions == nil || len(d.conversions) >= 2*maxMatched {
		d.conversions = map[*event.Table]*rowbuf.Conversion{}
	}
	d.conversions[t] = c
	return c, nil
}

// uncompressed returns a copy of t in which the COMPRESSED columns have their declared lengths.
func uncompressed(t *event.Table) *event.Table {
	out := *t
	out.Columns = slices.Clone(t.Columns)
	for i, col := range t.Columns {
		if col.Compressed && col.Type == event.ColumnVarchar {
			out.Columns[i].Meta-- // the header byte
		}
	}
	return &out
}
