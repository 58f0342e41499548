//tier:long

package cases_test

import (
	"fmt"
	"strings"
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowdiff"
)

const (
	markedTable = "CREATE TABLE o (id INT PRIMARY KEY, aggregate_id VARCHAR(64) UNIQUE, meta JSON, payload JSON, " +
		"note LONGTEXT, status ENUM('PENDING', 'PUBLISHED', 'FAILED') DEFAULT 'PENDING')"
	anObject   = "JSON_OBJECT('a', 1, 'b', REPEAT('x', 200))"
	largeValue = "JSON_QUOTE(REPEAT('x', 2000000))"
	intoMarked = " INTO o (id, aggregate_id, meta, payload) VALUES "
	newRow     = "INSERT" + intoMarked + "(1, 'k', " + anObject + ", " + anObject + ");"
	largeRow   = "INSERT" + intoMarked + "(1, 'k', NULL, " + largeValue + ");"
	markRow    = "UPDATE o SET status = 'PUBLISHED';"
	fillRow    = "UPDATE o SET payload = '7' WHERE id = 1;"
	prepareXA  = "XA END '{db}'; XA PREPARE '{db}';"
)

func together(statements string) string { return "BEGIN;" + statements + "COMMIT;" }

var updateCases = []struct{ name, sql, want string }{
	{"mark", newRow + markRow, ""},
	{"failure", newRow + "UPDATE o SET status = 'FAILED';", ""},
	{"mark in the transaction", together(newRow + markRow), ""},
	{"erasure", newRow + markRow + fillRow, ""},
	{"erasure beside an insert", newRow + together("INSERT"+intoMarked+"(2, 'l', NULL, '2');"+fillRow), ""},
	{"other column", together(newRow + "UPDATE o SET note = 'n', meta = JSON_SET(meta, '$.a', 2);"), ""},
	{"same values", together(newRow + "UPDATE o SET note = 'n', status = 'PENDING', payload = " + anObject + ";"), ""},
	{"same part", together(newRow + "UPDATE o SET note = 'n', payload = JSON_REPLACE(payload, '$.none', 2);"), ""},
	{"changed back", together(newRow + fillRow + "UPDATE o SET payload = " + anObject + ";"), ""},
	{"savepoint", together(newRow + "SAVEPOINT s;" + fillRow + "ROLLBACK TO s;"), ""},
	{"large and the same", together(largeRow+"UPDATE o SET note = 'n', payload = "+largeValue+";") + markRow, ""},
	{"large other column", together(newRow + "UPDATE o SET note = " + largeValue + ";"), ""},
	{"XA rollback", "XA START '{db}';" + newRow + fillRow + prepareXA + "XA ROLLBACK '{db}';", ""},

	{"placeholder", together(newRow + fillRow + markRow), "placeholder 1"},
	{"key of the record", together(newRow + "UPDATE o SET aggregate_id = 'l';"), "placeholder 1"},
	{"part", together(newRow + "UPDATE o SET payload = JSON_SET(payload, '$.a', 2);"), "placeholder 1"},
	{"large", together(newRow + "UPDATE o SET payload = " + largeValue + ";"), "placeholder 1"},
	{"XA", "XA START '{db}';" + newRow + fillRow + prepareXA + "XA COMMIT '{db}';", "placeholder 1"},
	{"replace", newRow + "REPLACE" + intoMarked + "(2, 'k', NULL, '2');", "new_key 2"},
	{"retry", newRow + "UPDATE o SET status = 'FAILED'; UPDATE o SET status = 'PENDING';", "pending_again 1"},
	{
		"upsert beside an insert", newRow + markRow + "INSERT" + intoMarked + "(2, 'l', NULL, '2'), (3, 'k', NULL, '3') " +
			"ON DUPLICATE KEY UPDATE payload = VALUES(payload), status = 'PENDING';", "pending_again 1",
	},
}

