package languages

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

// generator returns the arguments of a command that prints a configuration for the table s.name.events.
type generator func(s *shop, m *sandbox.MySQL) []string

var generators = map[string]generator{
	"init":       initArguments,
	"production": func(s *shop, m *sandbox.MySQL) []string { return append(initArguments(s, m), "--production") },
	"debezium": func(s *shop, m *sandbox.MySQL) []string {
		host, port, _ := strings.Cut(m.Addr(), ":")
		text := fmt.Sprintf(connector, s.name, host, port, s.kafka.Addrs()[0])
		sandbox.Require(s.t, os.WriteFile(filepath.Join(s.dir, "connector.properties"), []byte(text), 0o600))
		return []string{"config", "from-debezium", "connector.properties"}
	},
}

func initArguments(s *shop, m *sandbox.MySQL) []string {
	url := "mysql://relay:relay@" + m.Addr()
	return []string{"init", s.name + ".events", "--mysql", url, "--brokers", s.kafka.Addrs()[0]}
}

const connector = `name=%[1]s
connector.class=io.debezium.connector.mysql.MySqlConnector
database.hostname=%[2]s
database.port=%[3]s
database.user=relay
database.password=${env:MYSQL_PASSWORD}
topic.prefix=shop
table.include.list=%[1]s.events
transforms=outbox
transforms.outbox.type=io.debezium.transforms.outbox.EventRouter
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
producer.override.bootstrap.servers=%[4]s
`

// readRecords reads a number of records with kafka-python. It fails if a package for LZ4 has been installed, because
// the test would then prove nothing.
const readRecords = `
import itertools, sys, kafka, kafka.codec
assert not kafka.codec.has_lz4()
broker, topic, count = sys.argv[1], sys.argv[2], int(sys.argv[3])
records = kafka.KafkaConsumer(topic, bootstrap_servers=broker, auto_offset_reset="earliest", consumer_timeout_ms=120000)
assert len(list(itertools.islice(records, count))) == count
`

// readWithoutCodecs publishes rows that are large enough to be compressed, with a generated configuration, and reads
// them with a client that has no optional codecs.
func readWithoutCodecs(t *testing.T, m *sandbox.MySQL, arguments generator) {
	const rows = 20
	s := newShop(t, m, python)
	topic := "outbox.event." + s.name
	sandbox.Require(t, s.kafka.CreateTopic(t.Context(), topic, 1, 0, nil))
	sandbox.Require(t, m.Exec(t.Context(), "CREATE TABLE "+s.name+".events (id CHAR(36) PRIMARY KEY, "+
		"aggregatetype VARCHAR(64) NOT NULL, aggregateid VARCHAR(64) NOT NULL, type VARCHAR(64), payload JSON)"))

	generate := s.relay(arguments(s, m)...)
	generate.Stderr = t.Output()
	file, err := generate.Output()
	sandbox.Require(t, err)
	sandbox.Require(t, os.WriteFile(filepath.Join(s.dir, "outbox-relay.yaml"), file, 0o600))

	for range rows {
		_, err := s.db.Exec("INSERT INTO events VALUES (UUID(), ?, 'a', 'E', JSON_OBJECT('a', REPEAT('b', 5000)))", s.name)
		sandbox.Require(t, err)
	}
	relay := s.relay("run", "--until-caught-up", "--timeout", "5m", "--set=source.start=snapshot",
		"--set=checkpoint.store=file", "--set=checkpoint.path=checkpoint", "--set=http.address=127.0.0.1:0")
	relay.Env = append(os.Environ(), "MYSQL_PASSWORD=relay")
	run(t, relay)

	run(t, shell(python.dir(), fmt.Sprintf(`.venv/bin/python -c "$SCRIPT" %s %s %d`, s.kafka.Addrs()[0], topic, rows),
		"SCRIPT="+readRecords))
}
