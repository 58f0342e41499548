package main

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

// The command of the migration steps runs beside Kafka Connect, before the relay has ever run.
//
//tier:slow
func TestVerifyBesideRealDebezium(t *testing.T) {
	t.Parallel()
	const rows, text = 20, "org.apache.kafka.connect.storage.StringConverter"
	m, k, s := sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.SharedKafka(t), newSite(t, "")
	topic := k.NewTopic(t, 6, nil)
	mysqlExec(t, m, "CREATE DATABASE shop", "CREATE USER dbz IDENTIFIED BY 'dbz'", "GRANT ALL ON *.* TO dbz",
		"CREATE TABLE shop.outbox (id CHAR(36) PRIMARY KEY, aggregatetype TEXT, aggregateid TEXT, type TEXT, payload JSON)",
		`INSERT INTO shop.outbox VALUES ('existing', 'Order', 'k', 'Placed', '1')`)
	host, port, _ := strings.Cut(m.Addr(), ":")
	properties := func(name string, lines ...string) string { return s.write(name, strings.Join(lines, "\n")) }
	worker := properties("worker", "bootstrap.servers="+k.Addrs()[0], "key.converter="+text, "value.converter="+text,
		"offset.storage.file.filename="+s.dir+"/offsets", "listeners=http://127.0.0.1:0", "plugin.discovery=service_load")
	connector := properties("connector", "name=shop", "topic.prefix=shop", "database.server.id=703",
		"connector.class=io.debezium.connector.mysql.MySqlConnector", "include.schema.changes=false",
		"database.hostname="+host, "database.port="+port, "database.user=dbz", "database.password=dbz",
		"driver.connectionTimeZone=UTC", "snapshot.locking.mode=none", "table.include.list=shop.outbox",
		"schema.history.internal=io.debezium.relational.history.MemorySchemaHistory",
		"transforms=a", "transforms.a.type=io.debezium.transforms.outbox.EventRouter",
		"transforms.a.route.topic.replacement="+topic, "transforms.a.table.fields.additional.placement=type:header")
	ctx := startConnect(t, worker, []string{connector})
	recordsByWriter(ctx, t, k, []string{topic}, 1) // the snapshot has its position
	for i := range rows {
		mysqlExec(t, m, fmt.Sprintf(`INSERT INTO shop.outbox VALUES ('%d', 'Order', 'key-%[1]d', 'Placed', '{"n": 1.0}')`, i),
			"DELETE FROM shop.outbox")
	}
	recordsByWriter(ctx, t, k, []string{topic}, 1+rows)

	printed := regexp.MustCompile(`(verify --debezium .*)`).FindStringSubmatch(readPage(t, "docs/adopt/debezium.md"))
	verify := func(code int, converters ...string) string {
		c := s.start(append([]string{"config", "from-debezium", connector}, converters...)...)
		if c.wait() != 0 {
			t.Fatal(c.err.String())
		}
		out := s.exits(code, append(strings.Fields(printed[1]), "--until=0s", // Debezium is known to have caught up
			"--config", s.write("translated.yaml", c.out.String()), "--set", "kafka.brokers="+k.Addrs()[0],
			"--set", "source.password_file="+s.write("password", "dbz"))...)
		t.Log(out)
		return out
	}
	holds(t, verify(0, "--worker", worker), []string{fmt.Sprint("delivered      ", 1+rows)})
	holds(t, verify(1, "--key-converter=json", "--value-converter=string"), []string{
		`the key differs: Debezium's is "key-1" and the relay's would be "\"key-1\""`, fmt.Sprint("different      ", 1+rows),
	})
}
