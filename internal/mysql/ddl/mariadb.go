package ddl

import (
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/sqltoken"
)

// Role is what a MariaDB column is beyond the type in its table map.
type Role string

const (
	UUID   Role = "uuid"    // logged as BINARY(16)
	INET4  Role = "inet4"   // logged as BINARY(4)
	INET6  Role = "inet6"   // logged as BINARY(16)
	RowEnd Role = "row_end" // the end of a row's validity under system versioning
)

// Size returns the bytes of a value that is logged as BINARY and selected as text, and 0 for other roles.
func (r Role) Size() int {
	switch r {
	case UUID, INET6:
		return 16
	case INET4:
		return 4
	}
	return 0
}

// MariaDBTypeOf is TypeOf for MariaDB.
func MariaDBTypeOf(name string) (event.ColumnType, Role, bool) {
	switch {
	case Role(name).Size() > 0:
		return event.ColumnString, Role(name), true
	case name == "json", name == "clob":
		return event.ColumnBlob, "", true
	case name == "vector", name == "varchar2", name == "raw":
		return event.ColumnVarchar, "", true
	case name == "number":
		return event.ColumnDecimal, "", true
	}
	t, ok := TypeOf(name)
	return t, "", ok
}

// WithPeriod returns l with the hidden columns of a system-versioned table, unless it declares its own.
func (l Layout) WithPeriod() Layout {
	if slices.ContainsFunc(l, func(c Column) bool { return c.Role == RowEnd }) {
		return l
	}
	start := Column{Name: "row_start", Type: event.ColumnTimestamp, Meta: 6, Hidden: true}
	end := start
	end.Name, end.Role = "row_end", RowEnd
	return append(slices.Clip(l), start, end)
}

// Selected returns the columns as SELECT shows them: without the hidden ones, and with UUID and INET types as text.
func (l Layout) Selected() []event.Column {
	const longestAddress = 45
	var out []event.Column
	for _, c := range l {
		if c.Role.Size() > 0 {
			c.Type = event.ColumnVarchar
			c.Meta = longestAddress
			c.Collation = collationASCII
		}
		if !c.Hidden {
			out = append(out, event.Column{
				Name: c.Name, Type: c.Type, Meta: c.Meta, Nullable: c.Nullable, Unsigned: c.Unsigned,
				Collation: c.Collation, Members: c.Members, PrimaryKey: c.PrimaryKey, Visible: !c.Invisible,
				Display: c.display(),
			})
		}
	}
	return out
}

// NeedsLayout reports whether a MariaDB table map leaves open what its columns are. Even full metadata shows no Role.
func NeedsLayout(t *event.Table) bool {
	periods := 0
	for i := range t.Columns {
		c := &t.Columns[i]
		if mayBeAddress(c) || strings.HasPrefix(c.Name, hashPrefix) {
			return true
		}
		if c.Type == event.ColumnTimestamp && c.Meta == 6 && !c.Nullable {
			periods++
		}
	}
	return !t.HasNames || periods >= 2
}

func mayBeAddress(c *event.Column) bool {
	return c.Type == event.ColumnString && (c.Meta == 4 || c.Meta == 16) && c.Collation == event.CollationBinary
}

// fitsRole checks an assumed role against the table map.
func (c *Column) fitsRole(m *event.Column) error {
	if size := c.Role.Size(); size > 0 && (m.Type != event.ColumnString || int(m.Meta) != size) ||
		c.Role == RowEnd && (m.Type != event.ColumnTimestamp || m.Meta != 6) {
		return fmt.Errorf("column %q is %s in the binlog, which cannot be %s", c.Name, m.Type, c.Role)
	}
	return nil
}

func (p *parser) mariaDB() bool { return p.changes.mariaDB }

// skipWait consumes a lock timeout after a table's name.
func (p *parser) skipWait() {
	p.Accept("NOWAIT")
	if p.Accept("WAIT") {
		p.Accept("+")
		p.Next()
		if p.Accept(".") {
			p.Next()
		}
	}
}

// mentionsVersioning reports whether the rest of the statement may add or drop system versioning.
func (p *parser) mentionsVersioning() bool {
	for s := p.Scanner; p.mariaDB() && s.Next().Kind != sqltoken.End; {
		s.Accept("WITHOUT", "SYSTEM") // exempts one column
		if s.Accept("SYSTEM", "VERSIONING") || s.Accept("ROW", "END") {
			return true
		}
	}
	return false
}

// effective returns the changes without the IF EXISTS and IF NOT EXISTS clauses that do nothing to this layout.
func (a *Changes) effective(before Layout) *Changes {
	out := *a
	out.clauses = slices.DeleteFunc(slices.Clone(a.clauses), func(c clause) bool {
		if c.action == addColumn {
			return c.optional && before.index(c.column.Name) >= 0
		}
		return c.optional && before.index(c.old) < 0
	})
	if a.optionalKey && slices.ContainsFunc(before, func(c Column) bool { return c.PrimaryKey }) {
		out.keepKey = true
	}
	return &out
}
