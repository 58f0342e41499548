package config

// Debezium are the options of the preset debezium: those of Debezium's Outbox
// Event Router, of the converters and of the connector, under names of this
// file. Their defaults are Debezium's.
type Debezium struct {
	// ID, Key and Payload name columns.
	ID      string `json:"ID" yaml:"id"`
	Key     string `json:"Key" yaml:"key"`
	Payload string `json:"Payload" yaml:"payload"`
	// Timestamp names a DATETIME column; empty means the commit time.
	Timestamp string `json:"Timestamp" yaml:"timestamp"`
	// Route names the column that makes the topic by TopicRegex, a Java
	// pattern, and TopicReplacement.
	Route            string `json:"Route" yaml:"route"`
	TopicRegex       string `json:"TopicRegex" yaml:"topic_regex"`
	TopicReplacement string `json:"TopicReplacement" yaml:"topic_replacement"`
	// Additional are column:placement[:alias] with placement header, envelope
	// or partition.
	Additional        []string `json:"Additional" yaml:"additional"`
	AdditionalMissing string   `json:"AdditionalMissing" yaml:"additional_missing" oneof:"error ignore"`
	ExpandJSON        bool     `json:"ExpandJSON" yaml:"expand_json"`
	JSONNull          string   `json:"JSONNull" yaml:"json_null" oneof:"ignore optional_bytes"`
	TombstoneOnEmpty  bool     `json:"TombstoneOnEmpty" yaml:"tombstone_on_empty"`
	KeyConverter      string   `json:"KeyConverter" yaml:"key_converter" oneof:"string json json-with-schema"`
	ValueConverter    string   `json:"ValueConverter" yaml:"value_converter" oneof:"string json json-with-schema binary"`
	HeaderConverter   string   `json:"HeaderConverter" yaml:"header_converter" oneof:"simple string json json-with-schema"`
	ContextHeaders    bool     `json:"ContextHeaders" yaml:"context_headers"`
	// TopicPrefix is the connector's topic.prefix; Config.Name where it is not
	// given.
	TopicPrefix    string `json:"TopicPrefix" yaml:"topic_prefix"`
	Binary         string `json:"Binary" yaml:"binary" oneof:"bytes base64 base64-url-safe hex"`
	BigintUnsigned string `json:"BigintUnsigned" yaml:"bigint_unsigned" oneof:"long precise"`
	JSONText       string `json:"JSONText" yaml:"json_text" oneof:"debezium mysql"`
	PositionHeader bool   `json:"PositionHeader" yaml:"position_header"`
	// TimePrecision and DecimalHandling are the connector's time.precision.mode and decimal.handling.mode. Unless they
	// are empty or its defaults, a rule cannot publish a column that they would change.
	TimePrecision   string `json:"TimePrecision,omitempty" yaml:"time_precision,omitempty"`
	DecimalHandling string `json:"DecimalHandling,omitempty" yaml:"decimal_handling,omitempty"`
	// TraceColumn names the column whose trace context becomes headers; empty means none.
	TraceColumn string `json:"TraceColumn,omitempty" yaml:"trace_column,omitempty"`
}

// defaultTable is a rule before its keys are read.
func defaultTable(given any) Table {
	t := Table{Preset: PresetOutbox, NullKey: PolicyPoison, Snapshot: Snapshot{Chunk: 10_000}}
	keys, _ := given.(map[string]any)
	preset, _ := keys["preset"].(string)
	if preset == PresetCloudEvents {
		t.CloudEvents = defaultCloudEvents()
	}
	if preset == PresetDebezium {
		t.Debezium = Debezium{
			ID: "id", Key: "aggregateid", Payload: "payload", Route: "aggregatetype",
			TopicRegex: "(?<routedByValue>.*)", TopicReplacement: "outbox.event.${routedByValue}",
			AdditionalMissing: "error", JSONNull: "ignore",
			KeyConverter: "string", ValueConverter: "string", HeaderConverter: "simple",
			ContextHeaders: true, Binary: "bytes", BigintUnsigned: "long", JSONText: "debezium", PositionHeader: true,
		}
	}
	return t
}

// debezium checks the section of a rule.
func (c *collector) debezium(t *Table, path string) {
	if _, given := c.origins[path+".debezium"]; given && t.Preset != PresetDebezium {
		c.check(false, path+".debezium", "set preset: debezium, or drop it", "has no effect with preset %s", t.Preset)
	}
	if t.Preset != PresetDebezium {
		return
	}
	for _, one := range []struct {
		given        bool
		key, instead string
	}{
		{t.Topic != "", "topic", "set debezium.route, debezium.topic_regex and debezium.topic_replacement"},
		{t.Key != "", "key", "set debezium.key"},
		{t.Value != "", "value", "set debezium.payload"},
		{t.Timestamp != "", "timestamp", "set debezium.timestamp"},
		{t.Partition != "", "partition", "place a column with debezium.additional: [column:partition]"},
		{t.Tombstone, "tombstone", "set debezium.tombstone_on_empty"},
		{t.NullKey == PolicyAllow, "null_key", "drop it: a null key is published as Debezium publishes it"},
	} {
		c.check(!one.given, path+"."+one.key, one.instead, "has no effect with preset debezium")
	}
}
