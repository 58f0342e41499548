//tier:long

package binlog_test

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"database/sql"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/internal/testkit/sandbox"
)

// dialectBench compares the rows that the reader returns for table o with what SELECT showed when they were written.
type dialectBench struct {
	*bench
	login mysqlconn.Login
	start *gtid.Set
	want  []string
	maxID string
}

// newDialectBench runs setup and starts a reader, which has looked up the columns when it returns.
func newDialectBench(t *testing.T, m *sandbox.MySQL, setup ...string) *dialectBench {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	t.Cleanup(cancel)
	b := &dialectBench{bench: &bench{t: t, mysql: m, name: m.NewDatabase(t), ctx: ctx}, maxID: "0"}
	b.db, b.login = m.DB(t, b.name), mysqlconn.Login{Address: m.Addr(), User: "root", FilePositions: m.NoGTIDs()}
	b.exec(setup...)
	server, err := binlog.Inspect(ctx, b.login)
	sandbox.Require(t, err)
	b.start = server.Executed
	b.restart(func(*binlog.Options) {})
	_, err = b.reader.Next(ctx)
	sandbox.Require(t, err)
	return b
}

// restart replaces the reader with one that remembers nothing.
func (b *dialectBench) restart(change func(*binlog.Options)) {
	if b.reader != nil {
		b.reader.Close()
	}
	b.open(b.start.Clone(), func(o *binlog.Options) {
		o.Login.FilePositions, o.RowLimit = b.login.FilePositions, 2<<20
		o.AllowStatementWrites = []catalog.TableName{{Schema: b.name, Name: "allowed"}}
		change(o)
	})
}

// write runs statements and expects the rows that they leave in o.
func (b *dialectBench) write(statements ...string) {
	b.t.Helper()
	b.exec(statements...)
	rows, err := b.db.Query("SELECT * FROM o WHERE id > " + b.maxID + " ORDER BY id")
	sandbox.Require(b.t, err)
	defer rows.Close()
	names, _ := rows.Columns()
	cells := make([]any, len(names))
	for i := range cells {
		cells[i] = new(sql.NullString)
	}
	for rows.Next() {
		sandbox.Require(b.t, rows.Scan(cells...))
		text := ""
		for i, name := range names {
			if cell := cells[i].(*sql.NullString); cell.Valid {
				if text += name + "=" + cell.String + " "; name == "id" {
					b.maxID = cell.String
				}
			}
		}
		b.want = append(b.want, text)
	}
	sandbox.Require(b.t, rows.Err())
}

func (b *dialectBench) text(row *binlog.Row) (text string) {
	for i, cell := range row.Cells {
		switch column := &row.Table.Columns[i]; cell.State {
		case event.CellValue:
			v, err := value.Append(nil, column, cell.Raw)
			sandbox.Require(b.t, err)
			text += column.Name + "=" + string(v) + " "
		case event.CellDropped:
			text += fmt.Sprintf("%s exceeds %d ", column.Name, row.Limit)
		}
	}
	return text
}

func (b *dialectBench) drain(next func(*binlog.Row) (bool, error)) (got []string) {
	for row := new(binlog.Row); ; got = append(got, b.text(row)) {
		ok, err := next(row)
		if sandbox.Require(b.t, err); !ok {
			return got
		}
	}
}

func (b *dialectBench) verify() {
	b.t.Helper()
	var got []string
	for len(got) < len(b.want) {
		tx, err := b.reader.Next(b.ctx)
		sandbox.Require(b.t, err)
		got = append(got, b.drain(tx.NextRow)...)
	}
	b.compare(got)
}

func (b *dialectBench) compare(got []string) {
	b.t.Helper()
	if len(got) == 0 || !slices.Equal(got, b.want) {
		b.t.Errorf("got  %.200q\nwant %.200q", got, b.want)
	}
}

