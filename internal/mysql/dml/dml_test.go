package dml_test

import (
	"strings"
	"testing"

	"outbox-relay/internal/mysql/dml"
)

func statement(text string) dml.Statement { return dml.Statement{Text: []byte(text), Schema: "app"} }

func TestWrite(t *testing.T) {
	t.Parallel()
	const columns = "(db, tbl, chunk, chunk_index, lower_boundary, upper_boundary, this_cnt, this_crc)"
	for _, c := range [][2]string{
		{"INSERT INTO t(a) VALUES (NOW(), 'f(1)')", "app.t confined"},
		{"/* INSERT INTO x */ insert low_priority ignore `a b` . `t``` SET a = 1", "a b.t` confined"},
		{"INSERT quick VALUES (1)", "app.quick confined"},
		{"INSERT INTO t SELECT a FROM o ON DUPLICATE KEY UPDATE a = VALUES(a)", "app.t confined"},
		{"LOAD DATA INFILE 'INTO TABLE x' REPLACE INTO TABLE t (`a`)", "app.t confined"},
		{"CREATE TABLE IF NOT EXISTS t SELECT 1", "app.t confined"},
		{"UPDATE t AS x SET a = (SELECT MAX(a) FROM o)", "app.t confined"},
		{"DELETE QUICK FROM t x ORDER BY a", "app.t confined"},
		{"DELETE FROM `m`.`t` /* generated */", "m.t confined all"},

		{"REPLACE INTO p.c " + columns + " SELECT /*!99997*/ COUNT(*) FROM o FORCE INDEX(`i`)", "p.c confined checksum"},
		{"UPDATE p.c SET chunk_time = '0.1', master_crc = 'a'", "p.c confined checksum"},
		{"UPDATE p.c SET chunk_time = 0.1, source_crc = 'a'", "p.c confined checksum"},
		{"DELETE FROM p.c WHERE db = 'a' AND tbl = 'b'", "p.c confined checksum"},
		{"REPLACE INTO p.c " + columns + " SELECT emit()", "p.c checksum"},
		{"UPDATE p.c SET chunk_time = 1", "p.c confined"},

		{"INSERT INTO t VALUES (emit /* */ (1))", "app.t"},
		{"INSERT INTO t VALUES (app.crc32(1))", "app.t"},
		{"INSERT INTO t VALUES (`emit`(1))", "app.t"},
		{"INSERT INTO t VALUES (1--emit(1))", "app.t"},
		{"INSERT INTO t VALUES (/*!50000 emit */(1))", "app.t"},
		{"INSERT INTO t VALUES ('cut", "app.t"},
		{"UPDATE t, o SET o.a = 1", "app.t"},
		{"UPDATE t JOIN o SET o.a = 1", "app.t"},
		{"UPDATE t x JOIN o SET o.a = 1", "app.t"},
		{"DELETE FROM t USING o AS t", "app.t"},
		{"DELETE FROM t, o USING t, o", "app.t"},

		{"DELETE t FROM t, o", "."},
		{"UPDATE (t, o) SET a = 1", "."},
		{"WITH c AS (SELECT 1) UPDATE t SET a = 1", "."},
		{"SELECT `app`.`emit`('secret')", "."},
		{"INSERT INTO 'secret'", "."},
		{"", "."},
	} {
		w := statement(c[0]).Write()
		got := []string{w.Schema + "." + w.Table}
		for i, set := range []bool{w.Confined, w.Checksum, w.DeletesAll} {
			if set {
				got = append(got, []string{"confined", "checksum", "all"}[i])
			}
		}
		if got := strings.Join(got, " "); got != c[1] {
			t.Errorf("%s: got %q, want %q", c[0], got, c[1])
		}
	}
}

func TestIsInsert(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]bool{
		"/* app */ insert into t values (1)":   true,
		"REPLACE t SET a = 1":                  true,
		"LOAD DATA INFILE 'f' INTO TABLE t":    true,
		"UPDATE t SET a = INSERT(a, 1, 1, '')": false,
		"DELETE FROM t":                        false,
	} {
		if got := statement(text).IsInsert(); got != want {
			t.Errorf("%s: got %t", text, got)
		}
	}
}

func TestInsertsNothing(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]bool{
		"DROP /*!40005 TEMPORARY */ TABLE IF EXISTS `t`": true,
		"CREATE TEMPORARY TABLE t (a INT)":               true,
		"TRUNCATE TABLE t":                               true,
		"CREATE TEMPORARY TABLE t SELECT emit()":         false,
		"/* TRUNCATE */ DELETE FROM t":                   false,
	} {
		if got := statement(text).InsertsNothing(); got != want {
			t.Errorf("%s: got %t", text, got)
		}
	}
}
