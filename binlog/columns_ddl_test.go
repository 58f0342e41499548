package binlog_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/testkit/sandbox"
)

// migrations run in order in one session; ;; separates the statements of one. Most columns are INT, so that a table
// map cannot reveal a wrong order.
var migrations = []string{
	"DROP TABLE o;;CREATE TABLE IF NOT EXISTS o (a INT, b INT, c INT, d INT)",
	"CREATE TABLE IF NOT EXISTS o (d INT, c INT, b INT, a INT)",
	"CREATE TABLE IF NOT EXISTS o LIKE f",
	"ALTER TABLE o RENAME COLUMN a TO b, RENAME COLUMN b TO a",
	"ALTER TABLE o CHANGE a b INT FIRST, CHANGE b c INT AFTER a, CHANGE c a INT",
	"ALTER TABLE o ADD e INT AFTER a, MODIFY a INT FIRST, MODIFY b INT AFTER e",
	"ALTER TABLE o ADD a INT AFTER c, DROP a, DROP COLUMN e RESTRICT",
	"ALTER TABLE o MODIFY A INT AFTER B, MODIFY b INT AFTER d;",
	"ALTER TABLE o ADD (first INT, after INT, INDEX (first)), ADD modify INT AFTER first",
	"ALTER TABLE o DROP after, ADD after INT CONSTRAINT first CHECK (after IN (1, 2)) COMMENT 'FIRST, DROP a'",
	"ALTER TABLE o DROP CHECK first, ENGINE=InnoDB COMMENT='x', MODIFY modify INT FIRST, ORDER BY a, modify",
	"/* DROP TABLE o */ ALTER/**/TABLE`o`MODIFY c INT -- FIRST\n# FIRST\nAFTER first",
	"/*!50100 ALTER TABLE o MODIFY d INT */ /*!80000 FIRST */ /*!99999 , MODIFY a INT FIRST */",
	"PREPARE s FROM 'ALTER TABLE o MODIFY a INT /*!99999 FIRST */';;EXECUTE s",
	"CREATE PROCEDURE p() ALTER TABLE o MODIFY b INT FIRST /*!99999 , MODIFY a INT FIRST */",
	"CALL p()",
	`SET sql_mode = 'ANSI';;ALTER TABLE "o" ADD "q""\" REAL FIRST`,
	`SET sql_mode = 'NO_BACKSLASH_ESCAPES';;ALTER TABLE o ADD e ENUM('a\', 'b\n') FIRST`,
	`SET sql_mode = '';;ALTER TABLE o MODIFY e ENUM('it''s', "b\n", 'c  ', '😀', '?', '\%'), ADD s SET('x', 'y')`,
	"SET NAMES latin1;;ALTER TABLE o CHANGE e gr\xf6\xdfe ENUM('gr\xfcn') CHARSET latin1",
	"SET NAMES sjis;;ALTER TABLE o ADD `\x83\x60` INT COMMENT '\x95\x5c' FIRST",
	"SET NAMES utf8mb4;;ALTER TABLE o DROP GRÖßE, ADD v VARCHAR(9), ADD t TEXT",
	"ALTER TABLE o CONVERT TO CHARACTER SET latin1",
	"ALTER TABLE o CONVERT TO CHARSET utf8mb4 COLLATE utf8mb4_bin, ADD w CHAR(3)",
	"ALTER TABLE o ADD INDEX fx ((a + 1)), ADD g INT AS (a * 2) VIRTUAL AFTER a",
	"ALTER TABLE o ADD h INT GENERATED ALWAYS AS (IF(a, 1, 2)) STORED, ALTER b SET DEFAULT (1 + 1)",
	"ALTER TABLE o ALTER INDEX fx INVISIBLE, RENAME INDEX first TO second",
	"ALTER TABLE o ADD CONSTRAINT pk PRIMARY KEY USING BTREE (v(3), c DESC)",
	"ALTER TABLE o DROP PRIMARY KEY, MODIFY d INT KEY, MODIFY b INT UNIQUE KEY",
	"DROP INDEX `PRIMARY` ON o",
	"ALTER TABLE o ADD i INT /*!80023 INVISIBLE */ FIRST /*!80023 , ALTER COLUMN b SET INVISIBLE */",
	"CREATE TABLE _o_gho LIKE o;;ALTER TABLE _o_gho MODIFY b INT FIRST;;RENAME TABLE o TO _o_del, _o_gho TO o",
	"RENAME TABLE o TO tmp, _o_del TO o, tmp TO _o_del",
	"DROP TABLE IF EXISTS nothing, o;;CREATE TABLE o (a INT, b INT, c INT) PARTITION BY KEY (a) PARTITIONS 3",
	"ALTER TABLE o TRUNCATE PARTITION p0, p1;;ALTER TABLE o ALGORITHM=COPY, COALESCE PARTITION 1",
	"ALTER TABLE o MODIFY c INT FIRST PARTITION BY KEY (a, b) PARTITIONS 2",
	"ALTER TABLE o MODIFY b INT AFTER c REMOVE PARTITIONING",
	"CREATE TABLE _o_new (a INT, b INT, c INT);;ALTER TABLE o RENAME _o_old;;" +
		"ALTER TABLE _o_new RENAME AS o, MODIFY c INT AFTER a",
	"USE {other};;CREATE TABLE o (LIKE {db}.o);;ALTER TABLE o MODIFY b INT FIRST;;USE {db}",
	"DROP TABLE o;;ALTER TABLE {other} . o RENAME TO o",
	"DROP TABLE o;;SET NAMES latin1;;CREATE TABLE o (x INT) /*!80021 SELECT b, a AS \xe4 FROM _o_old */",
	`DROP TABLE o;;CREATE TABLE o (a SERIAL PRIMARY KEY, b BOOL, c INT3 ZEROFILL, d DEC(5,2), e FLOAT(30), f FLOAT(30,2),
	 g DOUBLE PRECISION, h NATIONAL CHAR VARYING(3), i NCHAR(2), j LONG VARBINARY, k VARCHAR(30000), l POINT SRID 4326,
	 m JSON, n BIT(3) DEFAULT b'1', p TIMESTAMP(3) DEFAULT NOW(3) ON UPDATE NOW(3), q TIME, r DATE, s YEAR)`,
	"DROP TABLE o;;/*!80030 SET sql_generate_invisible_primary_key = ON */;;CREATE TABLE o (a INT, b INT)",
	"ALTER TABLE o ADD c INT FIRST",
	"/*!80030 SET sql_generate_invisible_primary_key = OFF */;;ALTER TABLE o ADD d INT FIRST",
}

