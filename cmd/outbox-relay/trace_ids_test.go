package main

import (
	"fmt"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

// The table o keeps its rows. The table d has other columns, deletes its rows at once, and uses LogAppendTime.
//
//tier:long
func TestTraceAndWatchAnswerForTwoDifferentTables(t *testing.T) {
	t.Parallel()
	m, k := sandbox.SharedMySQL(t), sandbox.SharedKafka(t)
	db, created := m.NewDatabase(t), k.NewTopic(t, 1, nil)
	appended := k.NewTopic(t, 1, map[string]string{"message.timestamp.type": "LogAppendTime"})
	exec := func(statements ...string) {
		for _, statement := range statements {
			mysqlExec(t, m, strings.ReplaceAll(statement, "$", db))
		}
	}
	exec(`CREATE TABLE $.o (id BIGINT AUTO_INCREMENT PRIMARY KEY, aggregate_type CHAR(9) DEFAULT 'order',
		aggregate_id CHAR(9), event_type CHAR(9) DEFAULT 'Made', payload JSON, idempotency_key VARBINARY(128) UNIQUE)`,
		`CREATE TABLE $.d (id CHAR(36) PRIMARY KEY, aggregatetype CHAR(99), aggregateid CHAR(9), type CHAR(9), payload JSON)`)
	s := newSite(t, fmt.Sprintf("source: {address: %q, user: relay, password: relay, start: latest}\n"+
		"kafka: {brokers: [%q]}\ntables: [{table: %s.o, topic: %s}, "+
		"{table: %[3]s.d, preset: debezium, debezium: {topic_replacement: %[5]s}}]\n",
		m.Addr(), k.Addrs()[0], db, created, appended))
	s.exits(0, "run", "--until-caught-up")
	const key, event = "94f3df4c-7487-49ce-997c-b6d994a8453d", "0199c0de-0000-7000-8000-00000000ab00"
	exec("INSERT INTO $.o (aggregate_id, payload, idempotency_key) VALUES ('471100', '1', '"+key+"'), ('8', '2', '1')",
		"INSERT INTO $.d VALUES ('"+event+"', 'bill', '471100', 'Made', '{}')", "DELETE FROM $.d")
	s.exits(0, "run", "--until-caught-up")

	const inTable, inBinlog = ".o id 1, from the table", ".d id " + event + ", from the binlog"
	out := s.exits(0, "trace", "1")
	holds(t, out, []string{inTable, "commit  not read", "(CreateTime)"})
	wantCount(t, out, "\nstatus  ", 1) // row 2 has 1 as its idempotency key
	holds(t, s.exits(0, "trace", "1", "--since", "1h"), []string{inTable, "\ncommit  2", "(CreateTime): the commit time"})
	holds(t, s.exits(0, "trace", key), []string{"a value of idempotency_key", inTable})
	holds(t, s.exits(0, "trace", event), []string{inBinlog, "\ncommit  2", "(LogAppendTime)"})
	holds(t, s.exits(0, "trace", "471100"), []string{inTable, inBinlog})
	holds(t, s.exits(0, "trace", "471100", "--column", "aggregateid"), []string{inBinlog})
	holds(t, s.exits(6, "trace", "471100", "--column", "absent", "--json"), []string{"no table has the column"})

	watch := func(table string, flags ...string) string {
		return s.exits(0, append([]string{"watch", db + table, "--id", "header:id", "--id-column", "id"}, flags...)...)
	}
	holds(t, watch(".o"), []string{"topics     " + created + "\n",
		"late       not measurable", "delay      not measurable"})
	holds(t, watch(".o", "--json"), []string{`"late":null`})
	holds(t, watch(".d"), []string{"topics     " + appended + "\n", "delay      p50"})

	// Only the table has these rows, and aggregate_id has no index.
	mysqlExec(t, m, "SET sql_log_bin = 0", strings.ReplaceAll(`INSERT INTO $.o (aggregate_id, payload)
		WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 150)
		SELECT IF(a.i + b.i = 2, 'hidden', 'other'), '1' FROM n a, n b`, "$", db), "ANALYZE TABLE "+db+".o",
		"SET sql_log_bin = 1")
	holds(t, s.exits(6, "trace", "hidden"), []string{"not all rows could be searched", "add --column aggregate_id"})
	holds(t, s.exits(1, "trace", "hidden", "--column", "aggregate_id"), []string{"from the table"})
	holds(t, s.exits(0, "trace", "471100"), []string{".o id 1, from the binlog", inBinlog})
	holds(t, s.exits(0, "trace", key), []string{inTable})

	// Poll mode does not read the binlog, so only Kafka has the key.
	holds(t, s.exits(0, "trace", "471100", "--table", db+".d", "--set", "source.mode=poll",
		"--set", "tables.0.after_publish.action=delete", "--set", "tables.1.after_publish.action=delete"),
		[]string{"as its key is in topic " + appended})
}
