package main

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// TestTranslationPublishesWhatDebeziumDoes gives the same files to Kafka Connect and to from-debezium. One connector
// has two routers. The other takes its converters from the worker, and misspells the case of its table.
//
//tier:slow
func TestTranslationPublishesWhatDebeziumDoes(t *testing.T) {
	t.Parallel()
	const rows, router = 12, "io.debezium.transforms.outbox.EventRouter"
	// Debezium parses all DDL on its server, so it cannot share one.
	m, k, s := sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.SharedKafka(t), newSite(t, "")
	mysqlExec(t, m, "CREATE DATABASE shop")
	mysqlExec(t, m, "CREATE USER dbz IDENTIFIED BY 'dbz'")
	mysqlExec(t, m, "GRANT ALL ON *.* TO dbz")
	tables := []string{"orders", "bills", "Outbox"}
	var topics []string
	for _, table := range tables {
		topics = append(topics, k.NewTopic(t, 6, nil))
		mysqlExec(t, m, "CREATE TABLE shop."+table+" (id CHAR(36) PRIMARY KEY, aggregatetype VARCHAR(255) NOT NULL, "+
			"aggregateid VARCHAR(255) NOT NULL, payload JSON)")
	}
	insert := func(table, id, key string) {
		mysqlExec(t, m, fmt.Sprintf(`INSERT INTO shop.%s VALUES ('%s', 'Order', '%s', '{"né": 1.5}')`, table, id, key))
	}
	for _, table := range tables {
		insert(table, "existing", "k")
	}
	start := query(t, m, "SELECT @@global.gtid_executed")

	host, port, _ := strings.Cut(m.Addr(), ":")
	properties := func(name string, lines ...string) string { return s.write(name, strings.Join(lines, "\n")) }
	connector := func(name string, lines ...string) string {
		return properties(name, append(lines, "name="+name, "topic.prefix="+name,
			"connector.class=io.debezium.connector.mysql.MySqlConnector", "include.schema.changes=false",
			"database.hostname="+host, "database.port="+port, "database.user=dbz", "database.password=dbz",
			"driver.connectionTimeZone=UTC", "snapshot.locking.mode=none",
			"schema.history.internal=io.debezium.relational.history.MemorySchemaHistory")...)
	}
	const text, json = "org.apache.kafka.connect.storage.StringConverter", "org.apache.kafka.connect.json.JsonConverter"
	const matches = "org.apache.kafka.connect.transforms.predicates.TopicNameMatches"
	worker := properties("worker", "bootstrap.servers="+k.Addrs()[0], "key.converter="+json, "value.converter="+json,
		"offset.storage.file.filename="+s.dir+"/offsets", "listeners=http://127.0.0.1:0", "plugin.discovery=service_load")
	connectors := []string{
		connector("routers", "database.server.id=701", "table.include.list=shop.(orders|bills)",
			"key.converter="+text, "value.converter="+text, "transforms=a,b", "predicates=a,b",
			"transforms.a.type="+router, "transforms.a.predicate=a", "transforms.a.route.topic.replacement="+topics[0],
			"transforms.b.type="+router, "transforms.b.predicate=b", "transforms.b.route.topic.replacement="+topics[1],
			"predicates.a.type="+matches, `predicates.a.pattern=.*\\.orders`,
			"predicates.b.type="+matches, `predicates.b.pattern=.*\\.bills`),
		connector("inherits", "database.server.id=702", "table.include.list=SHOP.outbox",
			"transforms=a", "transforms.a.type="+router, "transforms.a.route.topic.replacement="+topics[2],
			"key.converter.schemas.enable=false", "transforms.a.table.field.event.payload.id=id"), // both are ignored
	}
	ctx := startConnect(t, worker, connectors)
	recordsByWriter(ctx, t, k, topics, len(tables)) // the snapshots have their positions
	for _, table := range tables {
		for i := range rows {
			insert(table, fmt.Sprint(table, i), fmt.Sprint("key-", i))
		}
	}
	for _, file := range connectors {
		c := s.start("config", "from-debezium", file, "--worker", worker)
		if c.wait() != 0 {
			t.Fatal(c.err.String())
		}
		c = s.start("run", "--until-caught-up", "--config", s.write("translated.yaml", c.out.String()),
			"--set", "source.password_file="+s.write("password", "dbz"), "--set", "source.start="+start,
			"--set", "checkpoint.path="+file+".checkpoint", "--set", "http.address=127.0.0.1:0")
		select {
		case <-c.Exited():
		case <-ctx.Done():
		}
		if c.wait() != 0 {
			t.Fatal(c.err.String())
		}
	}
	debezium, relay := recordsByWriter(ctx, t, k, topics, len(tables)*(1+2*rows))
	if diff := cmp.Diff(debezium, relay); diff != "" || len(relay) != len(tables)*rows {
		t.Errorf("%d records, -Debezium +relay\n%s", len(relay), diff)
	}
}

// startConnect runs Kafka Connect for the rest of the test. The context ends when Connect does, or takes too long.
func startConnect(t *testing.T, worker string, connectors []string) context.Context {
	cmd, err := sandbox.ConnectCommand(t.Context(), func(s string) { t.Log(s) }, worker, connectors[0])
	sandbox.Require(t, err)
	var log sandbox.Buffer
	cmd.Args, cmd.Env = append(cmd.Args, connectors[1:]...), append(cmd.Environ(), "_JAVA_OPTIONS=-XX:TieredStopAtLevel=1")
	cmd.Stdout, cmd.Stderr = &log, &log
	connect := sandbox.RunProcess(t, cmd)
	ctx, cancel := context.WithTimeout(context.Background(), 6*time.Minute)
	go func() { // ends with Connect
		<-connect.Exited()
		cancel()
	}()
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(log.String())
		}
	})
	return ctx
}

// recordsByWriter waits for n records. It returns those of new rows, without the headers that differ by design.
func recordsByWriter(
	ctx context.Context, t *testing.T, k *sandbox.Kafka, topics []string, n int,
) (debezium, relay map[string]bool) {
	debezium, relay = map[string]bool{}, map[string]bool{}
	o := relaytest.ConsumeOptions{Brokers: k.Addrs(), Topics: topics, Follow: true}
	err := relaytest.Consume(ctx, o, func(m relaytest.Message) error {
		writer, record := debezium, fmt.Sprintf("%s/%d %q %q", m.Topic, m.Partition, m.Key, m.Value)
		for _, h := range m.Headers {
			switch h.Key {
			case "outbox-relay-position":
				writer = relay
			case "__debezium.context.runId":
			default:
				record += fmt.Sprintf(" %s=%q", h.Key, h.Value)
			}
		}
		if writer[record] = true; len(debezium)+len(relay) >= n {
			return relaytest.ErrStop
		}
		return nil
	})
	if err != nil || len(debezium)+len(relay) < n {
		t.Fatalf("%d records from Debezium and %d from the relay: %v", len(debezium), len(relay), err)
	}
	maps.DeleteFunc(debezium, func(record string, _ bool) bool { return strings.HasSuffix(record, `id="existing"`) })
	return debezium, relay
}
