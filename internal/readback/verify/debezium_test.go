//tier:long

package verify_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

// A relay without the position header stands in for Debezium. The tests of the command run the real one.
func TestDebeziumsRecordsAreComparedWithoutACheckpoint(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{table: "events"})
	s.topic = s.broker.NewTopic(t, 6, nil)
	configure := func(options string) {
		s.rule = "preset: debezium, debezium: {topic_prefix: shop, topic_replacement: $TOPIC, " + options + "}"
	}
	const right = "key_converter: string, value_converter: string"
	insert := func(id int) {
		s.sql(fmt.Sprintf(`INSERT INTO events VALUES (%d, 'Order', 'key-%[1]d', '{"n": %[1]d}')`, id))
	}
	s.sql("CREATE TABLE events (id INT PRIMARY KEY, aggregatetype TEXT, aggregateid TEXT, payload JSON)")
	configure(right + ", position_header: false")
	s.relay()
	compare := []string{"verify", "--debezium", "--until", "0s"}
	s.prints(6, "no row was compared", compare...)
	for id := range 8 {
		insert(id)
	}
	s.sql("DELETE FROM events WHERE id < 4")
	s.relay()
	s.must(os.Remove(s.checkpointPath()))
	s.must(os.Remove(s.checkpointPath() + ".backup"))

	configure(right)
	s.verify(0, "8 delivered", compare[1:]...)
	s.prints(1, "the partition differs", append(compare, "--set", "kafka.partitioner=crc32")...)
	s.prints(64, "needs an end time", "verify", "--debezium")
	s.prints(64, "leave out --repair", append(compare, "--repair", "--since", "1h")...)
	for options, want := range map[string]string{
		"key_converter: json, value_converter: string": `Debezium's is "key-1" and the relay's would be "\"key-1\""`,
		"key_converter: string, value_converter: json": "the value differs",
		right + ", context_headers: false":             "and the relay's would be [id]",
	} {
		configure(options)
		if out, _ := s.run(1, compare...); !strings.Contains(out, want) || strings.Contains(out, "--repair") {
			t.Errorf("with %s it must print %q, and offer no repair:\n%s", options, want, out)
		}
	}

	configure(right)
	s.relay()
	insert(8)
	s.relay() // its record is not Debezium's
	s.verify(1, "8 delivered, 8:missing", compare[1:]...)
}

// Only Debezium's offset tells the translation that a server has no GTIDs, and the comparison comes before that step.
func TestDebeziumsRecordsAreComparedWithoutGTIDs(t *testing.T) {
	t.Parallel()
	s := newSystem(t, setup{table: "events", mysql: sandbox.MySQLNoGTIDs.Shared(t), source: ", position: file"})
	s.rule = "preset: debezium, debezium: {topic_prefix: shop, topic_replacement: $TOPIC, key_converter: string, " +
		"value_converter: string, position_header: false}"
	s.sql("CREATE TABLE events (id INT PRIMARY KEY, aggregatetype TEXT, aggregateid TEXT, payload JSON)")
	s.relay()
	s.sql("INSERT INTO events VALUES (1, 'Order', 'key', '{}')")
	s.relay()
	s.source = ""
	s.verify(0, "1 delivered", "--debezium", "--until", "0s")
}
