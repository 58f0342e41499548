package catalog_test

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/testkit/sandbox"
)

const createOutbox = `CREATE TABLE d.o (
	id BIGINT NOT NULL AUTO_INCREMENT,
	shard DECIMAL(4,0) ZEROFILL NOT NULL,
	status VARCHAR(9) DEFAULT 'it''s',
	raw VARBINARY(4) DEFAULT 'NEW',
	flag BIT(2) DEFAULT b'10',
	kind ENUM('a zerofill'),
	created DATETIME DEFAULT CURRENT_TIMESTAMP,
	changed DATETIME(6) ON UPDATE CURRENT_TIMESTAMP(6),
	size DOUBLE AS (LENGTH(status)) STORED,
	PRIMARY KEY (shard, id), FULLTEXT Words (status), KEY pending (status, raw), UNIQUE by_id (id)
) COLLATE utf8mb4_bin`

var outbox = catalog.TableName{Schema: "d", Name: "o"}

//tier:long
func TestDescribe(t *testing.T) {
	t.Parallel()
	for _, version := range []string{"5.7", "8.4", "mariadb-11.8"} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			s := server{sandbox.RunMySQL(t, sandbox.MySQLOptions{Version: version})}
			sandbox.Require(t, s.Exec(t.Context(), "CREATE DATABASE d", createOutbox))
			t.Run("columns", s.testColumns)
			t.Run("indexes", s.testIndexes)
			t.Run("column grants", s.testColumnGrants)
			t.Run("missing or denied", s.testMissingOrDenied)
			t.Run("waiting migration", s.testWaitingMigration)
		})
	}
}

type server struct{ *sandbox.MySQL }

