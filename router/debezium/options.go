package debezium

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Options are those options of the Outbox Event Router, the converters and the connector that affect a record. An empty
// field means Debezium's default. A checkpoint stores hashes of their JSON, as part of router.Rule.
type Options struct {
	// ID, Key and Payload name columns. The defaults are id, aggregateid and payload.
	ID      string `json:"ID"`
	Key     string `json:"Key"`
	Payload string `json:"Payload"`
	// Timestamp names a DATETIME column that holds the record's time. Empty means the commit time.
	Timestamp string `json:"Timestamp"`
	// RouteBy names the column that determines the topic. The default is aggregatetype.
	RouteBy string `json:"RouteBy"`
	// TopicRegex is a Java pattern. If it matches the whole value, its first match is replaced by TopicReplacement;
	// otherwise the value itself is the topic. The defaults are `(?<routedByValue>.*)` and
	// `outbox.event.${routedByValue}`.
	TopicRegex       string `json:"TopicRegex"`
	TopicReplacement string `json:"TopicReplacement"`
	// Additional lists more columns as `column:placement[:alias]`. The placement is header, envelope or partition.
	Additional []string `json:"Additional"`
	// AdditionalMissing says how to treat a column of Additional that the table lacks: error or ignore.
	AdditionalMissing string `json:"AdditionalMissing"`
	// ExpandJSON parses a payload that holds a JSON object and publishes its structure.
	ExpandJSON bool `json:"ExpandJSON"`
	// JSONNull says what an expanded null becomes: ignore leaves it out, optional_bytes keeps it.
	JSONNull string `json:"JSONNull"`
	// TombstoneOnEmpty publishes an empty, blank or NULL payload as a null value.
	TombstoneOnEmpty bool `json:"TombstoneOnEmpty"`
	// KeyConverter and ValueConverter are string, json, json-with-schema or, for the value, binary. HeaderConverter is
	// simple, string, json or json-with-schema.
	KeyConverter    string `json:"KeyConverter"`
	ValueConverter  string `json:"ValueConverter"`
	HeaderConverter string `json:"HeaderConverter"`
	// NoContextHeaders leaves out the four headers that name the connector.
	NoContextHeaders bool `json:"NoContextHeaders"`
	// TopicPrefix is the connector's topic.prefix. It is a context header, and starts the names of envelope schemas.
	TopicPrefix string `json:"TopicPrefix"`
	// RunID is the context header that Debezium generates each time a task starts: a version 7 UUID.
	RunID string `json:"RunID"`
	// Binary is the form of binary columns: bytes, base64, base64-url-safe or hex.
	Binary string `json:"Binary"`
	// UnsignedBigint is the form of BIGINT UNSIGNED: long, where values above 2^63-1 are negative, or precise.
	UnsignedBigint string `json:"UnsignedBigint"`
	// JSONText is the format of JSON columns: debezium, as the connector writes them from the binlog, or mysql, as SELECT
	// and Debezium's snapshots do.
	JSONText string `json:"JSONText"`
	// NoPositionHeader omits the relay's own header. Package router applies it.
	NoPositionHeader bool `json:"NoPositionHeader"`
	// TimePrecision and DecimalHandling are the connector's time.precision.mode and decimal.handling.mode. Only its
	// defaults are rendered, so with another value Bind refuses the columns that would differ.
	TimePrecision   string `json:"TimePrecision,omitempty"`
	DecimalHandling string `json:"DecimalHandling,omitempty"`
	// TraceColumn names the column whose trace context becomes the headers traceparent, tracestate and baggage.
	TraceColumn string `json:"TraceColumn,omitempty"`
}

// Fault is one error in the options.
type Fault struct {
	// Field is the configuration key, such as `topic_regex`.
	Field string
	// Text is the message, without a final period.
	Text string
}

// Preset holds validated options. Any number of Bounds may share it.
type Preset struct {
	o             Options
	regex         *pattern
	headers       []placement
	envelope      []placement
	partition     string
	key           converter
	value         converter
	header        converter
	context       []contextHeader
	ignoreMissing bool
}

// placement is a column of Options.Additional.
type placement struct{ column, alias string }

// contextHeader is a header that is equal for all records.
type contextHeader struct{ name, value string }

// payloadField is the payload's name in an envelope.
const payloadField = "payload"