// After each migration one row is written with FULL metadata and one with MINIMAL. The table is gone before the reader
// starts, so it can name the second row from the statements alone.
//
//tier:long
func TestColumnsDerivedFromDDLEqualFullMetadata(t *testing.T) {
	t.Parallel()
	for _, version := range []string{"", "8.0.19"} {
		t.Run("MySQL"+version, func(t *testing.T) {
			t.Parallel()
			m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Version: version})
			b := newBench(t, m, nil)
			names := strings.NewReplacer("{db}", b.name, "{other}", m.NewDatabase(t))
			var script []string
			for _, migration := range migrations {
				script = append(script, strings.Split(names.Replace(migration), ";;")...)
				for _, mode := range []string{"FULL", "MINIMAL"} {
					script = append(script, "SET GLOBAL binlog_row_metadata = "+mode, "INSERT INTO o () VALUES ()", "DELETE FROM o")
				}
			}
			b.exec(append(script, "DROP TABLE o")...)
			for _, migration := range migrations {
				if diff := cmp.Diff(b.nextColumns(migration), b.nextColumns(migration)); diff != "" {
					t.Fatalf("after %q (-FULL +MINIMAL):\n%s", migration, diff)
				}
			}
		})
	}
}

// nextColumns returns the columns of the next row, with ENUM and SET members in UTF-8.
func (b *bench) nextColumns(after string) []event.Column {
	b.t.Helper()
	var row binlog.Row
	for row.Table == nil {
		tx, err := b.reader.Next(b.ctx)
		if err == nil {
			_, err = tx.NextRow(&row)
		}
		if err != nil {
			b.t.Fatalf("after %q: %v", after, err)
		}
	}
	columns := slices.Clone(row.Table.Columns)
	for i, c := range row.Table.Columns {
		columns[i].Members = nil
		for _, m := range c.Members {
			text, err := value.Append(nil, &event.Column{Type: event.ColumnBlob, Collation: c.Collation}, []byte(m))
			if err != nil {
				b.t.Fatal(err)
			}
			columns[i].Members, columns[i].Collation = append(columns[i].Members, string(text)), 0
		}
	}
	return columns
}