// verifyScan reads the table one row per chunk, as a snapshot does.
func (b *dialectBench) verifyScan() {
	b.t.Helper()
	c, err := mysqlconn.Dial(b.ctx, b.login)
	sandbox.Require(b.t, err)
	defer c.Close()
	sandbox.Require(b.t, rowscan.Prepare(b.ctx, c))
	plan, err := rowscan.NewPlan(b.ctx, c, catalog.TableName{Schema: b.name, Name: "o"}, "")
	sandbox.Require(b.t, err)
	var got []string
	scan := rowscan.Scan{Plan: plan, Query: rowscan.Query{Limit: 1, RowLimit: 2 << 20}}
	scan.Until, err = scan.Last(b.ctx, c)
	sandbox.Require(b.t, err)
	for !scan.Done() {
		rows, err := scan.Next(b.ctx, c)
		sandbox.Require(b.t, err)
		got = append(got, b.drain(rows.Next)...)
	}
	slices.Sort(got)
	slices.Sort(b.want)
	b.compare(got)
}

func (b *dialectBench) halt(reason binlog.Reason, word string) *binlog.SourceError {
	b.t.Helper()
	for {
		tx, err := b.reader.Next(b.ctx)
		if err == nil && !tx.HasRows {
			continue
		}
		halt, ok := errors.AsType[*binlog.SourceError](err)
		if !ok || halt.Reason != reason || !strings.Contains(err.Error(), word) {
			b.t.Fatalf("got %v, want the halt %s with %q", err, reason, word)
		}
		return halt
	}
}

const (
	dialectTable = "CREATE TABLE o (id INT AUTO_INCREMENT PRIMARY KEY, a VARCHAR(20)) CHARSET latin1"
	dialectRow   = "INSERT INTO o (a) VALUES ('§°')"
)

func TestDialects(t *testing.T) {
	t.Parallel()
	compressed := []string{"--log-bin-compress=ON", "--log-bin-compress-min-len=10"}
	for name, o := range map[string]sandbox.MySQLOptions{
		"5.7":           {Version: "5.7", NoGTIDs: true},
		"10.11 NO_LOG":  sandbox.MariaDB10.Options(),
		"10.11 MINIMAL": {Version: "mariadb-10.11", Args: append(compressed, "--binlog-row-metadata=MINIMAL")},
		"11.8 NO_LOG":   {Version: "mariadb-11.8", Args: compressed},
		"11.8 FULL":     {Version: "mariadb-11.8", Args: []string{"--binlog-row-metadata=FULL"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := sandbox.RunMySQL(t, o)
			run := func(name string, test func(*testing.T, *sandbox.MySQL)) {
				t.Run(name, func(t *testing.T) { test(t, m) })
			}
			run("charsets follow DDL", charsetsFollowDDL)
			run("collations", everyCollationHasItsCharset)
			run("savepoints", undoneRowsAreDropped)
			run("IF NOT EXISTS", rotationWithIfNotExistsDoesNotHalt)
			run("procedure", alterAfterConnectionIDKeepsTheLayout)
			run("Shift JIS", statementsOfAShiftJISClientDoNotHalt)
			run("converted text", guessDoesNotOfferALaterCharset)
			run("unlogged BIGINT", unloggedBigintIsNotTakenForAHash)
			if m.MariaDB() {
				run("harmless DDL", harmlessDDLKeepsTheLayout)
				run("long unique keys", hashesOfLongKeysDoNotHalt)
				run("DDL", mariaDBSyntaxIsFollowed)
				run("types", mariaDBTypesAreAsSelected)
				run("versioning", historyRowsAreDropped)
				run("large rows", compressedRowsObeyTheLimit)
				run("assumed columns", suggestedColumnsPublishTheRow)
				run("old time format", oldTimeFormatIsRefused)
			}
			run("statements", onlyHarmlessStatementsPass)
		})
	}
}

// migrate writes a row after each statement. It drops the table before reading, so that no lookup can help.
func (b *dialectBench) migrate(statements ...string) {
	b.t.Helper()
	for _, s := range statements {
		b.write(append(strings.Split(s, "; "), dialectRow)...)
	}
	b.exec("DROP TABLE o")
	b.verify()
}

