//tier:long

package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/sandbox"
)

func (s *watchSite) initCommand(flags ...string) []string {
	return append([]string{"init", s.table, "--mysql", "mysql://relay:relay@" + s.m.Addr()}, flags...)
}

// rule returns a configuration with one rule, which has no preset.
func (s *watchSite) rule(settings, partitioner string) string {
	return fmt.Sprintf("source: {address: %q, user: relay, start: snapshot}\nkafka: {partitioner: %s}\n"+
		"tables: [{table: %s, preset: none, %s}]\n", s.m.Addr(), partitioner, s.table, settings)
}

func (s *watchSite) useConfig(text string) {
	s.write("outbox-relay.yaml", regexp.MustCompile(`(?m)^  password: .*\n`).ReplaceAllString(text, ""))
}

// asRelay adds the settings that useConfig leaves to the site.
func (s *watchSite) asRelay(args ...string) []string {
	return append(args, "--set", "name="+relayName(s.t), "--set", "http.address="+s.http,
		"--set", "kafka.brokers="+s.k.Addrs()[0], "--set", "source.password_file="+s.write("relay.secret", "relay"))
}

func (s *watchSite) compareRule(code int, settings, partitioner string, want ...string) string {
	s.t.Helper()
	s.useConfig(s.rule(settings, partitioner))
	out := s.exits(code, s.asRelay("check", "--topics", s.topic+"*")...)
	holds(s.t, strings.Join(strings.Fields(out), " "), want)
	return out
}

func typedRecord(e orderEvent) *sarama.ProducerMessage {
	return sentRecord(e.order, e.payload(), "type", e.step, "traceparent", e.id)
}

func TestCheckNamesEachDifferenceFromTheOldSender(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"JSON"), orderEvents(150)
	s.insertEach(events, plainRow)
	s.sendEach(events, typedRecord)
	topic, key, value := "topic: "+s.topic, `key: "{aggregate_id}"`, `value: "{payload}"`
	const header = `headers: [{name: type, value: "{event_type}"}]`
	rule := func(settings ...string) string { return strings.Join(settings, ", ") }
	right := rule(topic, key, value, header)

	s.compareRule(0, right, "fnv1a", "100 of 100 recent rows give the same record",
		"the same JSON with different formatting",
		"the relay adds headers: outbox-relay-position", "tracing has set headers that the relay would not: traceparent")
	s.compareRule(1, right, "murmur2", "failed partition", "set kafka.partitioner: fnv1a")
	s.compareRule(1, rule("topic: "+s.k.NewTopic(t, 3, nil), key, value, header), "fnv1a",
		"0 of 100 recent rows", fmt.Sprintf("in tables[0], set topic: %q", s.topic))
	s.compareRule(1, rule(topic, `key: "{id}"`, value, header), "fnv1a", "in tables[0], set "+key)
	out := s.compareRule(1, rule(topic, key, `value: "{payload->$.status}"`, header), "fnv1a", "in tables[0], set "+value)
	wantCount(t, out, "customerId", 0)
	s.compareRule(1, rule(topic, key, value), "fnv1a", `add to headers: {name: "type", value: "{event_type}"}`)
	s.compareRule(1, rule(right, "when_not: {id: [148, 149, 150]}, otherwise: ignore"), "fnv1a",
		"97 of 100 recent rows", "the rules ignore it")

	// Only the binlog has the rows, and the relay's own records follow the old sender's.
	s.compareRule(0, right, "fnv1a")
	s.exits(0, s.asRelay("run", "--until-caught-up", "--set", "tables.0.key={id}")...)
	s.sql("DELETE FROM %s")
	s.compareRule(0, right, "fnv1a", "100 of 100")
	polling := s.start(s.asRelay("check", "--topics", s.topic, "--set", "source.mode=poll",
		"--set", "tables.0.after_publish.action=delete")...)
	polling.wait() // the account may not delete
	holds(t, polling.out.String(), []string{"100 of 100"})
}

