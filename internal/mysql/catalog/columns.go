package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/internal/mysql/mysqlconn"
)

// Columns returns a table's current columns as a TABLE_MAP with full metadata would have them. There are none if the
// table is missing or the user has no privilege on it. ENUM and SET members that information_schema cannot show are
// left out. It waits at most timeout.
func Columns(ctx context.Context, c *mysqlconn.Conn, timeout time.Duration, name TableName) ([]event.Column, error) {
	described, err := Layouts(ctx, c, timeout, []TableName{name})
	if err != nil {
		return nil, err
	}
	if c.MariaDB() {
		return MariaDBColumns(described[0]), nil
	}
	return described[0].Selected(), nil
}

// columnFacts is the select list that describeColumn parses.
const columnFacts = `COLUMN_NAME, DATA_TYPE, COLUMN_TYPE, IS_NULLABLE, COLUMN_KEY, IFNULL(ID, 0),
 IFNULL(NUMERIC_PRECISION, 0), IFNULL(NUMERIC_SCALE, 0), IFNULL(CHARACTER_OCTET_LENGTH, 0),
 IFNULL(DATETIME_PRECISION, 0), EXTRA`

// isTable does not use sqlname.Literal, whose collation would override the server's rules for comparing table names.
func isTable(name TableName) string {
	return fmt.Sprintf("TABLE_SCHEMA = _utf8mb4 x'%x' AND TABLE_NAME = _utf8mb4 x'%x'", name.Schema, name.Name)
}

// Layouts returns the layouts of several tables, nil for those that cannot be seen.
func Layouts(ctx context.Context, c *mysqlconn.Conn, timeout time.Duration, names []TableName) ([]ddl.Layout, error) {
	described := make([]ddl.Layout, len(names))
	if c.MariaDB() || c.MySQL57() {
		var err error
		for i := 0; i < len(names) && err == nil; i++ {
			described[i], err = describeAlone(ctx, c, timeout, names[i])
		}
		return described, err
	}
	var conditions, indexes []string
	for i, name := range names {
		is := isTable(name)
		conditions, indexes = append(conditions, is), append(indexes, fmt.Sprintf("WHEN %s THEN %d", is, i))
	}
	rows, err := c.Rows(ctx, timeout, fmt.Sprintf(`SELECT %s, CASE %s END
FROM information_schema.COLUMNS LEFT JOIN information_schema.COLLATIONS USING (COLLATION_NAME)
WHERE %s ORDER BY ORDINAL_POSITION`, columnFacts, strings.Join(indexes, " "), strings.Join(conditions, " OR ")))
	if err != nil {
		return nil, err
	}
	for _, r := range rows {
		i, err := strconv.Atoi(r[len(r)-1])
		if err != nil || i < 0 || i >= len(names) {
			return nil, errors.New("information_schema.COLUMNS returned a row of an unexpected table")
		}
		described[i] = append(described[i], describeColumn(r, false))
	}
	return described, nil
}

// describeAlone describes one table of MySQL 5.7 or MariaDB. A query for several would make them open every table.
func describeAlone(ctx context.Context, c *mysqlconn.Conn, timeout time.Duration, name TableName) (ddl.Layout, error) {
	join := " t LEFT JOIN information_schema.COLLATIONS c ON c.COLLATION_NAME = t."
	if c.MariaDB() { // its COLLATIONS has no ids for those that serve several character sets
		join = " t LEFT JOIN information_schema.COLLATION_CHARACTER_SET_APPLICABILITY ON FULL_COLLATION_NAME = t."
	}
	table, err := c.Rows(ctx, timeout, "SELECT TABLE_TYPE, IFNULL(ID, 0) FROM information_schema.TABLES"+join+
		"TABLE_COLLATION WHERE "+isTable(name))
	if err != nil || len(table) == 0 {
		return nil, err
	}
	rows, err := c.Rows(ctx, timeout, "SELECT "+columnFacts+", GENERATION_EXPRESSION FROM information_schema.COLUMNS"+
		join+"COLLATION_NAME WHERE "+isTable(name)+" ORDER BY ORDINAL_POSITION")
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	collation, _ := strconv.ParseUint(table[0][1], 10, 16) // 0 is unknown
	var layout ddl.Layout
	for _, r := range rows {
		column := describeColumn(r, c.MariaDB())
		column.TableCollation = uint16(collation)
		if r[len(r)-1] == "ROW END" {
			column.Role = ddl.RowEnd
		}
		layout = append(layout, column)
	}
	if c.MariaDB() {
		keys, err := c.Rows(ctx, timeout, "SELECT DISTINCT INDEX_NAME FROM information_schema.STATISTICS "+
			"WHERE NON_UNIQUE = 0 AND INDEX_TYPE = 'HASH' AND "+isTable(name))
		if err != nil {
			return nil, err
		}
		layout = layout.WithHashes(len(keys))
	}
	if table[0][0] == "SYSTEM VERSIONED" {
		return layout.WithPeriod(), nil
	}
	return layout, nil
}

