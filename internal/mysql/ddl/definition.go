package ddl

import (
	"math"
	"strconv"
	"strings"
	"unicode/utf8"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/sqltoken"
)

// The bits of sql_mode that change what a type name means.
const (
	realAsFloat sqltoken.Mode = 1
	oracleMode  sqltoken.Mode = 1 << 9
	maxDBMode   sqltoken.Mode = 1 << 12
)

// maxFloatPrecision is the largest p for which FLOAT(p) is not a DOUBLE.
const maxFloatPrecision = 24

var typesByName = func() map[string]event.ColumnType {
	types := map[string]event.ColumnType{}
	for t, names := range map[event.ColumnType]string{
		event.ColumnTiny:      "tinyint int1 bool boolean",
		event.ColumnShort:     "smallint int2",
		event.ColumnInt24:     "mediumint middleint int3",
		event.ColumnLong:      "int integer int4",
		event.ColumnLongLong:  "bigint int8 serial",
		event.ColumnDecimal:   "decimal dec numeric fixed",
		event.ColumnFloat:     "float float4",
		event.ColumnDouble:    "double float8 real",
		event.ColumnBit:       "bit",
		event.ColumnDate:      "date",
		event.ColumnTime:      "time",
		event.ColumnDatetime:  "datetime",
		event.ColumnTimestamp: "timestamp",
		event.ColumnYear:      "year sql_tsi_year",
		event.ColumnString:    "char character nchar binary",
		event.ColumnVarchar:   "varchar varcharacter nvarchar varbinary",
		event.ColumnBlob:      "tinytext text mediumtext longtext tinyblob blob mediumblob longblob long",
		event.ColumnJSON:      "json",
		event.ColumnEnum:      "enum",
		event.ColumnSet:       "set",
		event.ColumnVector:    "vector",
		event.ColumnGeometry: `geometry point linestring polygon multipoint multilinestring multipolygon
			geomcollection geometrycollection`,
	} {
		for name := range strings.FieldsSeq(names) {
			types[name] = t
		}
	}
	return types
}()

// TypeOf returns the type that a table map has for an SQL type name in lower case.
func TypeOf(name string) (event.ColumnType, bool) {
	t, ok := typesByName[name]
	return t, ok
}

// definition reads a column's name, type, attributes and position. old is empty unless the clause names it first.
func (p *parser) definition(a action, old string) {
	c := clause{action: a, old: old, column: Column{Name: p.columnName(), Known: TypeOnly}}
	if a == redefineColumn && old == "" {
		c.old = c.column.Name
	}
	mode := p.typeMode()
	c.charset = p.impliedCharset()
	p.dataType(&c.column, mode)
	size, zerofill := p.peekSize(), false
	for !p.atClauseEnd() && !p.Peek().Is("PARTITION") {
		switch {
		case p.Accept("FIRST"):
			c.first = true
		case p.Accept("AFTER"):
			c.after = p.name()
		case p.Accept("UNSIGNED"):
			c.column.Unsigned = true
		case p.Accept("ZEROFILL"):
			c.column.Unsigned, zerofill = true, true
		case p.Peek().Is("VISIBLE", "INVISIBLE"):
			c.column.Invisible = p.Next().Is("INVISIBLE")
		case p.Accept("UNIQUE"):
			p.Accept("KEY")
			if p.mariaDB() {
				p.changes.uniques = append(p.changes.uniques, uniqueKey{columns: []string{c.column.Name}})
			}
		case p.Accept("KEY"): // PRIMARY is optional
			p.changes.key = append(p.changes.key, c.column.Name)
			p.changes.optionalKey = p.optional
		case p.Accept("REFERENCES"), p.Accept("CONSTRAINT"), p.Accept("POLICY"), p.Accept("COMPRESSION_DICTIONARY"):
			p.Table("") // this name may be "first" or "after"
		case p.charsetAttribute(&c.charset):
		default:
			// The server splits DEFAULT 1.5FIRST into a number and a keyword; the tokenizer does not.
			word := strings.ToUpper(p.Peek().Name())
			p.require(!strings.HasSuffix(word, "FIRST") && !strings.HasSuffix(word, "AFTER"))
			p.skip()
		}
	}
	if c.charset.collation != event.CollationBinary {
		for i, m := range c.column.Members {
			c.column.Members[i] = strings.TrimRight(m, " ")
		}
	}
	c.column.setDisplay(size, zerofill)
	p.add(c)
}

func (p *parser) acceptCharset() bool {
	return p.Accept("CHARACTER", "SET") || p.Accept("CHAR", "SET") || p.Accept("CHARSET")
}

func (p *parser) charsetName() string {
	t := p.Next()
	return strings.ToLower(t.Name() + t.Value(p.s.Mode))
}

// typeMode returns the sql_mode that applies to the type name that comes next. On MariaDB a qualifier may select it.
func (p *parser) typeMode() sqltoken.Mode {
	ahead, plain := p.Scanner, p.s.Mode&^(oracleMode|maxDBMode)
	qualifier := strings.ToLower(ahead.Next().Name())
	if !ahead.Accept(".") {
		return p.s.Mode
	}
	p.Scanner = ahead
	return plain | map[string]sqltoken.Mode{"oracle_schema": oracleMode, "maxdb_schema": maxDBMode}[qualifier]
}

func (p *parser) dataType(c *Column, mode sqltoken.Mode) {
	p.Accept("NATIONAL")
	name := strings.ToLower(p.name())
	t, ok := TypeOf(name)
	if p.mariaDB() {
		t, c.Role, ok = MariaDBTypeOf(name)
	}
	p.require(ok)
	c.Type = t
	c.Unsigned = name == "serial" || t == event.ColumnYear
	switch {
	case t == event.ColumnString && p.Peek().Is("VARYING", "VARCHAR"):
		c.Type = event.ColumnVarchar
	case name == "real" && mode&realAsFloat != 0:
		c.Type = event.ColumnFloat
	case name == "number" && !p.Peek().Is("("):
		c.Type = event.ColumnDouble
	case name == "date" && mode&oracleMode != 0 && p.mariaDB(), name == "timestamp" && mode&maxDBMode != 0:
		c.Type = event.ColumnDatetime
	case t == event.ColumnVarchar && p.mariaDB():
		c.Meta = uint16(min(p.peekLength(), math.MaxUint16))
	case t == event.ColumnFloat:
		if ahead := p.Scanner; ahead.Accept("(") {
			if precision, _ := strconv.Atoi(ahead.Next().Name()); precision > maxFloatPrecision && ahead.Accept(")") {
				c.Type = event.ColumnDouble
			}
		}
	case hasMembers(t):
		p.members(c)
	}
}

// members reads the list of an ENUM or SET. The definition counts as unknown if a member is given as bytes, whose
// meaning depends on the column's charset, or if the server may have printed ? for a character.
func (p *parser) members(c *Column) {
	generated := p.s.generated()
	p.list(func() {
		t := p.Next()
		m := t.Value(p.s.Mode)
		if t.Kind != sqltoken.String || !p.atClauseEnd() || !utf8.ValidString(m) ||
			p.s.Collation == event.CollationBinary && !isASCII(m) || generated && strings.Contains(m, "?") {
			c.Known = NameOnly
		}
		c.Members = append(c.Members, m)
	})
	if c.Known == NameOnly {
		c.Members = nil
	}
}
