package afterpublish

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/primary"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/testkit/sandbox"
)

// fixture is a table o on a real server, with an account of its own.
type fixture struct {
	t     *testing.T
	db    *sql.DB
	o     *Options
	start *checkpoint.Checkpoint
}

func newOutbox(t *testing.T, server *sandbox.MySQL, columns string, p outbox.Policy) *fixture {
	t.Helper()
	schema, user := server.NewDatabase(t), fmt.Sprintf("mark%x", rand.Uint64())
	x := &fixture{t: t, db: server.DB(t, schema)}
	x.exec("CREATE TABLE o ("+columns+")", "CREATE USER "+user, "GRANT SELECT, INSERT, UPDATE, DELETE ON * TO "+user,
		"GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO "+user)
	x.o = options(outbox.Rule{Table: catalog.TableName{Schema: schema, Name: "o"}, Policy: p})
	x.o.Primary = primary.Finder{
		Login: mysqlconn.Login{Address: server.Addr(), User: user}, Addresses: []string{server.Addr()},
	}
	dir := t.TempDir()
	x.o.OpenReader = func(o binlog.Options) (*binlog.Reader, error) {
		o.Name, o.Memory, o.RowLimit, o.SpoolDir, o.SpoolLimit = user, 1<<20, 1<<20, dir, 1<<30
		return binlog.New(o)
	}
	x.start = &checkpoint.Checkpoint{GTIDSet: must(binlog.Inspect(t.Context(), x.o.Primary.Login)).Executed}
	return x
}

func (x *fixture) exec(statements ...string) {
	x.t.Helper()
	for _, statement := range statements {
		if _, err := x.db.Exec(statement); err != nil {
			x.t.Fatalf("%s: %v", statement, err)
		}
	}
}

func (x *fixture) expect(expression, want string) {
	x.t.Helper()
	var got sql.NullString
	if err := x.db.QueryRow("SELECT " + expression).Scan(&got); err != nil || got.String != want {
		x.t.Fatalf("%s = %q, want %q: %v", expression, got.String, want, err)
	}
}

// markAll runs a marker as if all rows so far had been published.
func (x *fixture) markAll() {
	x.t.Helper()
	x.markThrough(must(binlog.Inspect(x.t.Context(), x.o.Primary.Login)).Executed)
}

func (x *fixture) markThrough(published *gtid.Set) {
	x.t.Helper()
	m := must(New(x.o, x.start))
	m.Connected(x.o.Primary.Login, &gtid.Set{})
	m.Read(time.Now().Add(time.Hour).UnixMicro())
	save(m, published)
	ctx, cancel := context.WithTimeout(x.t.Context(), 3*time.Minute)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() { m.Run(ctx, func() bool { return true }) })
	if err := m.Drain(ctx, func() bool { return true }); err != nil {
		x.t.Fatal(err)
	}
}

func (x *fixture) clean() error {
	return NewRetentionCleaner(x.o).cleanUntilDone(x.t.Context(), x.o.Rules)
}

// numbers selects n from 1 to 600, which is more than a batch or a scan.
const numbers = "WITH RECURSIVE t(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM t WHERE n < 600) SELECT %s FROM t"

func TestKeysOfAllKinds(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ columns, values string }{
		"unsigned":  {"k BIGINT UNSIGNED PRIMARY KEY", "18446744073709551615 - n"},
		"binary":    {"k BINARY(16) PRIMARY KEY", "UNHEX(LEFT(SHA2(n, 256), 20))"},
		"latin1":    {"k VARCHAR(40) CHARSET latin1 PRIMARY KEY", `CONCAT('é''\\', n)`},
		"collation": {"k CHAR(36) COLLATE utf8mb4_unicode_ci PRIMARY KEY", "CONCAT(n, '😀')"},
		"composite": {
			"e ENUM('z', 'a'), `a``b` TIMESTAMP(3), d DECIMAL(30, 2), PRIMARY KEY (e, d, `a``b`)",
			"1 + (n > 550), '2024-01-01' + INTERVAL n SECOND, n % 7 - 3.5",
		},
		"other columns": {
			"k INT PRIMARY KEY, a FLOAT, b BIT(9), c INT(9) ZEROFILL, d TIME(2), e DATE, f BLOB, g TEXT CHARSET utf16, " +
				"h JSON, i SET('a'), j YEAR, l POINT, m CHAR(5), v INT AS (k + 1) INVISIBLE",
			"n, 0.1, 300, n, '-1:2:3.4', NULL, x'ff00', 'é', JSON_ARRAY(1.50, 1e0, NOW()), 'a', 2020, POINT(1, 2), 'a '",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			x := newOutbox(t, sandbox.SharedMySQL(t), "n INT, published_at TIMESTAMP NULL, "+c.columns, outbox.Policy{
				Action: outbox.Mark, Retention: time.Hour, Archive: catalog.TableName{Schema: "{schema}", Name: "old"},
			})
			x.exec("CREATE TABLE old LIKE o", "INSERT INTO o "+fmt.Sprintf(numbers, "n, NULL, "+c.values))
			x.markAll()
			x.expect("COUNT(published_at) FROM o", "600")
			x.exec("UPDATE o SET published_at = NOW() - INTERVAL 61 MINUTE WHERE n % 3 = 0")
			if err := x.clean(); err != nil {
				t.Fatal(err)
			}
			x.expect("COUNT(*) FROM o", "400")
			x.expect("SUM(n % 3 = 0) FROM old", "200")
		})
	}
}

