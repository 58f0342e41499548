//tier:slow

package main

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// librdkafkaProducer sends lines of a key, a tab and a value, with the client's defaults.
const librdkafkaProducer = `
import sys, confluent_kafka
producer = confluent_kafka.Producer({"bootstrap.servers": sys.argv[1]})
for line in sys.stdin:
    key, value = line.rstrip("\n").split("\t")
    producer.produce(sys.argv[2], key=key, value=value)
sys.exit(producer.flush(120))
`

func TestThePartitionersOfRealProducersAreNamed(t *testing.T) {
	t.Parallel()
	events := orderEvents(120)
	pipe := func(s *watchSite, cmd *exec.Cmd) {
		var lines strings.Builder
		for _, e := range events {
			lines.WriteString(e.order + "\t" + e.payload() + "\n")
		}
		cmd.Stdin = strings.NewReader(lines.String())
		if out, err := cmd.CombinedOutput(); err != nil {
			s.t.Fatalf("%v: %s", err, out)
		}
	}
	producers := map[string]func(*watchSite){
		"murmur2": func(s *watchSite) {
			pipe(s, exec.CommandContext(s.t.Context(), sandbox.KafkaTool(s.t, "kafka-console-producer"),
				"--bootstrap-server", s.k.Addrs()[0], "--topic", s.topic, "--reader-property", "parse.key=true"))
		},
		"crc32": func(s *watchSite) {
			pipe(s, sandbox.ConfluentPython(s.t, "-c", librdkafkaProducer, s.k.Addrs()[0], s.topic))
		},
		"fnv1a": func(s *watchSite) { s.sendEach(events, plainRecord) },
	}
	for right, produce := range producers {
		t.Run(right, func(t *testing.T) {
			s := sharedWatchSite(t, pollerColumns+"TEXT")
			s.topic = s.k.NewTopic(t, 6, nil)
			s.insertEach(events, plainRow)
			produce(s)
			rule := fmt.Sprintf(`topic: %s, key: "{aggregate_id}", value: "{payload}"`, s.topic)
			for tried := range producers {
				if tried == right {
					s.compareRule(0, rule, tried, "100 of 100 recent rows")
				} else {
					s.compareRule(1, rule, tried, "failed partition", "set kafka.partitioner: "+right+" ")
				}
			}
			s.exits(0, s.initCommand("--brokers", s.k.Addrs()[0], "--topics", s.topic)...)
		})
	}
}