func charsetsFollowDDL(t *testing.T, m *sandbox.MySQL) {
	newDialectBench(t, m, dialectTable).migrate(
		"ALTER TABLE o MODIFY a VARCHAR(30)",
		"ALTER TABLE o ADD n TINYINT UNSIGNED DEFAULT 200 FIRST, ADD e ENUM('x', 'é') DEFAULT 'é'",
		"ALTER TABLE o DROP e, DEFAULT CHARACTER SET = cp850",
		"ALTER TABLE o ADD b CHAR(3) DEFAULT '§'",
		"ALTER TABLE o MODIFY a TEXT, ENGINE=InnoDB COLLATE utf16_bin",
		"ALTER TABLE o MODIFY a NVARCHAR(9), ADD c BINARY(3) DEFAULT 'c'",
		"ALTER TABLE o MODIFY a VARCHAR(9) ASCII BINARY",
		"ALTER TABLE o CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_bin",
		"ALTER TABLE o MODIFY a LONG, MODIFY b CHAR(3) COLLATE latin2_general_ci DEFAULT '§'",
		`ALTER TABLE o ADD j JSON; INSERT INTO o (j) VALUES ('{"b": 1.0,  "a": 2.50}'), ('{"b": 3.0, "a": 1e2}')`,
		"CREATE TABLE g LIKE o; ALTER TABLE g MODIFY a TEXT, AUTO_INCREMENT=100; RENAME TABLE o TO old, g TO o",
		"DROP TABLE o; CREATE TABLE o (id SERIAL, a TEXT) AUTO_INCREMENT=200, DEFAULT CHARSET=cp852",
		"DROP TABLE o; CREATE TABLE o (id SERIAL, a TEXT) CHARSET=cp850 SELECT 300 AS id, '§' AS a",
	)
}

func mariaDBSyntaxIsFollowed(t *testing.T, m *sandbox.MySQL) {
	newDialectBench(t, m, dialectTable).migrate(
		"ALTER ONLINE TABLE IF EXISTS o WAIT 50 ADD COLUMN IF NOT EXISTS b INT DEFAULT 1 FIRST",
		"ALTER IGNORE TABLE o ADD IF NOT EXISTS (b INT, c INT DEFAULT 2), DROP IF EXISTS z, DROP KEY IF EXISTS z",
		"ALTER TABLE o MODIFY IF EXISTS z INT, CHANGE COLUMN IF EXISTS c d INT DEFAULT 3, PAGE_COMPRESSED=0",
		"SET binlog_alter_two_phase = 1; ALTER TABLE o RENAME COLUMN IF EXISTS b TO d, RENAME COLUMN d TO b",
		"SET STATEMENT max_statement_time=99 FOR ALTER TABLE o DROP b /*M!999999 , DROP a */ /*M!100000 , DROP d */",
		"ALTER TABLE o ADD u UUID DEFAULT UUID() AFTER id, ADD t TEXT UNIQUE",
		"ALTER TABLE o ADD l BIGINT DEFAULT 7, MODIFY a VARCHAR(255) COMPRESSED",
		"ALTER TABLE o MODIFY u BINARY(16) DEFAULT 'bytes', DROP KEY t",
		"ALTER TABLE o ADD s DATE DEFAULT '2020-01-01', ADD e DATE DEFAULT '2021-01-01', ADD PERIOD FOR p (s, e)",
		"RENAME TABLE IF EXISTS o WAIT 50 TO x, x TO o",
		"CREATE OR REPLACE TABLE o (a TEXT, id SERIAL, i INET6 DEFAULT '::1') AUTO_INCREMENT=100 CHARSET utf8mb4",
	)
}

func everyCollationHasItsCharset(t *testing.T, m *sandbox.MySQL) {
	table := "COLLATIONS"
	if m.MariaDB() {
		table = "COLLATION_CHARACTER_SET_APPLICABILITY"
	}
	rows, err := m.DB(t, "information_schema").Query("SELECT ID, CHARACTER_SET_NAME FROM " + table)
	sandbox.Require(t, err)
	defer rows.Close()
	for rows.Next() {
		var id uint16
		var want string
		sandbox.Require(t, rows.Scan(&id, &want))
		if got := value.Charset(id); got != want && got != want+"mb3" {
			t.Errorf("collation %d is of %q, want %s", id, got, want)
		}
	}
	sandbox.Require(t, rows.Err())
}