// watchUpdates starts a relay on a marked table. The result returns the findings since its last call.
func (s *site) watchUpdates() func() []rowlist.Entry {
	var found []rowlist.Entry
	rules := outbox.Rules{{Table: catalog.TableName{Schema: s.db, Name: "o"}, Policy: outbox.Policy{Action: outbox.Mark}}}
	s.begin(nil, func(o *binlog.Options) {
		report := func(_ gtid.GTID, more []rowlist.Entry) { found = append(found, more...) }
		o.WatchUpdates = rowdiff.New(rowdiff.Options{Rules: rules}, s.router, report).Watch
	})
	return func() []rowlist.Entry {
		found = nil
		s.records()
		return found
	}
}

func (s *site) wantFindings(name string, found []rowlist.Entry, want string) {
	s.Helper()
	var got []string
	for _, f := range found {
		got = append(got, fmt.Sprint(f.Reason, " ", f.ID))
	}
	if strings.Join(got, ", ") != want {
		s.Errorf("%s: found %q, want %q", name, got, want)
	}
}

func (s *site) script(statements string) {
	s.Helper()
	s.exec(strings.Split(strings.TrimSuffix(statements, ";"), ";")...)
}

func (s *site) runUpdateCases(settings ...string) {
	s.exec(markedTable)
	findings := s.watchUpdates()
	for _, setting := range settings {
		for _, image := range []string{"FULL", "NOBLOB", "MINIMAL"} {
			s.exec("SET "+setting, "SET binlog_row_image = "+image)
			for _, c := range updateCases {
				s.script(c.sql + "DELETE FROM o")
				s.wantFindings(c.name+", "+image+", "+setting, findings(), c.want)
			}
		}
	}
}

func TestUpdatesThatAreEventsAreFound(t *testing.T) {
	t.Parallel()
	onEachVersion(t, true, func(s *site) {
		s.runUpdateCases("binlog_row_value_options = ''",
			"binlog_row_value_options = PARTIAL_JSON, binlog_transaction_compression = ON")
	})
}

func TestUpdatesThatAreEventsAreFoundOnMariaDB(t *testing.T) {
	t.Parallel()
	mariaDB := newVersion("11.8", "mariadb-11.8")
	t.Cleanup(mariaDB.close)
	newSite(t, mariaDB, false).runUpdateCases("GLOBAL log_bin_compress = OFF", "GLOBAL log_bin_compress = ON")

	const id = "5e1f0c3a-9b7d-4c21-8a55-0d2f6b1e7c44"
	const insert = "INSERT INTO o VALUES ('" + id + "', 'k', REPEAT('x', 999), 'PENDING');"
	s := newSite(t, mariaDB, false)
	s.exec("CREATE TABLE o (id UUID PRIMARY KEY, aggregate_id TEXT, payload TEXT COMPRESSED, status VARCHAR(9)) " +
		"WITH SYSTEM VERSIONING")
	findings := s.watchUpdates()
	s.script(together(insert+markRow) + "DELETE FROM o")
	s.wantFindings("a mark and a delete", findings(), "")
	s.script(together(insert + "UPDATE o SET payload = REPEAT('y', 999);"))
	s.wantFindings("a placeholder", findings(), "placeholder "+id)
}

func TestUpdatesAreFoundBeforeAnyInsertAndInASpooledTransaction(t *testing.T) {
	t.Parallel()
	s := newSite(t, versions[0], false)
	s.script(markedTable + ";" + newRow + markRow)
	findings := s.watchUpdates()
	s.exec("UPDATE o SET status = 'PENDING'")
	s.wantFindings("before any insert", findings(), "pending_again 1")

	const rows = 3000
	s.script(together(fmt.Sprintf("SET cte_max_recursion_depth = %d; INSERT INTO o (id, aggregate_id, payload) "+
		"WITH RECURSIVE n (i) AS (SELECT 2 UNION SELECT i + 1 FROM n WHERE i <= %[1]d) "+
		"SELECT i, i, JSON_QUOTE(REPEAT('x', 999)) FROM n; UPDATE o SET payload = JSON_QUOTE(REPEAT('y', 6000));", rows)))
	found := findings()
	if len(found) != rowlist.MaxRows+1 {
		t.Fatalf("%d findings are kept", len(found))
	}
	if rest := found[rowlist.MaxRows].Rows; found[0].ID != "2" || rest != rows-rowlist.MaxRows || len(s.got) != rows {
		t.Errorf("the first is %+v, and %d are only counted; %d rows are published", found[0], rest, len(s.got))
	}
}
