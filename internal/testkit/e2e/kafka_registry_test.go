package e2e_test

import (
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

func TestSchemaRegistry(t *testing.T) {
	t.Parallel()
	registry := sandbox.RunRegistry(t)
	t.Run("Confluent's deserializers", func(t *testing.T) { confluentReadsAllFormats(t, registry) })
	t.Run("Debezium's preset", func(t *testing.T) { confluentReadsThePreset(t, registry) })
	t.Run("corrections", func(t *testing.T) { correctedRowsAreFramed(t, registry) })
	t.Run("swapped rules", func(t *testing.T) { swappedRulesKeepTheirSchemas(t, registry) })
	t.Run("polling", func(t *testing.T) { polledRowsAreFramed(t, registry) })
	t.Run("isolation", func(t *testing.T) { missingSchemaStopsOnlyItsTopic(t, registry) })
	for _, exactlyOnce := range []bool{false, true} {
		suffix := fmt.Sprintf(", exactly-once %v", exactlyOnce)
		t.Run("outage"+suffix, func(t *testing.T) { registryOutageStalls(t, registry, exactlyOnce) })
		t.Run("redrive"+suffix, func(t *testing.T) { redriveFramesOnce(t, registry, exactlyOnce) })
	}
}

// framedSite has the table framed (k, pk, v), with one rule for each of the given settings.
func framedSite(t *testing.T, url string, o e2e.SiteOptions, rules ...string) *e2e.Site {
	for _, rule := range rules {
		o.Rules += `  - {table: <database>.framed, preset: none, key: "{k}", value: "{v}", ` + rule + "}\n"
	}
	o.Config = "schema_registry: {url: " + url + "}"
	s := site(t, o)
	sandbox.Require(t, s.ExecMany(testContext(t),
		"CREATE TABLE framed (k VARCHAR(20) PRIMARY KEY, pk VARCHAR(20), v BLOB); GRANT SELECT ON framed TO "+s.Database()))
	return s
}

func committedMessages(t *testing.T, topic string) (all []relaytest.Message) {
	o := relaytest.ConsumeOptions{Brokers: sandbox.SharedKafka(t).Addrs(), Topics: []string{topic}, ReadCommitted: true}
	sandbox.Require(t, relaytest.Consume(testContext(t), o, func(m relaytest.Message) error {
		m.Key, m.Value = slices.Clone(m.Key), slices.Clone(m.Value)
		all = append(all, m)
		return nil
	}))
	return all
}

func wantCheckToSay(t *testing.T, s *e2e.Site, want string) {
	t.Helper()
	if out, err := s.Command(testContext(t), "check", "--json"); err != nil || !strings.Contains(out.Stdout, want) {
		t.Errorf("check does not say %q: %+v, %v", want, out, err)
	}
}

func confluentReadsAllFormats(t *testing.T, registry *sandbox.Registry) {
	t.Parallel()
	const order = `{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"},
		{"name": "total", "type": {"type": "bytes", "logicalType": "decimal", "precision": 25, "scale": 2}},
		{"name": "at", "type": {"type": "long", "logicalType": "timestamp-micros"}},
		{"name": "tags", "type": {"type": "map", "values": ["null", {"type": "array", "items": "string"}]}},
		{"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["OLD", "NEW"]}, "default": "NEW"}]}`
	cases := []struct{ format, settings, schemaType, schema, value, want string }{
		{
			"avro", "", "AVRO", order,
			`{"id":9007199254740993,"total":-12345678901234567890.12,"at":"2026-03-04T05:06:07.000008Z",` +
				`"tags":{"b":null,"a":["é"]}}`,
			`{"id": 9007199254740993, "total": "-12345678901234567890.12", "at": "2026-03-04 05:06:07.000008+00:00", ` +
				`"tags": {"a": ["\u00e9"], "b": null}, "state": "NEW"}`,
		}, {
			"json-schema", "", "JSON", `{"$schema": "http://json-schema.org/draft-07/schema#", "required": ["id"]}`,
			`{"id":18446744073709551617}`, `{"id": 18446744073709551617}`,
		},
		{"avro-binary", ", version: 1", "AVRO", avroRecord(`"int"`), "\x0e", `{"n": 7}`},
		{
			"protobuf", ", message: B", "PROTOBUF", `syntax = "proto3"; message A {} message B { string value = 1; }`,
			"\x0a\x02hi", `"hi"`,
		},
	}
	k := sandbox.SharedKafka(t)
	args := []string{"testdata/deserialize.py", strings.Join(k.Addrs(), ","), registry.URL()}
	var rules, want []string
	for _, c := range cases {
		topic := k.NewTopic(t, 1, nil)
		registry.Register(t, topic+"-value", c.schemaType, c.schema)
		rules = append(rules, fmt.Sprintf("topic: %s, when: {k: %s}, schema: {format: %[2]s%s}", topic, c.format, c.settings))
		args, want = append(args, c.format+"="+topic), append(want, c.want)
	}
	python := sandbox.ConfluentPython(t, args...)
	s := framedSite(t, registry.URL(), e2e.SiteOptions{}, rules...)
	wantCheckToSay(t, s, `-value\", version 1, id `)
	for _, c := range cases {
		_, err := s.DB.Exec("INSERT INTO framed (k, v) VALUES (?, ?)", c.format, c.value)
		sandbox.Require(t, err)
	}
	waitRelayed(t, s, start(t, s, e2e.RelayOptions{}))
	var stderr strings.Builder
	python.Stderr = &stderr
	if out, err := python.Output(); err != nil || string(out) != strings.Join(want, "\n")+"\n" {
		t.Errorf("%v\n%s%s", err, out, &stderr)
	}
}

func avroRecord(fieldType string) string {
	return `{"type": "record", "name": "R", "fields": [{"name": "n", "type": ` + fieldType + `}]}`
}

func registryOutageStalls(t *testing.T, registry *sandbox.Registry, exactlyOnce bool) {
	t.Parallel()
	topic, proxy := sandbox.SharedKafka(t).NewTopic(t, 1, nil), sandbox.RunProxy(t, registry.Addr)
	s := framedSite(t, "http://"+proxy.Addr()+sandbox.RegistryPath, e2e.SiteOptions{ExactlyOnce: exactlyOnce},
		"topic: "+topic+", tombstone: true, schema: {format: avro}")
	stalls := func(r *e2e.Relay, cause string) {
		t.Helper()
		// The text alone is not enough: a slow MySQL or Kafka "cannot be reached" too.
		waitStatus(t, r, cause, func(st status.Status) bool {
			return !st.Ready && st.Cause == status.CauseTopic && strings.Contains(st.Reason, cause)
		})
		if n, err := r.Metric(testContext(t), `outbox_relay_schema_registry_stalled{source="`+s.Name+`"}`); n != 1 {
			t.Errorf("the gauge is %v: %v", n, err)
		}
		wantCheckToSay(t, s, cause)
	}
	proxy.Refuse(true)
	sandbox.Require(t, s.ExecMany(testContext(t), `INSERT INTO framed (k, v) VALUES ('a', NULL), ('b', '{"n":1}')`))
	r := start(t, s, e2e.RelayOptions{})
	stalls(r, "cannot be reached")
	waitStatus(t, r, "row a is published", func(status.Status) bool { return len(committedMessages(t, topic)) > 0 })
	stop(t, r)

	proxy.Refuse(false)
	r = start(t, s, e2e.RelayOptions{})
	stalls(r, "register it")
	registry.Register(t, topic+"-value", "AVRO", avroRecord(`"int"`))
	var got []relaytest.Message
	waitStatus(t, r, "the stalled row is published", func(st status.Status) bool {
		got = committedMessages(t, topic)
		return st.Ready && string(got[len(got)-1].Key) == "b"
	})
	if exactlyOnce && len(got) != 2 || got[0].Value != nil || string(got[len(got)-1].Value[5:]) != "\x02" {
		t.Errorf("records %+v", got)
	}
}

func correctedRowsAreFramed(t *testing.T, registry *sandbox.Registry) {
	t.Parallel()
	topic := sandbox.SharedKafka(t).NewTopic(t, 1, nil)
	registry.Register(t, topic+"-value", "AVRO", avroRecord(`"int"`))
	s := markSite{framedSite(t, registry.URL(), e2e.SiteOptions{}, "topic: "+topic+", schema: {format: avro}"), t}
	s.exec(`ALTER TABLE framed ADD created_at DATETIME DEFAULT NOW();
		INSERT INTO framed (k, v) VALUES ('c', '{"m":1}'), ('b', '{"n":2}'), ('a', '{"m":3}')`)
	r := start(t, s.Site, e2e.RelayOptions{})
	waitHalted(t, r, "schema_mismatch")

	s.exec(`UPDATE framed SET v = REPLACE(v, 'm', 'n')`)
	expectCommand(t, r, 0, `"published":2`, "fix", "--yes", "--json")
	expectCodes(t, r)

	var got string
	for _, m := range committedMessages(t, topic) {
		got += string(m.Value[5:])
	}
	if got != "\x02\x04\x06" {
		t.Errorf("Kafka has %q", got)
	}
}

// polledRowsAreFramed stops a relay that waits for a schema. The next one must find the rows unpublished.
func polledRowsAreFramed(t *testing.T, registry *sandbox.Registry) {
	t.Parallel()
	s := newPollSite(t, e2e.SiteOptions{Config: "schema_registry: {url: " + registry.URL() + "}"})
	s.exec(`INSERT INTO orders_outbox (aggregate_type, aggregate_id, event_type, payload, idempotency_key)
VALUES ('order', 'a', 'E', '{"n":1}', '1'), ('order', 'b', 'E', '{}', '2'), ('order', 'c', 'E', '{"n":3}', '3')`)
	topic, o := s.Name+".order", e2e.RelayOptions{RuleConfig: ", schema: {format: avro}, poison: {policy: skip}"}
	r := start(t, s.Site, o)
	waitStatus(t, r, "a stall", func(st status.Status) bool { return strings.Contains(st.Reason, "register it") })
	stop(t, r)
	s.expect("SELECT COUNT(*) FROM orders_outbox WHERE status IN ('PUBLISHED', 'FAILED')", "0")

	registry.Register(t, topic+"-value", "AVRO", avroRecord(`"int"`))
	start(t, s.Site, o)
	s.await(rowStatuses, "a=PUBLISHED b=FAILED c=PUBLISHED")
	var got []string
	for _, m := range committedMessages(t, topic) {
		got = append(got, fmt.Sprintf("%s=%x,%x", m.Key, m.Value[:1], m.Value[5:]))
	}
	slices.Sort(got) // an expired lease may repeat rows
	if !slices.Equal(slices.Compact(got), []string{"a=00,02", "c=00,06"}) {
		t.Errorf("key=magic,data: %q", got)
	}
}

// redriveFramesOnce dead-letters a value that does not fit, and parks framed values with the same partition key.
func redriveFramesOnce(t *testing.T, registry *sandbox.Registry, exactlyOnce bool) {
	t.Parallel()
	const partitions = 5
	k := sandbox.SharedKafka(t)
	topic, dead := k.NewTopic(t, partitions, nil), k.NewTopic(t, 3, nil)
	registry.Register(t, topic+"-value", "AVRO", avroRecord(`"int"`))
	s := framedSite(t, registry.URL(), e2e.SiteOptions{ExactlyOnce: exactlyOnce, KafkaConfig: ", partitioner: crc32"},
		"topic: "+topic+`, partition_key: "{pk}", schema: {format: avro}, `+
			"poison: {policy: dead_letter, park_keys: true, topic: "+dead+"}")
	for _, rows := range []string{ // the second relay learns from the dead letters what is parked
		`('a', 'p', '{"n":1}'), ('b', 'p', '{"n":4294967296}'), ('c', 'p', '{"n":2}')`,
		`('d', 'p', '{"n":3}'), ('e', NULL, '{"n":4}')`,
	} {
		sandbox.Require(t, s.ExecMany(testContext(t), "INSERT INTO framed VALUES "+rows))
		r := start(t, s, e2e.RelayOptions{})
		waitRelayed(t, s, r)
		stop(t, r)
	}
	for ctx := testContext(t); len(committedMessages(t, dead)) < 3; { // commit markers arrive asynchronously
		sandbox.Require(t, ctx.Err())
	}
	commands := &lettersLoad{t: t, site: s}
	if out := commands.deadLetter(1, "redrive", "--topic", dead); !strings.Contains(out.Stderr, "does not fit type int") {
		t.Errorf("redrive says %s", out.Stderr)
	}
	registry.Register(t, topic+"-value", "AVRO", avroRecord(`"long"`))
	commands.deadLetter(0, "redrive", "--topic", dead)
	var got, want [partitions]string
	for _, m := range committedMessages(t, topic) {
		got[m.Partition] += fmt.Sprintf("%s=%x,%d ", m.Key, m.Value[5:], len(m.Headers))
	}
	want[crc32.ChecksumIEEE([]byte("p"))%partitions] = "a=02,1 b=8080808020,1 c=04,1 d=06,1 "
	want[crc32.ChecksumIEEE([]byte("e"))%partitions] = "e=08,1 "
	if got != want {
		t.Errorf("key=data,headers by partition: %q, want %q", got, want)
	}
}

// Version 1 of the subject stores n as an int, and version 2 as a double.
func swappedRulesKeepTheirSchemas(t *testing.T, registry *sandbox.Registry) {
	t.Parallel()
	k := sandbox.SharedKafka(t)
	topic, dead := k.NewTopic(t, 1, nil), k.NewTopic(t, 1, nil)
	registry.Register(t, topic+"-value", "AVRO", avroRecord(`"int"`))
	registry.Register(t, topic+"-value", "AVRO", avroRecord(`"double"`))
	const first, second = `when: {pk: [a]}, schema: {format: avro, version: "1"}`,
		`when: {pk: [b]}, schema: {format: avro, version: "2"}`
	common := `, headers: [{name: id, value: "{k}"}], topic: ` + topic +
		", poison: {policy: dead_letter, topic: " + dead + "}"
	s := framedSite(t, registry.URL(), e2e.SiteOptions{}, first+common, second+common)

	// The fraction fits only the other rule's schema.
	sandbox.Require(t, s.ExecMany(testContext(t), `INSERT INTO framed VALUES ('x', 'a', '{"n":7.5}')`))
	r := start(t, s, e2e.RelayOptions{})
	waitRelayed(t, s, r)
	expectCommand(t, r, 1, "does not fit version 1", "dead-letter", "redrive", "--topic", dead)
	config, err := r.Config()
	sandbox.Require(t, err)
	stop(t, r)

	r = start(t, s, e2e.RelayOptions{Config: strings.NewReplacer(first, second, second, first).Replace(config)})
	sandbox.Require(t, s.ExecMany(testContext(t), `INSERT INTO framed VALUES ('y', 'b', '{"n":1}')`))
	waitRelayed(t, s, r)
	expectCommand(t, r, 1, "its schema is in doubt", "dead-letter", "redrive", "--topic", dead)

	sandbox.Require(t, s.ExecMany(testContext(t), `UPDATE framed SET v = '{"n":7}' WHERE k = 'x'`))
	waitRelayed(t, s, r)
	expectCommand(t, r, 0, "", "fix", "--yes")
	var got string
	for _, m := range committedMessages(t, topic) {
		got += fmt.Sprintf("%s=%x ", m.Key, m.Value[5:])
	}
	if want := "y=000000000000f03f x=0e "; got != want {
		t.Errorf("key=data: %q, want %q", got, want)
	}
}