func undoneRowsAreDropped(t *testing.T, m *sandbox.MySQL) {
	const taint = "INSERT INTO m VALUES (1)"
	b := newDialectBench(t, m, dialectTable, "CREATE TABLE m (n INT) ENGINE=MyISAM")
	b.write("BEGIN", dialectRow, "SAVEPOINT `a b`", taint, dialectRow, "SAVEPOINT c", dialectRow, "ROLLBACK TO `A B`",
		dialectRow, "SAVEPOINT c", dialectRow, "ROLLBACK TO c", dialectRow, "ROLLBACK TO c", "COMMIT")
	b.write("BEGIN", "SAVEPOINT s", dialectRow, taint, "ROLLBACK TO s", dialectRow, "COMMIT")
	b.write("BEGIN", dialectRow, taint, "ROLLBACK", dialectRow)
	b.write("BEGIN", "CREATE TEMPORARY TABLE t (n INT)", dialectRow, "SAVEPOINT level1", dialectRow,
		"RELEASE SAVEPOINT level1", "SAVEPOINT level1", dialectRow, "ROLLBACK TO level1", "COMMIT",
		"DROP TEMPORARY TABLE t")
	b.verify()
	if !m.MariaDB() { // MySQL has removed the undone rows itself
		return
	}
	b.exec("BEGIN", dialectRow, "SAVEPOINT e", dialectRow, "SAVEPOINT é", taint, dialectRow, "ROLLBACK TO e", "COMMIT")
	b.halt(binlog.ReasonStatementWrite, "savepoint")

	b = newDialectBench(t, m, dialectTable, "CREATE TABLE m (n INT) ENGINE=MyISAM", "CREATE TABLE x (n INT)",
		"CREATE TRIGGER g AFTER INSERT ON x FOR EACH ROW SAVEPOINT s")
	b.exec("BEGIN", dialectRow, taint, "SAVEPOINT s", dialectRow, "INSERT INTO x VALUES (1)", "ROLLBACK TO s", "COMMIT")
	b.halt(binlog.ReasonStatementWrite, "savepoint")
}

func mariaDBTypesAreAsSelected(t *testing.T, m *sandbox.MySQL) {
	b := newDialectBench(t, m, `CREATE TABLE o (id SERIAL, g POINT, u UUID PRIMARY KEY, i INET6, f INET4, b BINARY(16),
		v VARCHAR(255) COMPRESSED CHARSET latin1, t TEXT UNIQUE, d DECIMAL(40,38) DEFAULT 1.5, w INT AS (d * 2),
		z CHAR(2) COLLATE latin2_czech_cs DEFAULT x'7f4d')`)
	for i, address := range strings.Fields(":: ::1 1:: 1:0:2:3:4:5:6:7 ::1.2.3.4 ::ffff:1.2.3.0 1:0:0:2:0:0:3:4") {
		b.write(fmt.Sprintf(`INSERT INTO o (u, i, f, b, v, t) VALUES
			('%d23e4567-e89b-%d2d3-a456-426655440000', '%s', '10.%[1]d.0.0', 'b', REPEAT('é', %[1]d * 42), %[1]d)`,
			i, 7-i, address))
	}
	b.verify()
	b.verifyScan()
}

func historyRowsAreDropped(t *testing.T, m *sandbox.MySQL) {
	const declared = ", s TIMESTAMP(6) AS ROW START, e TIMESTAMP(6) AS ROW END, PERIOD FOR SYSTEM_TIME (s, e)"
	for _, period := range []string{"", declared} {
		b := newDialectBench(t, m)
		b.write("CREATE TABLE o (id INT AUTO_INCREMENT PRIMARY KEY, a TEXT, t TEXT UNIQUE"+period+
			") WITH SYSTEM VERSIONING", dialectRow)
		b.write("UPDATE o SET a = 'changed'", dialectRow)
		b.write("DELETE FROM o", "SET system_versioning_alter_history = KEEP", "ALTER TABLE o ADD n INT DEFAULT 1",
			dialectRow, dialectRow)
		b.verify()
		b.want = b.want[2:]
		b.verifyScan()
		b.reader.Close()
	}
}

func compressedRowsObeyTheLimit(t *testing.T, m *sandbox.MySQL) {
	const noise = "(SELECT GROUP_CONCAT(MD5(seq)) FROM seq_1_to_40000)" // exceeds the read buffer even when compressed
	for _, attribute := range []string{"", "COMPRESSED"} {
		b := newDialectBench(t, m, "CREATE TABLE o (id SERIAL, a LONGTEXT "+attribute+", b TEXT "+attribute+")")
		b.write("SET group_concat_max_len = 9000000", "INSERT INTO o (a) VALUES (REPEAT('x', 1e6)), ("+noise+"), ('')")
		b.write("INSERT INTO o VALUES (9, REPEAT('x', 3e6), REPEAT('y', 200)), (10, 'next', NULL)")
		b.want[3] = "id=9 a exceeds 2097152 b=" + strings.Repeat("y", 200) + " "
		b.verify()
		b.verifyScan()
		b.reader.Close()
	}
}

