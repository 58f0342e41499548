package scaffold

import (
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/config"
)

// framework is a library with a fixed outbox table. docs/adopt/frameworks.md has the same rules.
type framework struct {
	name    string
	columns string // that identify it
	fill    func(*table)
}

const topicPerType = "Each event type has its own topic. To keep an aggregate's events in order, name one topic."

var frameworks = []framework{
	{"Debezium's outbox", "id aggregatetype aggregateid type payload", func(t *table) {
		t.rule.Preset = config.PresetDebezium
		if t.find("payload").Collation == event.CollationBinary && !t.find("payload").IsJSON() {
			t.rule.Debezium.ValueConverter = "binary"
		}
		t.assume(aboutRule,
			`To replace a running connector, use "outbox-relay config from-debezium": its converters matter.`)
	}},
	{"Eventuate Tram", "id destination headers payload published", func(t *table) {
		t.rule.Topic = "{destination}"
		t.rule.Key = "{headers->>$.PARTITION_ID|or:id}"
		t.rule.Value = `{{"payload":{payload|json},"headers":{headers}}}`
	}},
	{modulith, "id listener_id event_type serialized_event", (*table).fillModulith},
	{"Laravel event sourcing", "id aggregate_uuid event_class event_properties meta_data", func(t *table) {
		t.rule.Topic = "{event_class|topic|lower}"
		t.rule.Key = "{aggregate_uuid|or:id}"
		t.rule.Value = "{event_properties}"
		t.assume(aboutTopic, topicPerType)
		t.spreadHeaders()
	}},
	{"Symfony Messenger", "id body headers queue_name available_at", func(t *table) {
		t.rule.Topic = "{queue_name|topic}"
		t.rule.Key = "{id}"
		t.rule.Value = "{body}"
		t.isQueue = true
		t.rule.Poll.TimeZone = "UTC"
		t.spreadHeaders()
		t.note("Workers may share this table. when on queue_name, with otherwise: ignore, leaves their queues alone.")
	}},
	{"Watermill", "offset uuid payload metadata", (*table).fillWatermill},
	{"Deimos", "id topic message key partition_key", func(t *table) {
		t.rule.Topic = "{topic}"
		t.rule.Key = "{key}"
		t.rule.Value = "{message}"
		t.isQueue = true
		t.rule.PartitionKey = "{partition_key}"
		t.rule.NullKey = config.PolicyAllow
		t.rule.Tombstone = true
		t.note("Ruby's Kafka clients hash with CRC32 by default. To keep their partitions, set kafka.partitioner: crc32.")
	}},
}

// framework returns the first framework whose columns the table has, or nil.
func (t *table) framework() *framework {
	lacks := func(name string) bool {
		return !slices.ContainsFunc(t.columns, func(c event.Column) bool { return strings.EqualFold(c.Name, name) })
	}
	for i, f := range frameworks {
		if !slices.ContainsFunc(strings.Fields(f.columns), lacks) {
			return &frameworks[i]
		}
	}
	return nil
}