// fixedMeta holds Column.Meta for the types that determine it.
var fixedMeta = map[string]uint16{
	"float": 4, "double": 8, "json": 4, "vector": 4,
	"tinytext": 1, "text": 2, "mediumtext": 3, "longtext": 4, "tinyblob": 1, "blob": 2, "mediumblob": 3, "longblob": 4,
	"geometry": 4, "point": 4, "linestring": 4, "polygon": 4, "multipoint": 4, "multilinestring": 4, "multipolygon": 4,
	"geomcollection": 4, "geometrycollection": 4,
}

// binaryTypes have no collation in information_schema, but the binary collation in a TABLE_MAP.
var binaryTypes = []string{"binary", "varbinary", "tinyblob", "blob", "mediumblob", "longblob", "vector"}

// describeColumn parses a row of columnFacts.
func describeColumn(r []string, mariaDB bool) ddl.Column {
	number := func(i int) uint16 {
		n, _ := strconv.ParseUint(r[i], 10, 64)
		return uint16(min(n, 0xffff))
	}
	data, full := strings.ToLower(r[1]), r[2]
	typ, ok := ddl.TypeOf(data)
	var role ddl.Role
	if mariaDB {
		typ, role, ok = ddl.MariaDBTypeOf(data)
	}
	if !ok {
		typ = event.ColumnTypedArray // a type whose values cannot be read
	}
	c := ddl.Column{
		Name: strings.Clone(r[0]), Type: typ, Meta: fixedMeta[data], Nullable: r[3] == "YES",
		PrimaryKey: r[4] == "PRI", Collation: number(5),
		Invisible: strings.Contains(r[10], "INVISIBLE"), Role: role,
	}
	c.Unsigned = typ == event.ColumnYear || typ.IsNumeric() && strings.Contains(strings.ToLower(full), "unsigned")
	c.DescribeDisplay(full)
	if slices.Contains(binaryTypes, data) || role != "" {
		c.Collation = event.CollationBinary
	}
	switch typ {
	case event.ColumnVarchar, event.ColumnString:
		c.Meta = cmp.Or(uint16(role.Size()), number(8))
	case event.ColumnDecimal:
		c.Meta = number(6)<<8 | number(7)
	case event.ColumnBit:
		c.Meta = number(6)
	case event.ColumnTime, event.ColumnDatetime, event.ColumnTimestamp:
		c.Meta = number(9)
	case event.ColumnEnum, event.ColumnSet:
		describeMembers(&c, full)
	case event.ColumnJSON, event.ColumnGeometry:
		c.Collation = 0
	}
	return c
}

// describeMembers sets the members of an ENUM or SET from its COLUMN_TYPE.
func describeMembers(c *ddl.Column, full string) {
	members, ok := parseMembers(full)
	n := len(members)
	switch {
	case c.Type == event.ColumnEnum && n > 255:
		c.Meta = 2
	case c.Type == event.ColumnEnum:
		c.Meta = 1
	case n > 32:
		c.Meta = 8
	default:
		c.Meta = uint16(n+7) / 8
	}
	c.Collation = ddl.MembersCollation
	for _, m := range members {
		// information_schema uses utf8mb3, and shows each four-byte character as a question mark.
		ok = ok && !strings.Contains(m, "?")
	}
	if ok {
		c.Members = members
	}
}

// parseMembers parses `enum('a','b')`. The server doubles quotes, and escapes backslash, NUL, LF and CR.
func parseMembers(full string) (members []string, ok bool) {
	_, rest, ok := strings.Cut(full, "(")
	for ok && strings.HasPrefix(rest, "'") {
		var m strings.Builder
		i := 1
		for ; i < len(rest); i++ {
			b := rest[i]
			if b == '\'' {
				if !strings.HasPrefix(rest[i+1:], "'") {
					break
				}
				i++
			} else if b == '\\' && i+1 < len(rest) {
				i++
				b = rest[i]
				if at := strings.IndexByte("0nr", b); at >= 0 {
					b = "\x00\n\r"[at]
				}
			}
			m.WriteByte(b)
		}
		if i >= len(rest) {
			return members, false
		}
		members, rest = append(members, m.String()), rest[i+1:]
		if rest == ")" || strings.HasPrefix(rest, ") ") {
			return members, true
		}
		rest, ok = strings.CutPrefix(rest, ",")
	}
	return members, false
}

// MariaDBColumns returns the columns that SELECT shows on MariaDB. Its latin2_czech_cs prints differently from MySQL's,
// so it gets the id that package value keeps for it.
func MariaDBColumns(l ddl.Layout) []event.Column {
	const czech, mariaDBCzech = 2, 1026
	columns := l.Selected()
	for i := range columns {
		if columns[i].Collation == czech {
			columns[i].Collation = mariaDBCzech
		}
	}
	return columns
}