const insertK = "INSERT INTO o (aggregate_id) VALUES ('k')"

func TestRowsOlderThanTheFirstLookupAreNamedByUndoingDDL(t *testing.T) {
	t.Parallel()
	for _, alter := range []string{
		"ADD x VARCHAR(64) AFTER id, ADD INDEX (x)", "RENAME COLUMN aggregate_id TO x", "DROP payload",
		"MODIFY aggregate_id TEXT FIRST", "CONVERT TO CHARSET latin1", "CHANGE payload body JSON",
	} {
		b := newBench(t, sandbox.SharedMySQL(t), nil)
		b.exec(insertK, "ALTER TABLE o "+alter, "ALTER TABLE o ADD y INT FIRST")
		b.caughtUpRows("id=1 aggregate_id=k payload=NULL")
	}
}

func TestDDLThatCannotBeFollowedFallsBackToTheServer(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ script, want string }{
		"members in hex": {"ALTER TABLE o ADD e ENUM(x'e4') CHARSET latin1 NOT NULL", " e=ä"},
		"too long":       {"ALTER TABLE o /*" + strings.Repeat(" ", 600<<10) + "*/ ADD x INT", " x=NULL"},
		"temporary table of the same name": {
			"SET binlog_format = STATEMENT;;CREATE TEMPORARY TABLE o (payload INT);;" +
				"ALTER TABLE o RENAME COLUMN payload TO x;;DROP TEMPORARY TABLE o", "",
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBench(t, sandbox.SharedMySQL(t), nil)
			b.exec(insertK)
			b.named(1)
			b.exec(strings.Split(c.script, ";;")...)
			b.exec(insertK, "ALTER TABLE o ADD y INT FIRST")
			b.caughtUpRows("id=2 aggregate_id=k payload=NULL" + c.want)
		})
	}
}

//tier:long
func TestDDLIsFollowedOnAServerThatIgnoresCase(t *testing.T) {
	t.Parallel()
	b := newBench(t, sandbox.RunMySQL(t, sandbox.MySQLOptions{FoldNames: true}), func(o *binlog.Options) {
		o.Tables[0].Schema = strings.ToUpper(o.Tables[0].Schema)
	})
	b.caughtUp()
	b.exec(insertK, "CREATE TABLE Copy LIKE O", "ALTER TABLE COPY RENAME COLUMN payload TO p",
		"RENAME TABLE O TO old, copy TO O", insertK, "DROP TABLE o")
	b.caughtUpRows("id=1 aggregate_id=k payload=NULL", "id=1 aggregate_id=k p=NULL")
}

func TestALookupTellsApartTablesThatDifferInCase(t *testing.T) {
	t.Parallel()
	b := newBench(t, sandbox.SharedMySQL(t), nil)
	b.exec("CREATE TABLE IF NOT EXISTS O (x INT)", "CREATE TABLE ö (x INT)", insertK)
	b.caughtUpRows("id=1 aggregate_id=k payload=NULL")
}

//tier:long
func TestDDLInASkippedGapShiftsNoColumns(t *testing.T) {
	t.Parallel()
	b := minimal(t)
	b.exec("ALTER TABLE o RENAME COLUMN payload TO p")
	purgeAll(t, b.mysql)
	b.exec(insertK)
	b.open(b.done, func(o *binlog.Options) {
		o.SkipGap, o.Columns = true, b.releasedMemory(`{"columns":`+releasedColumns+`}`)
	})
	b.caughtUpRows("id=1 aggregate_id=k p=NULL")
}