// New validates the options. The Preset is nil if there are errors.
func New(o Options) (*Preset, []Fault) {
	p := &Preset{o: o}
	var faults []Fault
	fault := func(field, format string, args ...any) {
		faults = append(faults, Fault{Field: field, Text: fmt.Sprintf(format, args...)})
	}
	choice := func(field string, word *string, allowed ...string) {
		if *word == "" {
			*word = allowed[0]
		}
		if !slices.Contains(allowed, *word) {
			fault(field, "%q is not one of %s", *word, strings.Join(allowed, ", "))
		}
	}
	p.setDefaults()
	choice("additional_missing", &p.o.AdditionalMissing, "error", "ignore")
	choice("json_null", &p.o.JSONNull, "ignore", "optional_bytes")
	choice("key_converter", &p.o.KeyConverter, "string", "json", "json-with-schema")
	choice("value_converter", &p.o.ValueConverter, "string", "json", "json-with-schema", "binary")
	choice("header_converter", &p.o.HeaderConverter, "simple", "string", "json", "json-with-schema")
	choice("binary", &p.o.Binary, "bytes", "base64", "base64-url-safe", "hex")
	choice("bigint_unsigned", &p.o.UnsignedBigint, "long", "precise")
	choice("json_text", &p.o.JSONText, "debezium", "mysql")
	p.ignoreMissing = p.o.AdditionalMissing == "ignore"
	p.key = converters[p.o.KeyConverter]
	p.value = converters[p.o.ValueConverter]
	p.header = converters[p.o.HeaderConverter]
	p.placements(fault)
	if p.value == asRaw && len(p.envelope) > 0 {
		fault("value_converter", "binary takes the payload alone, and additional places columns beside it")
	}
	if p.value == asRaw && p.o.ExpandJSON {
		fault("expand_json", "has no effect with value_converter binary")
	}
	var err error
	if p.regex, err = compilePattern(p.o.TopicRegex); err != nil {
		fault("topic_regex", "%v", err)
	} else if err = p.regex.replaceWith(p.o.TopicReplacement); err != nil {
		fault("topic_replacement", "%v", err)
	}
	if len(faults) > 0 {
		return nil, faults
	}
	if !o.NoContextHeaders {
		const prefix = "__debezium.context."
		p.context = []contextHeader{
			{prefix + "connectorLogicalName", p.contextValue(o.TopicPrefix)}, {prefix + "taskId", p.contextValue("0")},
			{prefix + "connectorName", p.contextValue("mysql")}, {prefix + "runId", p.contextValue(o.RunID)},
		}
	}
	return p, nil
}

func (p *Preset) setDefaults() {
	o := &p.o
	o.ID = cmp.Or(o.ID, "id")
	o.Key = cmp.Or(o.Key, "aggregateid")
	o.Payload = cmp.Or(o.Payload, "payload")
	o.RouteBy = cmp.Or(o.RouteBy, "aggregatetype")
	o.TopicRegex = cmp.Or(o.TopicRegex, defaultRegex)
	o.TopicReplacement = cmp.Or(o.TopicReplacement, "outbox.event.${routedByValue}")
}

// placements reads Options.Additional.
func (p *Preset) placements(fault func(field, format string, args ...any)) {
	for i, text := range p.o.Additional {
		field := fmt.Sprintf("additional[%d]", i)
		parts := strings.Split(text, ":")
		for j := range parts {
			parts[j] = strings.TrimSpace(parts[j])
		}
		if len(parts) < 2 || len(parts) > 3 || slices.Contains(parts, "") {
			fault(field, "%q is not column:placement or column:placement:alias", text)
			continue
		}
		one := placement{column: parts[0], alias: parts[len(parts)-1]}
		if len(parts) == 2 {
			one.alias = one.column
		}
		switch parts[1] {
		case "header":
			p.headers = append(p.headers, one)
		case "envelope":
			if one.alias == payloadField ||
				slices.ContainsFunc(p.envelope, func(o placement) bool { return o.alias == one.alias }) {
				fault(field, "the envelope has a field %q already", one.alias)
			}
			p.envelope = append(p.envelope, one)
		case "partition":
			if p.partition != "" {
				fault(field, "there is a column for the partition already")
			}
			p.partition = one.column
		default:
			fault(field, "%q is not one of header, envelope, partition", parts[1])
		}
	}
}

// contextValue converts a header whose schema is a string that is never null.
func (p *Preset) contextValue(text string) string {
	out, _ := p.header.append(nil, `{"type":"string","optional":false`, &datum{kind: isText, text: []byte(text)})
	return string(out)
}

// HeaderNames returns the names of the headers in Options.Additional.
func (p *Preset) HeaderNames() []string {
	names := make([]string, len(p.headers))
	for i, h := range p.headers {
		names[i] = h.alias
	}
	return names
}

// PositionHeader reports whether the relay adds its own header.
func (p *Preset) PositionHeader() bool { return !p.o.NoPositionHeader }

// Topic returns a human-readable description of the topics.
func (p *Preset) Topic() string { return p.o.TopicReplacement }

// TopicPattern returns a Go regular expression that matches every topic that the preset can produce.
func (p *Preset) TopicPattern() string {
	if !p.regex.all { // a value that does not match is a topic too
		return "^.+$"
	}
	return p.regex.topics()
}