// connect logs in as a new user with one grant.
func (s server) connect(t *testing.T, user, grant string) *mysqlconn.Conn {
	t.Helper()
	sandbox.Require(t, s.Exec(t.Context(), "CREATE USER "+user, "GRANT "+grant+" TO "+user))
	c, err := mysqlconn.Dial(t.Context(), mysqlconn.Login{Address: s.Addr(), User: user, Timeout: time.Minute})
	sandbox.Require(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

func describe(t *testing.T, c *mysqlconn.Conn) *catalog.Table {
	t.Helper()
	table, err := catalog.Describe(t.Context(), c, time.Minute, outbox)
	sandbox.Require(t, err)
	return table
}

func (s server) testColumns(t *testing.T) {
	table := describe(t, s.connect(t, "column_reader", "SELECT ON d.o"))
	const bin = "utf8mb4_bin"
	for name, want := range map[string]catalog.Column{
		"shard":   {DataType: "decimal", FullType: "decimal(4,0) unsigned zerofill", Indexed: true},
		"STATUS":  {DataType: "varchar", FullType: "varchar(9)", CollationName: bin, Default: "it's", Indexed: true},
		"raw":     {DataType: "varbinary", FullType: "varbinary(4)", Default: "NEW"},
		"flag":    {DataType: "bit", FullType: "bit(2)", Default: "2"},
		"kind":    {DataType: "enum", FullType: "enum('a zerofill')", CollationName: bin},
		"changed": {DataType: "datetime", FullType: "datetime(6)", OnUpdate: true},
	} {
		got := *table.Column(name)
		got.Column = event.Column{}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s = %+v, want %+v", name, got, want)
		}
	}
	for name, want := range map[string]event.Display{"shard": {Width: 4}, "kind": {}, "size": {}} {
		if got := table.Column(name).Display; got != want {
			t.Errorf("%s is displayed as %+v, want %+v", name, got, want)
		}
	}
	if c := table.Column("id"); !c.AutoIncrement || c.DataType != "bigint" || c.Type != event.ColumnLongLong {
		t.Errorf("id = %+v, want an AUTO_INCREMENT BIGINT", c)
	}
	if c := table.Column("created"); c.Generated || c.OnUpdate || c.Default == "" {
		t.Errorf("created = %+v, want only a default", c)
	}
	if c := table.Column("size"); !c.Generated || !strings.Contains(c.Expression, "`status`") {
		t.Errorf("size = %+v, want it generated from status", c)
	}
}

func (s server) testIndexes(t *testing.T) {
	c := s.connect(t, "index_reader", "SELECT ON d.o")
	want := []catalog.Index{
		{Name: "PRIMARY", Columns: []string{"shard", "id"}, Unique: true, Visible: true, BTree: true},
		{Name: "by_id", Columns: []string{"id"}, Unique: true, Visible: true, BTree: true},
		{Name: "pending", Columns: []string{"status", "raw"}, Visible: c.MySQL57(), BTree: true},
		{Name: "Words", Columns: []string{"status"}, Visible: true},
	}
	switch {
	case c.MariaDB():
		sandbox.Require(t, s.Exec(t.Context(), "ALTER TABLE d.o ALTER INDEX pending IGNORED"))
	case !c.MySQL57():
		sandbox.Require(t, s.Exec(t.Context(),
			"ALTER TABLE d.o ALTER INDEX pending INVISIBLE", "CREATE INDEX x ON d.o ((shard + 1), raw)"))
		want = append(want, catalog.Index{Name: "x", Columns: []string{"", "raw"}, Visible: true, BTree: true})
	}
	table := describe(t, c)
	if !reflect.DeepEqual(table.Indexes, want) {
		t.Errorf("indexes = %+v, want %+v", table.Indexes, want)
	}
	if !table.BeginsIndex("Status") || table.BeginsIndex("raw") {
		t.Error("want status to begin an index, and raw none")
	}
}

func (s server) testColumnGrants(t *testing.T) {
	table := describe(t, s.connect(t, "narrow", "SELECT (id, shard), UPDATE (status) ON d.o"))
	var names []string
	for _, c := range table.EventColumns() {
		names = append(names, c.Name)
	}
	if !slices.Equal(names, []string{"id", "shard", "status"}) {
		t.Errorf("columns = %v, want the granted ones", names)
	}
	if key := table.PrimaryKey(); !slices.Equal(key, []string{"shard", "id"}) {
		t.Errorf("primary key = %v, want shard and id", key)
	}
}

func (s server) testMissingOrDenied(t *testing.T) {
	c := s.connect(t, "elsewhere", "SELECT ON other.*")
	sandbox.Require(t, s.Exec(t.Context(), "CREATE DATABASE other"))
	for name, expected := range map[catalog.TableName]func(error) bool{
		outbox:                       mysqlconn.TableDenied,
		{Schema: "other", Name: "o"}: mysqlconn.TableMissing,
	} {
		if _, err := catalog.Describe(t.Context(), c, time.Minute, name); !expected(err) {
			t.Errorf("Describe(%s) returned the wrong error: %v", name, err)
		}
		if table, err := catalog.Find(t.Context(), c, time.Minute, name); table != nil || err != nil {
			t.Errorf("Find(%s) = %v, %v, want neither", name, table, err)
		}
	}
}

// A snapshot describes a table under its metadata lock, for which a migration may be waiting.
func (s server) testWaitingMigration(t *testing.T) {
	c := s.connect(t, "snapshotter", "SELECT, PROCESS ON *.*")
	query := func(statement string) string {
		value, err := c.Query(t.Context(), time.Minute, statement)
		sandbox.Require(t, err)
		return value
	}
	query("START TRANSACTION READ ONLY")
	query("SELECT 1 FROM d.o LIMIT 0")
	altered := make(chan error, 1)
	go func() { altered <- s.Exec(t.Context(), "ALTER TABLE d.o ADD later INT") }()
	sandbox.Eventually(t, "the migration waits", func() bool {
		return query("SELECT 1 FROM information_schema.PROCESSLIST WHERE STATE LIKE '%metadata lock'") != ""
	})
	if table := describe(t, c); table.Column("later") != nil || table.PrimaryKey() == nil {
		t.Errorf("table = %+v, want the old definition", table)
	}
	query("COMMIT")
	sandbox.Require(t, <-altered)
	if describe(t, c).Column("later") == nil {
		t.Error("the new column is missing")
	}
}
