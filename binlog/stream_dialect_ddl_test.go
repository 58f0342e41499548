package binlog_test

import (
	"slices"
	"strings"
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/testkit/sandbox"
)

// The functions that take a server run in TestDialects.

func (b *dialectBench) rowMetadata() string {
	var name, metadata string
	if err := b.db.QueryRow("SHOW VARIABLES LIKE 'binlog_row_metadata'").Scan(&name, &metadata); err != nil {
		return "NO_LOG" // 5.7 has no such variable
	}
	return metadata
}

func rotationWithIfNotExistsDoesNotHalt(t *testing.T, m *sandbox.MySQL) {
	const create, swap = "CREATE TABLE IF NOT EXISTS fresh LIKE o", "RENAME TABLE o TO spent, fresh TO o"
	b := newDialectBench(t, m, dialectTable)
	for range 2 { // on 5.7 nothing shows that the first one created its table
		b.maxID = "0"
		b.write(create, swap, "DROP TABLE spent", dialectRow)
	}
	b.verify()

	b = newDialectBench(t, m, dialectTable, "CREATE TABLE fresh (id SERIAL, b VARCHAR(20)) CHARSET latin1")
	b.write(create, swap, "INSERT INTO o (b) VALUES ('it existed')")
	b.verify()

	newDialectBench(t, m, dialectTable).migrate(
		"CREATE TABLE IF NOT EXISTS o (id SERIAL, b TEXT)",
		"DROP TABLE IF EXISTS fresh; "+create+"; ALTER TABLE fresh AUTO_INCREMENT=100; "+swap,
		"DROP TABLE o; CREATE TABLE IF NOT EXISTS o (a TEXT, id SERIAL) CHARSET cp850 AUTO_INCREMENT=200",
	)
}

func alterAfterConnectionIDKeepsTheLayout(t *testing.T, m *sandbox.MySQL) {
	newDialectBench(t, m, dialectTable,
		"CREATE PROCEDURE note() BEGIN SET @id = CONNECTION_ID(); ALTER TABLE o COMMENT 'x'; END",
		"CREATE PROCEDURE extend() BEGIN SET @id = CONNECTION_ID(); ALTER TABLE o ADD n INT DEFAULT 1 FIRST; END",
		"CREATE PROCEDURE widen() BEGIN SET @id = CONNECTION_ID(); ALTER TABLE o MODIFY a TEXT, ADD INDEX (n); END",
	).migrate("CALL extend()", "CALL widen()", "CALL note()")
}

func statementsOfAShiftJISClientDoNotHalt(t *testing.T, m *sandbox.MySQL) {
	const endsInBackslash, wideBackslash = "\x95\x5c", "\x81\x5f"
	newDialectBench(t, m, dialectTable).migrate(
		"SET NAMES sjis; CREATE TABLE p (a INT COMMENT '"+endsInBackslash+"', b INT COMMENT 'lookup table'); "+
			"SET NAMES utf8mb4",
		"SET NAMES sjis; ALTER TABLE o ADD n INT COMMENT '"+wideBackslash+"' FIRST, "+
			"ADD b VARBINARY(1) DEFAULT _binary'\xfd'; SET NAMES utf8mb4",
	)
}

func guessDoesNotOfferALaterCharset(t *testing.T, m *sandbox.MySQL) {
	for _, alter := range []string{"CONVERT TO CHARACTER SET utf8mb4", "MODIFY a VARCHAR(20) CHARSET cp850"} {
		b := newDialectBench(t, m, dialectTable)
		b.write(dialectRow)
		b.exec("ALTER TABLE o " + alter)
		b.restart(func(*binlog.Options) {})
		if b.rowMetadata() == "NO_LOG" {
			guess := strings.Split(b.halt(binlog.ReasonColumnsUnknown, "a CHARSET unknown").Steps.Line(), "'")[1]
			guess = strings.Replace(guess, "unknown", "latin1", 1)
			b.restart(func(o *binlog.Options) { o.AssumeColumns = []string{guess} })
		}
		b.verify()
	}
}

func unloggedBigintIsNotTakenForAHash(t *testing.T, m *sandbox.MySQL) {
	keys := []string{"", "UNIQUE (a), "}
	if m.MariaDB() {
		keys = append(keys, "t TEXT UNIQUE, ")
	}
	for _, key := range keys {
		b := newDialectBench(t, m)
		b.exec("CREATE TABLE o (id SERIAL, "+key+"a VARCHAR(9), k BIGINT NOT NULL) CHARSET latin1", "SET sql_log_bin = 0",
			"ALTER TABLE o ADD tenant BIGINT NOT NULL DEFAULT 777 AFTER a", "SET sql_log_bin = 1")
		b.write("INSERT INTO o (k) VALUES (2)")
		b.verify() // the layout was not exact yet, so the server is asked

		b.exec("SET sql_log_bin = 0", "ALTER TABLE o ADD shard BIGINT NOT NULL AFTER a", "SET sql_log_bin = 1")
		b.want = nil
		b.write("INSERT INTO o (shard, k) VALUES (8, 3)")
		if b.rowMetadata() == "FULL" && !strings.Contains(key, "TEXT") {
			b.verify()
		} else {
			b.halt(binlog.ReasonColumnsUnknown, "shard, tenant, k)'")
		}
	}
}