// releasedColumns is how the first release stored the columns of outboxTable.
const releasedColumns = `[{"name":"id","type":8,"unsigned":true,"primary_key":true},
{"name":"aggregate_id","type":15,"meta":256,"nullable":true,"collation":255},
{"name":"payload","type":252,"meta":4,"nullable":true,"collation":255}]`

func (b *bench) releasedMemory(versions string) json.RawMessage {
	return fmt.Appendf(nil, `[{"schema":%q,"table":"o","versions":[%s]}]`, b.name, versions)
}

//tier:long
func TestColumnsStoredByTheFirstReleaseStillOpen(t *testing.T) {
	t.Parallel()
	b := minimal(t)
	b.exec("CREATE TABLE n LIKE o", "ALTER TABLE n RENAME COLUMN payload TO p")
	const swap = "aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa:1"
	start := b.executed()
	b.exec(insertK, "SET gtid_next = '"+swap+"'", "RENAME TABLE o TO old, n TO o", "SET gtid_next = AUTOMATIC",
		insertK, "DROP TABLE o")
	b.resume(at{start, b.releasedMemory(fmt.Sprintf(`{"columns":%s},{"since":%q,"columns":%s}`,
		releasedColumns, swap, strings.Replace(releasedColumns, "payload", "p", 1)))})
	b.resume(b.store())
	b.caughtUpRows("id=1 aggregate_id=k payload=NULL", "id=1 aggregate_id=k p=NULL")
}

//tier:long
func TestManyEqualTablesNeedFewConnectionsAndOneStoredLayout(t *testing.T) {
	t.Parallel()
	const tables = 40
	// On the shared server, similar tables of other tests would be stored as possible replacements.
	b := newBench(t, sandbox.RunMySQL(t, sandbox.MySQLOptions{}), nil)
	each := func(format string) {
		var statements []string
		for i := range tables {
			statements = append(statements, fmt.Sprintf(format, i))
		}
		b.exec(statements...)
	}
	var dials atomic.Int32
	open := func(a at) {
		b.reader.Close()
		b.open(a.set, func(o *binlog.Options) {
			o.Tables[0].Name, o.Columns = "t%", a.columns
			o.Login.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
				dials.Add(1)
				return new(net.Dialer).DialContext(ctx, network, address)
			}
		})
	}
	each("CREATE TABLE `t.old%d` LIKE o")
	open(at{set: b.executed()})
	each("CREATE TABLE t_new%d LIKE o")
	each("INSERT INTO `t.old%d` () VALUES ()")
	each("INSERT INTO t_new%d () VALUES ()")
	b.caughtUpRows(slices.Repeat([]string{"id=1 aggregate_id=NULL payload=NULL"}, 2*tables)...)
	stored := b.store()
	if layouts := strings.Count(string(stored.columns), "aggregate_id"); layouts != 1 || dials.Load() > 10 {
		t.Errorf("%d stored layouts and %d connections", layouts, dials.Load())
	}
	b.exec("INSERT INTO `t.old7` () VALUES ()", "DROP TABLE `t.old7`")
	open(stored)
	b.caughtUpRows("id=2 aggregate_id=NULL payload=NULL")
}

//tier:long
func TestLookAlikeTablesDoNotGrowTheCheckpoint(t *testing.T) {
	t.Parallel()
	b := newBench(t, sandbox.RunMySQL(t, sandbox.MySQLOptions{}), nil) // without the look-alikes of other tests
	for i := range 20 {
		b.exec(fmt.Sprintf("CREATE TABLE copy%d LIKE o", i))
	}
	b.exec("CREATE TABLE unrelated (id INT)", insertK)
	b.named(1)
	stored := string(b.store().columns)
	copies := strings.Count(stored, `"copy`)
	if copies != 9 || !strings.Contains(stored, "copy19") || strings.Contains(stored, "unrelated") {
		t.Errorf("want the newest 9 copies only: %s", stored)
	}
}
