package takeover

import (
	"bytes"
	"slices"
	"strings"

	"outbox-relay/config"
)

const (
	fromDebeziumCommand = `run "outbox-relay config from-debezium", which takes the rule from the connector ` +
		"(docs/adopt/debezium.md)"
	useFromDebezium = "these are Debezium's records; " + fromDebeziumCommand
)

// fromDebezium reports whether the records have Debezium's context headers, or its id header and a schema from Kafka
// Connect's JsonConverter. No template imitates those.
func (s *sample) fromDebezium() bool {
	isContext := func(name string) bool { return strings.HasPrefix(name, "__debezium.") }
	isWrapped := func(text []byte) bool { return bytes.HasPrefix(text, []byte(`{"schema":{"type":`)) }

	converted := slices.ContainsFunc(s.sent(valuePart), isWrapped) && len(s.references(valuePart, s.sent(valuePart))) == 0
	return slices.ContainsFunc(s.headerNames(), isContext) || converted && slices.Contains(s.headerNames(), "id")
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
