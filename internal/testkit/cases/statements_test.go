package cases_test

import (
	"os/exec"
	"slices"
	"strings"
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/catalog"
)

// insertRow returns an INSERT whose record is "key 1".
func insertRow(table, key string) string {
	return "INSERT INTO " + table + " (aggregate_id, payload) VALUES ('" + key + "', '1')"
}

// asStatements wraps SQL so that it is logged in statement format.
func asStatements(sql ...string) []string {
	return slices.Concat([]string{"SET binlog_format = STATEMENT"}, sql, []string{"SET binlog_format = ROW"})
}

//tier:slow
func TestPtTableChecksumDoesNotHaltARunningRelay(t *testing.T) {
	t.Parallel()
	s := newSite(t, versions[1], false)
	s.exec(outboxTable,
		"CREATE TABLE orders (state ENUM('new', 'paid'), id VARBINARY(16), note VARCHAR(9), at TIMESTAMP NULL, "+
			"total DOUBLE, doc JSON, body TEXT, PRIMARY KEY (id))",
		"INSERT INTO orders (state, id) WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 200) "+
			`SELECT 1 + i % 2, CONCAT('f(''\\', i) FROM n`, "ANALYZE TABLE orders")
	s.begin(nil, nil)
	p := s.daemon(usualTable).start()
	var want []string
	publish := func(key string) {
		s.exec(insertRow("o", key))
		want = append(want, key+" 1")
		p.await("the record "+key, func() bool { return slices.Equal(p.records(), want) })
	}
	publish("first")
	tool := s.mysql.Tool(t, "pt-table-checksum")
	for results, options := range map[string]string{
		"percona.checksums": "",
		"{db}.sums":         "--replicate={db}.sums --trim --float-precision=2",
	} {
		// --max-load would wait for the other tests on this server, and the plan check skips chunks of so small a table.
		const common = "--databases={db} --chunk-size=50 --max-load=Threads_running=1000 --no-check-plan "
		args := strings.Fields(s.fill(common + options))
		if out, err := exec.CommandContext(s.ctx, tool, args...).CombinedOutput(); err != nil {
			t.Fatalf("pt-table-checksum %s: %v\n%s", args, err, out)
		}
		if n := s.value("SELECT SUM(this_cnt) FROM " + results + " WHERE db = '{db}' AND tbl = 'orders'"); n != "200" {
			t.Errorf("%s covers %s rows, want 200", results, n)
		}
		publish("after")
	}
	p.wantExit(0, p.terminate())
}

func TestAllowedStatementTargetsHideNoOutboxRow(t *testing.T) {
	t.Parallel()
	onEachVersion(t, false, func(s *site) {
		hidden := insertRow("{db}.o", "hidden")
		s.exec(outboxTable, "CREATE TABLE stats (n INT)", "CREATE TABLE other (n INT)", "CREATE TABLE {db2}.x (n INT)",
			"CREATE VIEW stats_view AS SELECT * FROM o",
			"CREATE FUNCTION emit() RETURNS INT DETERMINISTIC BEGIN "+hidden+"; RETURN 1; END",
			"CREATE TRIGGER {db2}.emit AFTER INSERT ON {db2}.x FOR EACH ROW "+hidden,
			"GRANT TRIGGER ON {db}.stats TO relay")
		s.begin(nil, func(o *binlog.Options) {
			o.AllowStatementWrites = []catalog.TableName{
				{Schema: s.db, Name: "stats%"}, {Schema: s.db, Name: "o"}, {Schema: s.db2, Name: "x"},
			}
		})
		s.exec(asStatements("INSERT INTO stats SELECT COUNT(*) FROM o", "UPDATE stats SET n = n + 1", "DELETE FROM stats")...)
		s.exec(insertRow("o", "a"))
		s.wantRecords("a 1")
		if !strings.Contains(s.log.String(), "none of its triggers") {
			s.Errorf("no warning about triggers:\n%s", s.log)
		}

		halts := func(why string, sql ...string) {
			s.Helper()
			s.exec(asStatements(sql...)...)
			s.wantStop("statement_write", why)
			s.position = s.executed()
			s.restart()
		}
		halts("a trigger or a view", "CREATE TRIGGER emit AFTER INSERT ON stats FOR EACH ROW "+hidden,
			"INSERT INTO stats VALUES (1)")
		s.exec("DROP TRIGGER emit")
		halts("a trigger or a view", "INSERT INTO {db2}.x VALUES (1)") // the account cannot see this trigger
		halts("a trigger or a view", insertRow("stats_view", "hidden"))
		halts("the table is an outbox", hidden)
		halts("source.allow_statement_writes", "INSERT INTO other VALUES (1)")
		halts("stored function", "INSERT INTO stats VALUES (emit())")
		halts("an unknown table", "DO emit()")
		halts("several tables", "UPDATE stats, other SET other.n = 2")
		halts("too large", "INSERT INTO stats VALUES (1"+strings.Repeat(" ", 600<<10)+"+ emit()"+strings.Repeat(" ", 99)+")")
		halts("stored function", "SET sql_mode = NO_BACKSLASH_ESCAPES",
			`INSERT INTO stats VALUES (LENGTH('\') + emit() /* ' */)`)
	})
}

func TestIgnoredStatementWriteIsLoggedWithoutItsValues(t *testing.T) {
	t.Parallel()
	onEachVersion(t, true, func(s *site) {
		s.exec(outboxTable)
		s.begin(nil, func(o *binlog.Options) { o.IgnoreStatementWrites = true })
		first := s.gtidsOf(asStatements("BEGIN", insertRow("o", "secret"), insertRow("o", "secret"), "COMMIT")...)
		second := s.gtidsOf(asStatements("/* secret */ " + insertRow("`{db}`.`o`", "secret"))...)
		s.wantRecords()
		s.wantWarnings(1, "table={db}.o ", "gtid="+first+"\n")
		s.wantWarnings(1, "table={db}.o ", "gtid="+second+"\n")
		s.wantWarnings(0, "secret")
	})
}

func TestSkippedXACommitIsLogged(t *testing.T) {
	t.Parallel()
	onEachVersion(t, true, func(s *site) {
		s.exec(outboxTable, "XA START 'a'", insertRow("o", "unseen"), "XA END 'a'", "XA PREPARE 'a'")
		s.begin(nil, func(o *binlog.Options) { o.SkipUnknownXA = true })
		commit := s.gtidsOf("XA COMMIT 'a'")
		s.wantRecords()
		s.wantWarnings(1, "X'61'", "gtid="+commit+"\n")
	})
}
