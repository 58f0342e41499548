package takeover

import (
	"bytes"
	"slices"
	"strings"

	"github.com/IBM/sarama"

	"outbox-relay/config"
)

const (
	fromDebeziumCommand = `run "outbox-relay config from-debezium", which takes the rule from the connector ` +
		"(docs/adopt/debezium.md)"
	useFromDebezium = "these are Debezium's records; " + fromDebeziumCommand
)

// isContextHeader reports whether a header is one of those that Debezium adds to all of a connector's records.
func isContextHeader(name string) bool { return strings.HasPrefix(name, "__debezium.") }

// isUnrouted reports whether the record is from a Debezium connector without the Outbox Event Router. Only the router
// adds the header id. "config from-debezium" cannot translate such a connector, so its rule has to be inferred.
func (p *pair) isUnrouted() bool {
	_, hasID := p.header("id")
	isContext := func(h *sarama.RecordHeader) bool { return isContextHeader(string(h.Key)) }
	return !hasID && slices.ContainsFunc(p.old.Headers, isContext)
}

// fromRouter reports whether the records have the id header of Debezium's Outbox Event Router, and either Debezium's
// context headers or a schema from Kafka Connect's JsonConverter. No template imitates those.
func (s *sample) fromRouter() bool {
	isWrapped := func(text []byte) bool { return bytes.HasPrefix(text, []byte(`{"schema":{"type":`)) }

	converted := slices.ContainsFunc(s.sent(valuePart), isWrapped) && len(s.references(valuePart, s.sent(valuePart))) == 0
	return slices.Contains(s.headerNames(), "id") && (converted || slices.ContainsFunc(s.headerNames(), isContextHeader))
}

// describesConnector reports whether a member of the records' values is a schema or the source of a Debezium change
// event. Much of those is the same in all recent records, such as the binlog file, but would be wrong in later ones.
func describesConnector(m member) bool {
	has := func(text string) bool { return bytes.Contains(m.texts[0], []byte(text)) }
	return m.label == `"source":` && has(`"connector":`) && has(`"ts_ms":`) ||
		m.label == `"schema":` && has(`"type":"struct","fields":`)
}

// resemblesDebezium reports whether the records may be from a version without context headers.
func (s *sample) resemblesDebezium(guess config.Table) bool {
	usualNames := guess.Preset == config.PresetDebezium || strings.HasPrefix(s.pairs[0].old.Topic, "outbox.event.")
	return usualNames && slices.Index(s.headerNames(), "id") == 0
}

func debeziumSettings(part string) string {
	switch {
	case part == topicPart:
		return "route, topic_regex and topic_replacement"
	case part == keyPart:
		return "key and key_converter"
	case part == valuePart:
		return "value_converter and expand_json"
	case strings.HasPrefix(part, headerPart+"__debezium.context."):
		return "context_headers and topic_prefix"
	}
	return "additional and header_converter"
}