//tier:long
func TestOwnColumnsMinimalImagesAndServerTimeZone(t *testing.T) {
	t.Parallel()
	server := sandbox.RunMySQL(t, sandbox.MySQLOptions{Args: []string{"--default-time-zone=+09:00"}})
	x := newOutbox(t, server, "id INT PRIMARY KEY, sent BIT DEFAULT 0, at DATETIME, touched DATETIME ON UPDATE NOW()",
		outbox.Policy{
			Action: outbox.Mark, Columns: outbox.Columns{Status: "sent", PublishedAt: "at"},
			Values:          outbox.Values{Published: "1"},
			MinimalRowImage: true,
		})
	x.exec("GRANT SESSION_VARIABLES_ADMIN ON *.* TO "+x.o.Primary.Login.User, "INSERT INTO o (id) VALUES (1)")
	x.markAll()
	x.expect("sent = 1 AND TIMESTAMPDIFF(HOUR, at, NOW()) = 0 AND touched = at FROM o", "1")
}

func TestMarkingKeepsThePrimaryKey(t *testing.T) {
	t.Parallel()
	x := newOutbox(t, sandbox.SharedMySQL(t),
		"id INT, at DATETIME ON UPDATE NOW(), published_at DATETIME, PRIMARY KEY (id, at)",
		outbox.Policy{Action: outbox.Mark})
	x.exec("INSERT INTO o (id, at) VALUES (1, '2020-01-01')")
	x.markAll()
	x.expect("CONCAT(at, ' ', published_at IS NOT NULL) FROM o", "2020-01-01 00:00:00 1")
}