// The migration steps run as printed, while an application inserts and deletes rows.
func TestATakeoverFromRealDebezium(t *testing.T) {
	t.Parallel()
	const topic, text = "outbox.event.Order", "org.apache.kafka.connect.storage.StringConverter"
	m, k := sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.RunKafka(t, sandbox.KafkaOptions{})
	s, rest := &site{t: t, dir: t.TempDir()}, sandbox.ReserveAddr(t)
	sandbox.Require(t, k.CreateTopic(t.Context(), topic, 6, 1, nil))
	mysqlExec(t, m, "CREATE DATABASE shop", "CREATE USER dbz IDENTIFIED BY 'Change/me&1'", "GRANT ALL ON *.* TO dbz",
		"CREATE TABLE shop.outbox (id CHAR(36) PRIMARY KEY, aggregatetype TEXT, aggregateid TEXT, type TEXT, payload JSON)",
		`INSERT INTO shop.outbox VALUES ('existing', 'Order', 'k', 'Placed', '1')`)
	host, port, _ := strings.Cut(m.Addr(), ":")
	properties := func(name string, lines ...string) string { return s.write(name, strings.Join(lines, "\n")) }
	worker := properties("connect-distributed.properties", "bootstrap.servers="+k.Addrs()[0], "key.converter="+text,
		"value.converter="+text, "offset.storage.file.filename="+s.dir+"/offsets", "listeners=http://"+rest,
		"plugin.discovery=service_load")
	connector := properties("connector", "name=shop", "topic.prefix=shop", "database.server.id=705",
		"connector.class=io.debezium.connector.mysql.MySqlConnector", "include.schema.changes=false",
		"database.hostname="+host, "database.port="+port, "database.user=dbz", "database.password=Change/me&1",
		"driver.connectionTimeZone=UTC", "snapshot.locking.mode=none", "table.include.list=shop.outbox",
		"schema.history.internal=io.debezium.relational.history.MemorySchemaHistory",
		"transforms=a", "transforms.a.type=io.debezium.transforms.outbox.EventRouter",
		"transforms.a.table.fields.additional.placement=type:header")
	ctx := startConnect(t, worker, []string{connector})
	recordsByWriter(ctx, t, k, []string{topic}, 1) // the snapshot has its position

	writing, stopWriting := context.WithCancel(t.Context())
	defer stopWriting()
	var writer errgroup.Group
	written := 0
	writer.Go(func() error {
		for ; backoff.Sleep(writing, 20*time.Millisecond) == nil; written++ {
			err := m.Exec(t.Context(), "BEGIN", fmt.Sprintf(
				`INSERT INTO shop.outbox VALUES ('%d', 'Order', 'key-%d', 'Placed', '{"n": %[1]d}')`, written, written%40),
				"DELETE FROM shop.outbox", "COMMIT")
			if err != nil {
				return err
			}
		}
		return nil
	})
	recordsByWriter(ctx, t, k, []string{topic}, 400)

	steps := codeBlocks(guideSection(t, "docs/adopt/debezium.md", "Migration steps"), "sh")
	local := strings.NewReplacer("connect:8083", rest, "NAME", "shop", "--until 1m", "--until 8s")
	translate := strings.Split(steps[0], "\n")[1]
	// The translation leaves the password and the checkpoint's folder to the operator.
	prepare := fmt.Sprintf("cd %s\nexport OUTBOX_RELAY__CHECKPOINT__PATH=shop.checkpoint "+
		"OUTBOX_RELAY__SOURCE__PASSWORD_FILE=%s\n", s.dir, s.write("password", "Change/me&1"))
	const awaitStop = `until curl -s http://connect:8083/connectors/NAME/status | grep 'STOPPED.*"tasks":\[]'
do sleep 1; done
`
	script := prepare + steps[0] + steps[1] + strings.Replace(steps[2], "/stop\n", "/stop\n"+awaitStop, 1) +
		strings.Replace(translate, " > ", " --offset offset.json > ", 1) +
		"\noutbox-relay check\noutbox-relay run --until-caught-up\n"
	holds(t, followGuide(t, m, k, local.Replace(script)), []string{"100 of 100 recent rows give the same record"})
	stopWriting()
	sandbox.Require(t, writer.Wait())
	followGuide(t, m, k, prepare+"outbox-relay run --until-caught-up\n")

	ids, partitions, byRelay, all := map[string]bool{}, map[string]int32{}, 0, 0
	o := relaytest.ConsumeOptions{Brokers: k.Addrs(), Topics: []string{topic}}
	sandbox.Require(t, relaytest.Consume(t.Context(), o, func(m relaytest.Message) error {
		headers := map[string]string{}
		for _, h := range m.Headers {
			headers[h.Key] = string(h.Value)
		}
		var n int
		if _, err := fmt.Sscan(headers["id"], &n); err != nil {
			return nil // the existing row
		}
		key := string(m.Key)
		if first, seen := partitions[key]; seen && first != m.Partition || key != fmt.Sprint("key-", n%40) ||
			string(m.Value) != fmt.Sprintf(`{"n":%d}`, n) || headers["type"] != "Placed" {
			t.Errorf("partition %d: %s %s %v", m.Partition, key, m.Value, headers)
		}
		ids[headers["id"]], partitions[key] = true, m.Partition
		if all++; headers["outbox-relay-position"] != "" {
			byRelay++
		}
		return nil
	}))
	t.Logf("%d rows, %d records, %d of them from the relay", written, all, byRelay)
	if len(ids) != written || byRelay == 0 {
		t.Errorf("%d of %d rows have a record", len(ids), written)
	}
}
