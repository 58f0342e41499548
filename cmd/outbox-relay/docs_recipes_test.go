package main

import (
	"encoding/json"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

// dryRunOf returns the records under the first rule of a page, with a database in place of shop.
func dryRunOf(t *testing.T, m *sandbox.MySQL, page, database string) (records string) {
	t.Helper()
	rules := strings.ReplaceAll(codeBlocks(page, "yaml")[0], "table: shop.", "table: "+database+".")
	s := newSite(t, "source: {address: '"+m.Addr()+"', user: root, start: snapshot}\n"+rules)

	c := s.start("run", "--dry-run", "--until-caught-up")
	if code := c.wait(); code != 0 {
		t.Fatalf("exit code %d:\n%s", code, c.err.String())
	}
	return c.out.String()
}

func TestTheReadmesRowBecomesItsRecord(t *testing.T) {
	t.Parallel()
	m, readme := sandbox.SharedMySQL(t), readPage(t, "README.md")
	database := m.NewDatabase(t)
	table := codeBlocks(readPage(t, "docs/build/table.md"), "sql")[0]
	mysqlExec(t, m, "USE "+database, table, codeBlocks(readme, "sql")[0])

	var record struct {
		Topic, Key, Value string
		Headers           [][]string
	}
	sandbox.Require(t, json.Unmarshal([]byte(dryRunOf(t, m, readme, database)), &record))

	want := "topic    " + record.Topic + "\nkey      " + record.Key + "\nvalue    " + record.Value + "\nheaders  "
	for _, header := range record.Headers[:len(record.Headers)-1] { // the last is the position
		want += strings.Join(header, ":") + ","
	}
	holds(t, readme, []string{want + "…\n"})
}

func TestTheManualsConstraintsRefuseBadRows(t *testing.T) {
	t.Parallel()
	m, page := sandbox.SharedMySQL(t), readPage(t, "docs/build/table.md")
	if m.MariaDB() || strings.HasPrefix(m.Version(), "5.") {
		t.Skip("the recipe is for MySQL 8.0.16 and later")
	}
	database, statements := m.NewDatabase(t), codeBlocks(page, "sql")
	table, constraints := statements[0], statements[2]
	mysqlExec(t, m, "USE "+database, table, constraints)

	accepted := 0
	for _, row := range []struct{ headers, payload, refusedBy string }{
		{"NULL", "'{}'", ""},
		{"'null'", "'{}'", ""},
		{"'[]'", "'{}'", ""},
		{`'{"source": "shop"}'`, "'{}'", ""},
		{"JSON_QUOTE('{}')", "'{}'", "outbox_headers"},
		{"'[1]'", "'{}'", "outbox_headers"},
		{"'0'", "'{}'", "outbox_headers"},
		{"NULL", "JSON_QUOTE(REPEAT('x', 980000))", ""},
		{"NULL", "JSON_QUOTE(REPEAT('x', 1200000))", "outbox_size"},
		{"NULL", "JSON_QUOTE(REPEAT(CHAR(1 USING utf8mb4), 200000))", "outbox_size"}, // each prints as six bytes
	} {
		into := " INTO " + database + ".outbox_events SET aggregate_type = 'order', aggregate_id = '42', " +
			"event_type = 'Placed', idempotency_key = UUID(), headers = " + row.headers + ", payload = " + row.payload
		if row.refusedBy == "" {
			mysqlExec(t, m, "INSERT"+into)
			accepted++
			continue
		}

		if err := m.Exec(t.Context(), "INSERT"+into); err == nil || !strings.Contains(err.Error(), row.refusedBy) {
			t.Errorf("%+v: got %v", row, err)
		}
		mysqlExec(t, m, "INSERT IGNORE"+into) // succeeds, and adds no row
	}

	if records := strings.Count(dryRunOf(t, m, page, database), "\n"); records != accepted {
		t.Errorf("got %d records, want %d", records, accepted)
	}
}

func TestConfigPrintChecksAFileWithoutServersOrSecrets(t *testing.T) {
	t.Parallel()
	const servers = "source: {address: db1, user: relay, password_file: absent}\nkafka: {brokers: ['k1:9092']}\n"
	for rules, code := range map[string]int{
		`[{table: a.b}]`:                                   0,
		`[{table: a.b, topik: x}]`:                         78,
		`[{table: a.b, topic: "{x|unknown}"}]`:             78,
		`[{table: a.b, topic: x}, {table: a.b, topic: y}]`: 78,
	} {
		newSite(t, servers+"tables: "+rules).exits(code, "config", "print")
	}
}