func TestLockWaitTimeoutIsRetried(t *testing.T) {
	t.Parallel()
	x := newOutbox(t, sandbox.SharedMySQL(t), "id INT PRIMARY KEY", outbox.Policy{Action: outbox.Delete})
	x.exec("INSERT INTO o VALUES (1)")
	tx := must(x.db.Begin())
	defer tx.Rollback()
	must(tx.Exec("DELETE FROM o"))
	w := newWriter(x.o)
	defer w.close()
	_, err := w.withTable(t.Context(), x.o.Rules[0].Table, func(table *Table) error {
		defer tx.Rollback()
		_, err := w.exec(t.Context(), table.deleteSQL("id = 1")...)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	x.expect("COUNT(*) FROM o", "0")
}

func TestRetentionKeepsOtherRows(t *testing.T) {
	t.Parallel()
	x := newOutbox(t, sandbox.SharedMySQL(t), expiredRows,
		outbox.Policy{Action: outbox.Mark, Retention: time.Hour, Archive: catalog.TableName{Schema: "{schema}", Name: "old"}})
	x.o.Rules[0].WhenNot = map[string][]string{"kind": {"ignored"}}
	x.exec("CREATE TABLE old LIKE o", "INSERT INTO old (id) VALUES (1)", `INSERT INTO o (id, kind, status) VALUES
(1, 'a', 'PUBLISHED'), (2, 'a', 'FAILED'), (3, 'a', 'PENDING'), (4, 'ignored', 'PUBLISHED'), (5, 'a', NULL)`)
	if err := x.clean(); !strings.Contains(fmt.Sprint(err), "Duplicate entry") {
		t.Errorf("with the key already in the archive: %v", err)
	}
	x.expect("COUNT(*) FROM o", "5")
	x.exec("DELETE FROM old")
	if err := x.clean(); err != nil {
		t.Fatal(err)
	}
	x.expect("GROUP_CONCAT(id ORDER BY id) FROM o", "2,3,4,5")
}

const expiredRows = "id INT PRIMARY KEY, kind TEXT, status VARCHAR(9), published_at DATETIME DEFAULT '2020-01-01'"

func TestRetentionPassesARowThatIsAlreadyArchived(t *testing.T) {
	t.Parallel()
	x := newOutbox(t, sandbox.SharedMySQL(t), expiredRows,
		outbox.Policy{Action: outbox.Mark, Retention: time.Hour, Archive: catalog.TableName{Schema: "{schema}", Name: "old"}})
	x.exec("CREATE TABLE old LIKE o", "INSERT INTO old (id) VALUES (7)",
		"INSERT INTO o (id, status) "+fmt.Sprintf(numbers, "n, 'PUBLISHED'"))
	if err := x.clean(); !strings.Contains(fmt.Sprint(err), "Duplicate entry '7'") {
		t.Errorf("got %v", err)
	}
	x.expect("GROUP_CONCAT(id) FROM o", "7")
	x.expect("COUNT(*) FROM old", "600")
}

func TestOnlyAFullPassReadsUnmatchedRowsAgain(t *testing.T) {
	t.Parallel()
	x := newOutbox(t, sandbox.SharedMySQL(t), expiredRows, outbox.Policy{Action: outbox.Mark, Retention: 24 * time.Hour})
	x.o.Rules[0].WhenNot = map[string][]string{"kind": {"ignored"}}
	x.exec("INSERT INTO o (id, kind, status) " + fmt.Sprintf(numbers, "n, 'ignored', 'PUBLISHED'"))
	c := NewRetentionCleaner(x.o)
	sandbox.Require(t, c.cleanUntilDone(t.Context(), x.o.Rules))
	x.exec("UPDATE o SET kind = 'ours' WHERE id IN (1, 600)")
	sandbox.Require(t, c.cleanUntilDone(t.Context(), x.o.Rules))
	x.expect("GROUP_CONCAT(id) FROM o WHERE kind = 'ours'", "1")
	clear(c.lastFullScan)
	sandbox.Require(t, c.cleanUntilDone(t.Context(), x.o.Rules))
	x.expect("COUNT(*) FROM o", "598")
}

func TestCheckNamesTheRemedy(t *testing.T) {
	t.Parallel()
	const id = "id INT PRIMARY KEY"
	archive := func(name string) outbox.Policy {
		return outbox.Policy{Action: outbox.Delete, Archive: catalog.TableName{Schema: "{schema}", Name: name}}
	}
	for _, c := range []struct {
		columns string
		policy  outbox.Policy
		want    string
	}{
		{id + ", published_at DATETIME", outbox.Policy{Action: outbox.Mark, Retention: 48 * time.Hour}, "deleted after 2d"},
		{"id INT", outbox.Policy{Action: outbox.Delete}, "needs a primary key"},
		{id, outbox.Policy{Action: outbox.Mark}, "needs a status column"},
		{id + ", status TEXT", outbox.Policy{Action: outbox.Mark, Retention: time.Hour}, "retention needs a published_at"},
		{id + ", status ENUM('NEW', 'SENT')", outbox.Policy{Action: outbox.Mark}, "values.published"},
		{id + ", status CHAR(4)", outbox.Policy{Action: outbox.Mark}, "values.published"},
		{id + ", published_at INT", outbox.Policy{Action: outbox.Mark}, "DATETIME or TIMESTAMP"},
		{id, outbox.Policy{Action: outbox.Mark, Columns: outbox.Columns{Status: "state"}}, `no column "state"`},
		{id + ", published_at DATETIME DEFAULT NOW()", outbox.Policy{Action: outbox.Mark}, "look published"},
		{id + ", status CHAR(9) DEFAULT 'published'", outbox.Policy{Action: outbox.Mark}, "look published"},
		{id, archive("old"), "CREATE TABLE"},
		{id, archive("{table}"), "published again"},
		{id, outbox.Policy{Action: outbox.Delete, Archive: catalog.TableName{Schema: "other", Name: "o"}}, "config grants"},
		{id, outbox.Policy{Action: outbox.Delete, MinimalRowImage: true}, "SESSION_VARIABLES_ADMIN"},
	} {
		x := newOutbox(t, sandbox.SharedMySQL(t), c.columns, c.policy)
		if got := fmt.Sprint(Check(t.Context(), x.o.Rules, x.o.Primary)); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", c.columns, got, c.want)
		}
	}
}