func TestCheckFailsWithoutAPair(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"JSON"), orderEvents(9)
	rule := fmt.Sprintf(`topic: %s, key: "{aggregate_id}", value: "{payload}"`, s.topic)
	s.insertEach(events, plainRow)
	s.compareRule(1, rule, "murmur2", "these topics have no records")
	s.exits(0, s.asRelay("run", "--until-caught-up")...)
	s.compareRule(1, rule, "murmur2", "all the relay's own")
	s.sendEach(events, func(orderEvent) *sarama.ProducerMessage { return sentRecord("", "another table's") })
	s.compareRule(1, rule, "murmur2", "none of 9 recent records could be traced to one of its 9 rows")
	holds(t, s.exits(exitUsage, "check", "--topics", ""), []string{"--topics is empty"})
}

func TestInitAdoptsOnlyWhatTheRecordsProve(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"JSON"), orderEvents(60)
	s.insertEach(events, plainRow)
	s.sendEach(events, plainRecord)
	propose := func(code int) string {
		return s.exits(code, s.initCommand("--brokers", s.k.Addrs()[0], "--topics", s.topic)...)
	}
	holds(t, propose(0), []string{"topic: " + s.topic + "\n", "partitioner: fnv1a\n", "60 of 60 recent rows give"})

	s.topic = s.k.NewTopic(t, 1, nil)
	s.sendEach(events, plainRecord)
	out := propose(0)
	wantCount(t, out, "partitioner: ", 0)
	holds(t, out, []string{"do not show which partitioner"})

	// The other events go to a topic that init is not told of.
	s.topic = s.k.NewTopic(t, 1, nil)
	s.sendEach(events, func(e orderEvent) *sarama.ProducerMessage {
		if e.step == "Paid" {
			return nil
		}
		return plainRecord(e)
	})
	out = propose(1)
	wantCount(t, out, "topic: "+s.topic+"\n", 0)
	holds(t, out, []string{"# Not ready: ", "failed   topic ", "rows whose event_type is Paid have no recent record"})

	broker := sandbox.RunProxy(t, s.k.Addrs()[0])
	holds(t, s.exits(0, s.initCommand("--brokers", broker.Addr())...), []string{"add --topics"})
	if stats := broker.Stats(); stats != (sandbox.ProxyStats{}) {
		t.Errorf("init has contacted Kafka: %+v", stats)
	}
}

func TestInitUnwrapsTheEnvelopesOfWatermillsForwarder(t *testing.T) {
	s, events := sharedWatchSite(t, watermillColumns), orderEvents(9)
	s.insertEach(events, func(e orderEvent) rowValues { return forwarderRow(e, s.topic) })
	s.sendEach(events, forwardedRecord)
	c := s.start(s.initCommand("--set", "source.start=snapshot")...)
	if c.wait() != 0 {
		t.Fatal(c.err.String())
	}
	s.useConfig(c.out.String())
	holds(t, s.exits(0, s.asRelay("run", "--dry-run", "--until-caught-up")...), []string{
		fmt.Sprintf(`{"topic":%q,"key":null`, s.topic), fmt.Sprintf(`"value":%q`, events[0].payload()),
	})
	holds(t, s.exits(0, s.asRelay("check", "--topics", s.topic)...), []string{"9 of 9 recent rows give the same record"})
}

func (s *watchSite) plainRule(more string) string {
	return fmt.Sprintf(`topic: %s, key: "{aggregate_id}", value: "{payload}"%s`, s.topic, more)
}

