package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/testkit/sandbox"
)

// dialect says which SQL the server takes. The zero value is MySQL 8 or later.
type dialect struct{ mariaDB, mysql57 bool }

func (d dialect) mysql8() bool { return d == dialect{} }

// generateKeys returns the statement that turns generated primary keys on or off where the server has them.
func generateKeys(on bool) string {
	return fmt.Sprintf("SET @unused = 0 /*!80030 , SESSION sql_generate_invisible_primary_key = %t */", on)
}

// logging returns the settings for compression and for statement texts beside rows.
func (d dialect) logging(compressed, annotated int) string {
	switch {
	case d.mariaDB:
		return fmt.Sprintf("GLOBAL log_bin_compress=%d, SESSION binlog_annotate_row_events=%d, "+
			"column_compression_zlib_wrap=%[2]d, column_compression_threshold=10", compressed, annotated)
	case d.mysql57:
		return fmt.Sprintf("binlog_rows_query_log_events=%d", annotated)
	}
	return fmt.Sprintf("binlog_transaction_compression=%d, binlog_rows_query_log_events=%d", compressed, annotated)
}

// adapt changes a column of MySQL 8 into one that the server has.
func (d dialect) adapt(c *column, r *rand.Rand) {
	if d.mysql8() {
		return
	}
	c.hasDefault = false // 5.7 has no expressions there, and MariaDB stores them as text in one character set
	c.ddl, _, _ = strings.Cut(c.ddl, " SRID")
	name, rest, _ := strings.Cut(c.ddl, " ")
	switch {
	case c.document && d.mariaDB:
		c.value = func(r *rand.Rand) string {
			return fmt.Sprintf(`CONCAT(' {"b" :%g,\n"a": ', JSON_QUOTE(%s), ', "a": 1.50}')`, double(r), jsonText(r))
		}
	case d.mariaDB && r.IntN(3) == 0 &&
		(strings.HasPrefix(name, "VAR") || strings.HasSuffix(name, "TEXT") || strings.HasSuffix(name, "BLOB")):
		value := c.value
		c.ddl, c.prefix = name+" COMPRESSED "+rest, false
		c.value = func(r *rand.Rand) string { return fmt.Sprintf("REPEAT(%s, %d)", value(r), 1+r.IntN(6)) }
	}
}

// mariaDBColumn returns a column of a type that only MariaDB has.
func mariaDBColumn(p *palette, r *rand.Rand) *column {
	sparse := func(r *rand.Rand, n int) []byte { // runs of zeros decide how addresses print
		b := randomBytes(r, n)
		for i := 0; i < n; i += 2 {
			copy(b[i:], []string{"", "\x00\x00", "\x00\x00", "\x00\x00", "\xff\xff"}[r.IntN(5)])
		}
		return b
	}
	switch kind := r.IntN(5); {
	case kind == 0:
		return &column{ddl: "INET4", value: func(r *rand.Rand) string { return hexLiteral(sparse(r, 4)) }}
	case kind == 1:
		return &column{ddl: "INET6", value: func(r *rand.Rand) string { return hexLiteral(sparse(r, 16)) }}
	case kind == 2:
		return &column{ddl: "DECIMAL(60,38)", value: func(r *rand.Rand) string { return decimal(r, 60, 38) }}
	case kind == 3 && p.vectors:
		return &column{ddl: "VECTOR(2)", noImplicit: true, value: func(r *rand.Rand) string {
			return fmt.Sprintf("VEC_FromText('[%f,%f]')", r.NormFloat64(), r.NormFloat64())
		}}
	}
	return &column{ddl: "UUID", value: func(r *rand.Rand) string {
		b := sparse(r, 16)
		b[6], b[8] = byte(r.IntN(128)), b[8]|0x80 // the version decides the order in which it is stored
		return hexLiteral(b)
	}}
}

func login(m *sandbox.MySQL) mysqlconn.Login {
	password := func(context.Context) (string, error) { return "relay", nil }
	return mysqlconn.Login{Address: m.Addr(), User: "relay", Password: password, FilePositions: m.NoGTIDs()}
}

// position returns the end of the server's binlog.
func position(ctx context.Context, m *sandbox.MySQL) (*gtid.Set, error) {
	s, err := binlog.Inspect(ctx, login(m))
	if err != nil {
		return nil, err
	}
	return s.Executed, nil
}