func suggestedColumnsPublishTheRow(t *testing.T, m *sandbox.MySQL) {
	const create = "CREATE OR REPLACE TABLE o (id SERIAL, a TEXT CHARSET cp850, u UUID DEFAULT UUID(), " +
		"n TINYINT UNSIGNED DEFAULT 200) WITH SYSTEM VERSIONING"
	b := newDialectBench(t, m, create)
	b.write(dialectRow)
	b.write("UPDATE o SET n = 1", dialectRow)
	b.exec(create)
	b.restart(func(*binlog.Options) {})
	guess := strings.Split(b.halt(binlog.ReasonColumnsUnknown, "may have changed").Steps.Line(), "'")[1]
	b.restart(func(o *binlog.Options) { o.AssumeColumns = []string{guess} })
	b.verify()
}

func oldTimeFormatIsRefused(t *testing.T, m *sandbox.MySQL) {
	b := newDialectBench(t, m, "SET GLOBAL mysql56_temporal_format = OFF", "CREATE TABLE o (a TEXT, t DATETIME(3))",
		"SET GLOBAL mysql56_temporal_format = ON")
	b.exec(dialectRow)
	b.halt(binlog.ReasonColumnsUnknown, "MariaDB 5.3")
}

func onlyHarmlessStatementsPass(t *testing.T, m *sandbox.MySQL) {
	const asStatements = "SET binlog_format = STATEMENT"
	b := newDialectBench(t, m, dialectTable, "CREATE TABLE m (n INT) ENGINE=MEMORY", "CREATE TABLE allowed (n INT)",
		"CREATE TABLE f (n INT)", "INSERT INTO f VALUES (1)",
		"CREATE TRIGGER emit AFTER DELETE ON f FOR EACH ROW "+dialectRow)
	b.reader.Close()
	sandbox.Require(t, m.Restart(b.ctx))
	b.restart(func(*binlog.Options) {})
	b.write("SELECT * FROM m", "CREATE TEMPORARY TABLE t (n INT)", "BEGIN", dialectRow, "DROP TEMPORARY TABLE t", "COMMIT")
	b.exec("CREATE TABLE copy SELECT * FROM o", asStatements, "INSERT INTO allowed VALUES (1)")
	b.write(dialectRow)
	b.verify()
	b.exec(asStatements, "DELETE FROM f")
	b.halt(binlog.ReasonStatementWrite, "triggers")
}

func TestMySQL57WithOldTLSIsNamed(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, withRSACertificate(t))
	config := func(string) (*tls.Config, error) { return &tls.Config{InsecureSkipVerify: true}, nil }
	_, err := binlog.Dial(t.Context(), mysqlconn.Login{Address: m.Addr(), User: "root", TLS: config, TLSOptional: true})
	if err == nil || !strings.Contains(err.Error(), "TLS 1.2") || !strings.Contains(err.Error(), "disabled") {
		t.Errorf("got %v, want the TLS version and the way out", err)
	}
}

// withRSACertificate returns the options of a MySQL 5.7 with TLS. Its yaSSL reads no other kind of key.
func withRSACertificate(t *testing.T) sandbox.MySQLOptions {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	sandbox.Require(t, err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "localhost"}, NotBefore: time.Unix(1e9, 0), NotAfter: time.Now().Add(time.Hour),
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	sandbox.Require(t, err)
	o := sandbox.MySQL57.Options()
	for name, block := range map[string]*pem.Block{
		"cert": {Type: "CERTIFICATE", Bytes: cert}, "key": {Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)},
	} {
		file := filepath.Join(t.TempDir(), name)
		sandbox.Require(t, os.WriteFile(file, pem.EncodeToMemory(block), 0o600))
		o.Args = append(o.Args, "--ssl-"+name+"="+file)
	}
	return o
}
