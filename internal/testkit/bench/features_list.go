package main

import (
	"context"
	"fmt"
	"strings"
)

// feature is one line of the table.
type feature struct {
	name, about string
	rows        featureRows
	// rules has the YAML members of each rule, apart from its table. TOPIC stands for the topic, and a rule that does
	// not mention TOPIC gets the member topic. Without rules, the feature has the default rule.
	rules []string
	sets  []string // values of --set
	// run returns what the measured process cost. The default is trial.publish.
	run func(*trial, context.Context) (usage, error)
}

const (
	defaultRule   = "default"
	rulesOnColumn = "rules-column"
	rulesOnPath   = "rules-path"
)

// allFeatures lists the features. Those with the same rows stand together, so that the rows are written once.
func allFeatures() []feature {
	var (
		inJSON   = featureRows{column: "JSON", encode: asJSON, share: 1}
		purged   = featureRows{column: "JSON", encode: asJSON, share: 1, purged: true}
		inText   = featureRows{column: "LONGTEXT", encode: asJSON, share: 1}
		avro     = featureRows{column: "LONGBLOB", encode: asAvro, share: 1}
		protobuf = featureRows{column: "LONGBLOB", encode: asProtobuf, share: 1}
		fewer    = featureRows{column: "JSON", encode: asJSON, share: 4}
		changing = featureRows{column: "JSON", encode: asJSON, share: 4, changed: true}
		ofKit    = featureRows{column: "JSON", encode: asJSON, share: 100}
	)
	const debezium = "preset: debezium, debezium: {key: aggregate_id, route: aggregate_type, topic_replacement: TOPIC"
	rule := func(members string) []string { return []string{members} }
	schema := func(format, subject string) []string {
		return rule(fmt.Sprintf("schema: {format: %s, subject: %s}", format, subject))
	}
	manyRules := func(reference string) (rules []string) {
		for n := range orderKinds {
			rules = append(rules, fmt.Sprintf("when: {%q: [k%d]}", reference, n))
		}
		return rules
	}
	kit := func(action, about string) feature {
		run := func(t *trial, ctx context.Context) (usage, error) { return t.useKit(ctx, action) }
		return feature{name: "kit-" + action, about: about, rows: ofKit, run: run}
	}

	return []feature{
		{name: defaultRule, about: "The default rule, on a JSON column", rows: inJSON},
		{name: "avro", about: "JSON converted to Avro", rows: inJSON, rules: schema("avro", "AVRO")},
		{name: "json-schema", about: "JSON validated by a JSON Schema", rows: inJSON, rules: schema("json-schema", "JSON")},
		{name: "cloudevents", about: "CloudEvents in binary mode", rows: inJSON, rules: rule("preset: cloudevents")},
		{
			name: "cloudevents-structured", about: "CloudEvents in structured mode", rows: inJSON,
			rules: rule("preset: cloudevents, cloudevents: {mode: structured}"),
		},
		{name: "debezium", about: "The Debezium preset", rows: inJSON, rules: rule(debezium + "}")},
		{
			name: "debezium-expand", about: "The Debezium preset with `expand_json`", rows: inJSON,
			rules: rule(debezium + ", expand_json: true, value_converter: json}"),
		},
		{
			name: "debezium-schema", about: "The same with `json-with-schema`", rows: inJSON,
			rules: rule(debezium + ", expand_json: true, value_converter: json-with-schema}"),
		},
		{name: "key-path", about: "A key from a JSON path", rows: inJSON, rules: rule(`key: "{payload->>$.customer.email}"`)},
		{
			name: "filters", about: "Headers with `replace` and a time filter", rows: inJSON,
			rules: rule(`headers: [{name: type, value: "{event_type|replace:/k/kind-/|upper}"}, ` +
				`{name: time, value: "{created_at|from_zone:Europe/Berlin|iso8601}"}]`),
		},
		{name: "condition", about: "One rule with `when_not`", rows: inJSON, rules: rule("when_not: {event_type: [test]}")},
		{name: "compression-lz4", about: "lz4 compression", rows: inJSON, sets: []string{"kafka.compression=lz4"}},
		{name: "compression-zstd", about: "zstd compression", rows: inJSON, sets: []string{"kafka.compression=zstd"}},
		{
			name: "exactly-once", about: "Exactly-once delivery", rows: inJSON,
			sets: []string{"kafka.delivery=exactly-once", "checkpoint.store=kafka"},
		},
		{
			name: "snapshot-checked", about: "A first start: a snapshot, and a search of the binlog for deleted rows",
			rows: inJSON, sets: []string{"source.start=snapshot"},
		},
		{name: "verify", about: "`verify --since`", rows: inJSON, run: (*trial).verify},
		{name: "watch", about: "`watch`", rows: inJSON, run: (*trial).watch},
		{name: "replay", about: "`replay --since`", rows: inJSON, run: (*trial).replay},

		{name: "snapshot", about: "A snapshot alone", rows: purged, sets: []string{"source.start=snapshot"}},

		{name: "text", about: "The default rule, on a text column", rows: inText},
		{
			name: "text-key-path", about: "A key from a JSON path of a text column", rows: inText,
			rules: rule(`key: "{payload->>$.customer.email}"`),
		},
		{name: rulesOnColumn, about: "200 rules on a plain column", rows: inText, rules: manyRules("event_type")},
		{
			name: rulesOnPath, about: "200 rules on one JSON path of a text column", rows: inText,
			rules: manyRules("payload->>'$.kind'"),
		},

		{name: "avro-binary", about: "Avro from the application", rows: avro, rules: schema("avro-binary", "AVRO")},
		{name: "protobuf", about: "Protobuf from the application", rows: protobuf, rules: schema("protobuf", "PROTOBUF")},

		{name: "dead-letters", about: "Every row becomes a dead letter", rows: fewer, run: (*trial).deadLetter},
		{name: "dead-letters-redrive", about: "`dead-letter redrive`", rows: fewer, run: (*trial).redrive},

		{
			name: "poll", about: "Polling, which marks each row", rows: changing,
			sets: []string{"source.mode=poll"}, run: (*trial).mark,
		},
		{
			name: "mark", about: "Binlog mode with `action: mark`", rows: changing,
			rules: rule("after_publish: {action: mark}"), run: (*trial).mark,
		},

		kit("outbox", "A transaction that writes an event"),
		kit("inbox", "Consuming an event"),
		kit("parking", "Storing a failed event, or parking one"),
		kit("redrive", "Redriving a dead letter"),
		kit("request", "An idempotent request"),
		kit("saga", "A saga of one step, without Kafka"),
	}
}

// config returns the relay's configuration for a trial of the feature.
func (f feature) config(t *trial, registry string) string {
	var text strings.Builder
	fmt.Fprintf(&text, `name: %s
source: {address: %s, start: %q, %s}
kafka: {brokers: [%s]}
checkpoint: {path: %s}
http: {address: "127.0.0.1:0"}
audit: {enabled: false}
schema_registry: {url: %q}
tables:
`, t.topic, t.MySQL, t.Start, asTheBaseline, strings.Join(t.Brokers, ", "), t.file("checkpoint"), registry)

	rules := f.rules
	if rules == nil {
		rules = []string{"preset: outbox"}
	}
	for _, members := range rules {
		if !strings.Contains(members, "TOPIC") {
			members += ", topic: TOPIC"
		}
		fmt.Fprintf(&text, "  - {table: %s, %s}\n", outboxOfBench, strings.ReplaceAll(members, "TOPIC", t.topic))
	}
	return text.String()
}
