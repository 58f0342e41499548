package languages

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// startMySQL starts a server with the tables and accounts of Compose and "make dev".
func startMySQL(t *testing.T) *sandbox.MySQL {
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Args: []string{"--event-scheduler=OFF"}})
	client := exec.Command(m.Tool(t, "mysql"))
	schema := read(t, repository+"/deploy/compose/shop.sql") + read(t, repository+"/examples/schema.sql")
	client.Stdin = strings.NewReader(schema)
	run(t, client)
	return m
}

func relayBinary(t *testing.T) string {
	path, err := sandbox.Relay(t.Context(), sandbox.Build{})
	sandbox.Require(t, err)
	return path
}

const configuration = `name: %[1]s
source: {address: %[2]q, user: relay, password: relay, start: snapshot}
tables:
  - table: %[1]s.outbox_events
    topic: "%[1]s.{aggregate_type}"
    headers: [{name: "*", value: "{headers}"}]
kafka: {brokers: [%[3]q]}
http: {address: "127.0.0.1:0"}
`

// shop is the database, topic and relay configuration of one test.
type shop struct {
	t     *testing.T
	name  string // of the database, the relay and the consumer group
	topic string
	db    *sql.DB
	kafka *sandbox.Kafka
	dir   string   // the relay's
	env   []string // the example's
}

func newShop(t *testing.T, m *sandbox.MySQL, e example) *shop {
	name := "shop_" + filepath.Base(t.Name())
	s := &shop{t: t, name: name, topic: name + ".order", kafka: sandbox.SharedKafka(t), dir: t.TempDir()}
	sandbox.Require(t, m.Exec(t.Context(), "CREATE DATABASE "+name))
	for _, table := range []string{"orders", "outbox_events", "invoices", "inbox_events"} {
		sandbox.Require(t, m.Exec(t.Context(), fmt.Sprintf("CREATE TABLE %s.%s LIKE shop.%[2]s", name, table)))
	}
	s.db = m.DB(t, name)
	sandbox.Require(t, s.kafka.CreateTopic(t.Context(), s.topic, 3, 0, nil))
	text := fmt.Sprintf(configuration, name, m.Addr(), s.kafka.Addrs()[0])
	sandbox.Require(t, os.WriteFile(filepath.Join(s.dir, "outbox-relay.yaml"), []byte(text), 0o600))
	s.env = []string{
		"DATABASE_URL=" + fmt.Sprintf(e.databaseURL, m.Addr(), name),
		"KAFKA_BROKERS=" + s.kafka.Addrs()[0],
		"KAFKA_TOPIC=" + s.topic,
		"KAFKA_GROUP=" + name,
	}
	return s
}

func (s *shop) relay(args ...string) *exec.Cmd {
	cmd := exec.Command(relayBinary(s.t), args...)
	cmd.Dir = s.dir
	return cmd
}

func (s *shop) count(from string) (n int) {
	s.t.Helper()
	sandbox.Require(s.t, s.db.QueryRow("SELECT COUNT(*) FROM "+from).Scan(&n))
	return n
}

// traceGroup returns what trace shows of the consumer, for the last event.
func (s *shop) traceGroup() verify.Consumer {
	s.t.Helper()
	var id string
	sandbox.Require(s.t, s.db.QueryRow("SELECT MAX(id) FROM outbox_events").Scan(&id))
	out, err := s.relay("trace", id, "--json").Output()
	sandbox.Require(s.t, err)
	var trace struct {
		Rows []struct{ Consumers []verify.Consumer }
	}
	sandbox.Require(s.t, json.Unmarshal(out, &trace))
	if len(trace.Rows) != 1 || len(trace.Rows[0].Consumers) != 1 || trace.Rows[0].Consumers[0].Group != s.name {
		s.t.Fatalf("trace does not show group %s alone: %s", s.name, out)
	}
	return trace.Rows[0].Consumers[0]
}

// records returns the number of records in the topic.
func (s *shop) records() (n int) {
	o := relaytest.ConsumeOptions{Brokers: s.kafka.Addrs(), Topics: []string{s.topic}}
	sandbox.Require(s.t, relaytest.Consume(s.t.Context(), o, func(relaytest.Message) error {
		n++
		return nil
	}))
	return n
}

// awaitOffsets waits until the consumer has committed the offsets of that many records.
func (s *shop) awaitOffsets(consumer *sandbox.Process, records int) {
	admin, err := s.kafka.Admin()
	sandbox.Require(s.t, err)
	defer admin.Close()
	await(s.t, consumer, "every offset is committed", func() bool {
		response, err := admin.ListConsumerGroupOffsets(s.name, map[string][]int32{s.topic: {0, 1, 2}})
		if err != nil {
			s.t.Log(err)
			return false
		}
		committed := 0
		for _, partition := range response.Blocks[s.topic] {
			committed += int(partition.Offset)
		}
		return committed == records
	})
}