func hashesOfLongKeysDoNotHalt(t *testing.T, m *sandbox.MySQL) {
	const table = "CREATE TABLE o (id SERIAL, a VARCHAR(20), t TEXT UNIQUE, v VARCHAR(9) UNIQUE, n BIGINT) CHARSET utf8mb4"
	newDialectBench(t, m, table).migrate(
		"DO 0",
		"CREATE UNIQUE INDEX h USING HASH ON o (n)",
		"ALTER TABLE o ADD w VARCHAR(1000), ADD CONSTRAINT w UNIQUE KEY (w), ADD UNIQUE p (t(900))",
		"DROP INDEX h ON o",
	)

	b := newDialectBench(t, m, table) // only the server knows that v has become long
	b.write(dialectRow, "ALTER TABLE o MODIFY v TEXT", dialectRow)
	b.verify()

	b = newDialectBench(t, m, table) // a first start undoes the DROP
	b.write(dialectRow, "DROP INDEX t ON o", dialectRow)
	b.restart(func(*binlog.Options) {})
	b.verify()
}

func harmlessDDLKeepsTheLayout(t *testing.T, m *sandbox.MySQL) {
	const defaultMode = "; SET sql_mode = DEFAULT"
	newDialectBench(t, m, dialectTable).migrate(
		"RENAME TABLE IF EXISTS missing TO o",
		"ALTER TABLE o ADD PRIMARY KEY IF NOT EXISTS (a), ADD COLUMN IF NOT EXISTS id INT PRIMARY KEY",
		"ALTER TABLE o WAIT 50.5 TRANSACTIONAL 0, PAGE_CHECKSUM 0",
		"SET STATEMENT sql_mode = '' FOR ALTER TABLE .o MODIFY o.a VARCHAR(30), ALTER o.id DROP DEFAULT",
		"ALTER TABLE o CHARSET utf16; ALTER TABLE o COLLATE uca1400_ai_ci",
		"ALTER TABLE o MODIFY a TEXT COLLATE uca1400_as_cs, ADD b CHAR(1) COLLATE DEFAULT DEFAULT '§'",
		"SET sql_mode = ORACLE; ALTER TABLE o MODIFY a VARCHAR2(9), ADD c CLOB, ADD r RAW(2) DEFAULT 'r', "+
			"ADD n NUMBER DEFAULT 1.5, ADD p NUMBER(3) DEFAULT 2, ADD d DATE, ADD e mariadb_schema.DATE"+defaultMode,
		"SET sql_mode = MAXDB; ALTER TABLE o ADD s TIMESTAMP, ADD f oracle_schema.DATE"+defaultMode,
		"SET sql_mode = MSSQL; ALTER TABLE [o] ADD [x]]y] INT DEFAULT 3 FIRST"+defaultMode,
		"CREATE TABLE g (n INT); CREATE OR REPLACE TABLE g LIKE o; ALTER TABLE g AUTO_INCREMENT=100; "+
			"RENAME TABLE o TO old, g TO o",
		"ALTER TABLE o PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (10), PARTITION p1 VALUES LESS THAN (200), "+
			"PARTITION p2 VALUES LESS THAN (300)); ALTER TABLE o CONVERT PARTITION p2 TO TABLE part",
		"ALTER TABLE o CONVERT TABLE part TO PARTITION p2 VALUES LESS THAN (300)",
	)
}

func TestAFirstStartUndoesASwapOfACopy(t *testing.T) {
	t.Parallel()
	b := newBench(t, sandbox.SharedMySQL(t), nil)
	b.exec(insertK, "CREATE TABLE _o_gho LIKE o", "ALTER TABLE _o_gho RENAME COLUMN payload TO p",
		"ALTER TABLE o RENAME COLUMN payload TO q", "RENAME TABLE o TO _o_del, _o_gho TO o", "DROP TABLE _o_del", insertK)
	b.caughtUpRows("id=1 aggregate_id=k payload=NULL", "id=1 aggregate_id=k p=NULL")
}

func TestRowFragmentsHaltOnlyOnAWatchedTable(t *testing.T) {
	t.Parallel()
	for _, size := range []int{100, 700 << 10} { // within the buffer, and beyond it
		fragment := slices.Concat([]byte{2, 0, 0, 0, 2, 0, 0, 0, 0}, make([]byte, size))
		s := newStream().gtid(1).query("BEGIN").tableMap(tableF, "f").event(event.TypePartialRowData, fragment).
			tableMap(tableO, "o").insert(tableO, 1, "a", "p").xid()
		got := playBytes(t, s.gtid(2).query("BEGIN").tableMap(tableO, "o").event(event.TypePartialRowData, fragment).xid())
		wantStop(t, got, binlog.ReasonUnknownEvent, 2, "binlog_row_event_fragment_threshold")
		equal(t, got.rows, "1 a p")
	}
}
