package router

import (
	"fmt"
	"strings"

	"outbox-relay/router/debezium"
)

// Rule describes how to publish the rows of one table, or those that When selects. [New] validates it.
//
// In a template `{column}` is the text of a column, `{column->>$.path}` a part of its JSON, and `{@table}` and
// `{@database}` are the table's names. Filters follow a bar, as in `{kind|topic|lower}`; see docs/build/rules.md.
// `{{` and `}}` are single braces.
//
// A checkpoint stores hashes of the JSON of this type and of the types in it, so the JSON names and the order of the
// fields must not change. A new field needs omitempty, or an upgrade looks like a change of rules.
type Rule struct {
	// Table is `schema.table`; see [ParseTableName]. If several rules name a table, the first that matches a row applies.
	Table string `json:"Table"`
	// Preset supplies defaults for empty fields: outbox (the default), cloudevents or none. The preset debezium renders
	// the record from its own options, and refuses Topic, Key, Value, Timestamp, Partition, Tombstone and Columns.
	Preset string `json:"Preset"`
	// Debezium are the options of the preset debezium; nil means its defaults.
	Debezium *debezium.Options `json:"Debezium"`
	// CloudEvents are the options of the preset cloudevents; nil means its defaults.
	CloudEvents *CloudEvents `json:"CloudEvents"`
	// Topic, Key and Value are templates. Empty means the preset's.
	Topic string `json:"Topic"`
	Key   string `json:"Key"`
	Value string `json:"Value"`
	// Headers come after the preset's named headers, in this order.
	Headers []HeaderRule `json:"Headers"`
	// Timestamp names the column that holds the record's time: a DATETIME, a TIMESTAMP or an integer of milliseconds.
	// Empty means the commit time.
	Timestamp string `json:"Timestamp"`
	// TimeZone is the zone of a DATETIME column, such as Europe/Berlin; empty means UTC. A local time that the zone skips
	// or repeats is resolved as by time.Date. A TIMESTAMP needs no zone.
	TimeZone string `json:"TimeZone"`
	// Partition names an integer column that holds the partition. Empty leaves it to the partitioner.
	Partition string `json:"Partition"`
	// When selects rows: the text of each column must equal one of the listed ones, byte for byte. A column may have
	// a path and filters. NULL equals only [Null]. On an integer or BIT column, true and false mean 1 and 0.
	When map[string][]string `json:"When"`
	// Otherwise says how to treat rows that no rule of the table matches: poison (the default) or ignore.
	Otherwise string `json:"Otherwise"`
	// Tombstone publishes a NULL in the value column as a null value. Without it such a row is poison.
	Tombstone bool `json:"Tombstone"`
	// NullKey says how to treat a row whose key column is NULL: poison (the default) or allow, which publishes an
	// unordered record without a key.
	NullKey string `json:"NullKey"`
	// Poison is this rule's poison policy: halt, dead_letter or skip. Empty means the global policy.
	Poison string `json:"Poison"`
	// WhenNot is like When, but each column must have none of the listed values.
	WhenNot map[string][]string `json:"WhenNot"`
	// Columns maps columns of the presets outbox and cloudevents to the table's, which may have a path and filters. The
	// value [Omitted] turns off [HeadersColumn] or [RowIDHeader].
	Columns map[string]string `json:"Columns"`
	// PartitionKey is a template for [Record.PartitionKey]. If it is empty or NULL, the key chooses the partition.
	PartitionKey string `json:"PartitionKey"`
	// Subject is a template for [Record.Subject], in which `{@topic}` is the record's topic. A tombstone has none.
	Subject string `json:"Subject"`
	// Revision is not used for routing. It changes the hash of a rule that a release has given another meaning.
	Revision int `json:"Revision,omitempty"`
}

// WithoutRunID returns the rule without the one option that differs in every process, so that its hash can be compared
// with the hash from another process.
func (r Rule) WithoutRunID() Rule {
	if r.Debezium != nil {
		r.Debezium = new(*r.Debezium)
		r.Debezium.RunID = ""
	}
	return r
}

// Null stands for NULL among the values of a condition.
const Null = "\x00NULL"

// HeaderRule describes one header. With the name `*` and a JSON column as its value, it describes one header per member
// of the column's object.
type HeaderRule struct {
	// Name is the key of the header, not a template.
	Name string `json:"Name"`
	// Value is a template. If it is a single column, NULL becomes a null header value.
	Value string `json:"Value"`
}

// Fault is one error in one rule.
type Fault struct {
	// Rule is the index in [Options.Rules].
	Rule int
	// Field is the configuration key, such as `topic`, `headers[1].name` or `when.event_type`.
	Field string
	// Text is the message, without a final period.
	Text string
}

// String returns the form `tables[2].topic: text`.
func (f Fault) String() string { return ruleName(f.Rule) + "." + f.Field + ": " + f.Text }

// Faults is the error of [New]: everything that is wrong with the rules, in their order, and never empty.
type Faults []Fault

// Error returns one line per Fault.
func (f Faults) Error() string {
	lines := make([]string, len(f))
	for i, fault := range f {
		lines[i] = fault.String()
	}
	return strings.Join(lines, "\n")
}

// ruleName returns a rule's name in messages.
func ruleName(index int) string { return fmt.Sprintf("tables[%d]", index) }