func TestCheckWarnsOfRowsThatTheOldSenderHasNotSent(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"JSON, scope VARCHAR(9)"), orderEvents(60)
	internal := func(e orderEvent) bool { return e.n%7 == 0 }
	s.insertEach(events, func(e orderEvent) rowValues {
		return plainRow(e).with("scope", map[bool]string{true: "own", false: "public"}[internal(e)])
	})
	s.sendEach(slices.DeleteFunc(slices.Clone(events), internal), plainRecord)
	const setting = `when_not: {scope: ["own"]}`
	s.compareRule(0, s.plainRule(""), "fnv1a", "52 of 52", "warning not proved the relay would publish 8 rows", setting)
	wantCount(t, s.compareRule(0, s.plainRule(", otherwise: ignore, "+setting), "fnv1a"), "not proved", 0)
	holds(t, s.exits(1, s.initCommand("--brokers", s.k.Addrs()[0], "--topics", s.topic)...), []string{setting})

	// Without an id, a record with another value pairs with no row.
	s.topic = s.k.NewTopic(t, 3, nil)
	s.sendEach(events, func(e orderEvent) *sarama.ProducerMessage {
		if e.n%12 == 1 {
			return sentRecord(e.order, `{"masked": true}`)
		}
		return plainRecord(e)
	})
	s.compareRule(0, s.plainRule(""), "fnv1a", "the relay would publish 4 rows", "5 records fit no row")
}

func TestASenderThatWritesEachRowToTwoTopicsIsNoticed(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"JSON"), orderEvents(30)
	s.insertEach(events, plainRow)
	first := s.topic
	s.topic += ".audit"
	sandbox.Require(t, s.k.CreateTopic(t.Context(), s.topic, 3, 0, nil))
	s.sendEach(events, plainRecord)
	s.topic = first
	s.sendEach(events[1:], plainRecord)
	s.compareRule(1, s.plainRule(""), "fnv1a", "second topic", "has also sent it to "+first+".audit")
	holds(t, fmt.Sprint(s.want(6, s.replica, nil, "--topics", first+"*").Notes), []string{"run watch for each topic"})
}

func TestCheckComparesTombstones(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"JSON"), orderEvents(30)
	s.insertEach(events, plainRow)
	s.sql("UPDATE %s SET payload = NULL WHERE event_type = 'Shipped' AND id > 20")
	s.sendEach(events, func(e orderEvent) *sarama.ProducerMessage {
		m := plainRecord(e)
		if e.step == "Shipped" && e.n > 20 {
			m.Value = nil
		}
		return m
	})
	s.compareRule(1, s.plainRule(""), "fnv1a", "26 of 30", "set tombstone: true")
	s.compareRule(0, s.plainRule(", tombstone: true"), "fnv1a", "30 of 30")
}

func TestEqualPayloadsYieldNoConstantKey(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"JSON"), orderEvents(30)
	s.insertEach(events, func(e orderEvent) rowValues { return e.row("{}") })
	s.sendEach(events, func(e orderEvent) *sarama.ProducerMessage { return sentRecord("Order:"+e.order, "{}") })
	const key = `key: "Order:{aggregate_id}"`
	s.compareRule(1, s.plainRule(""), "fnv1a", "0 of 30", "set "+key)
	s.compareRule(0, fmt.Sprintf(`topic: %s, value: "{payload}", %s`, s.topic, key), "fnv1a", "30 of 30")
}

func TestTheFixForRecordsWithoutAKeyIsComplete(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"JSON"), orderEvents(9)
	s.insertEach(events, plainRow)
	s.sendEach(events, func(e orderEvent) *sarama.ProducerMessage { return sentRecord("", e.payload()) })
	s.compareRule(1, s.plainRule(""), "fnv1a", "remove key, and set null_key: allow",
		fmt.Sprintf(`preset: none, topic: %q and value: "{payload}"`, s.topic))
}

func TestVerifyDoesNotDenyRecordsThatHaveNoID(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"JSON"), orderEvents(9)
	s.insertEach(events, plainRow)
	s.sendEach(events, plainRecord)
	s.useConfig(s.rule(s.plainRule(`, headers: [{name: id, value: "{id}"}]`), "fnv1a"))
	const warning = "contains records from another publisher"
	holds(t, s.exits(6, s.asRelay("trace", "5")...), []string{"no record has the row's id, and the relay has no", warning})
	s.exits(0, s.asRelay("run", "--until-caught-up", "--set", "source.start="+
		query(t, s.m, "SELECT @@global.gtid_executed"))...)
	holds(t, s.exits(1, s.asRelay("verify", "--ids", "5", "--strict")...),
		[]string{"may have sent the row without an id", warning})
}
