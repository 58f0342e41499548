package router

import (
	"slices"
	"strings"

	"outbox-relay/binlog/event"
)

// The presets outbox and cloudevents adapt to their table, so that a rule with only a table's name publishes complete
// events. A rule can cover tables with different columns, so this file decides which of a preset's optional parts apply
// when the rule is bound.

const (
	// HeadersColumn is the column whose members the presets outbox and cloudevents publish as headers.
	HeadersColumn = "headers"
	// RowIDHeader has the row's id. The preset outbox adds it unless every row of the table has an idempotency key,
	// because Spring Cloud Stream replaces a header named id with a new UUID at each delivery. The preset cloudevents adds
	// it if the event's id is the idempotency key, so that a dead letter still identifies its row.
	RowIDHeader = "outbox_id"
	// Omitted is the value in [Rule.Columns] that turns off HeadersColumn or RowIDHeader.
	Omitted = "none"
	// PresetHeadersField is the field that an error names if the members of HeadersColumn cannot become headers.
	PresetHeadersField = "columns." + HeadersColumn

	idempotencyKey = "idempotency_key"
)

// presets holds the defaults by preset name.
var presets = map[string]preset{
	"outbox": {
		topic: "outbox.event.{aggregate_type}", key: "{aggregate_id}", value: "{payload}",
		headers: []presetHeader{
			{"id", "id", always},
			{"event_type", "event_type", always},
			{"aggregate_type", "aggregate_type", always},
			{idempotencyKey, idempotencyKey, ifColumnExists},
			{RowIDHeader, "id", ifKeyMayBeAbsent},
		},
		spreadsHeaders: true,
	},
	"cloudevents": {
		topic: "outbox.event.{aggregate_type}", key: "{aggregate_id}", value: "{payload}",
		headers:        []presetHeader{{RowIDHeader, "id", ifKeyIsEventID}},
		spreadsHeaders: true,
	},
	"none":     {},
	"debezium": {},
}

type preset struct {
	// The filter topic is added to the topic's last column once [Rule.Columns] has replaced that column.
	topic, key, value string
	headers           []presetHeader
	spreadsHeaders    bool // the members of HeadersColumn follow all other headers
}

type presetHeader struct {
	name, column string
	when         presence
}

// presence says for which tables a header is published.
type presence uint8

const (
	always           presence = iota
	ifColumnExists            // the table has the header's column
	ifKeyMayBeAbsent          // the table has no idempotency key, or the key may be NULL
	ifKeyIsEventID            // the table has the header's column, and the CloudEvent's id is the idempotency key
	ifUnreadText              // the table has the column as JSON or text, and the rule does not read the column itself
)

// presetHeader compiles one header of a preset. ok is false if the rule has turned the header off.
func (c *compiler) presetHeader(h presetHeader, presetName string) (_ header, ok bool) {
	// Rule.Columns knows a header by its name, and the spread headers by their column.
	setting, field := h.name, "headers of preset "+presetName
	if h.name == spreadName {
		setting, field = h.column, PresetHeadersField
	}
	if slices.Contains(c.omitted, setting) {
		return header{}, false
	}

	value := c.rename(template{parts: []part{{column: h.column}}})
	if own, renamed := c.renamed[setting]; renamed {
		value, h.when = template{parts: []part{own}}, always
	}
	return header{name: h.name, value: value, spread: h.name == spreadName, when: h.when, field: field}, true
}

// publishes reports whether the table gets a header of a rule. read are the columns that the rest of the rule uses.
func (x *binder) publishes(in *rule, h *header, read []int) bool {
	switch h.when {
	case ifColumnExists:
		return findColumn(x.table, h.value.parts[0].column) >= 0
	case ifKeyMayBeAbsent:
		return x.certainKey(in) == nil
	case ifKeyIsEventID:
		return x.keyIsEventID(in) && findColumn(x.table, h.value.parts[0].column) >= 0
	case ifUnreadText:
		i := findColumn(x.table, HeadersColumn)
		return i >= 0 && IsHeadersColumn(&x.table.Columns[i]) && !slices.Contains(read, i)
	}
	return true
}

// IsHeadersColumn reports whether the presets publish the members of a column. They leave out a binary column, which
// usually holds a serialized object of the application's language instead of JSON.
func IsHeadersColumn(c *event.Column) bool {
	return strings.EqualFold(c.Name, HeadersColumn) && isDocument(c) && !isBinary(c)
}

// certainKey returns the column of the rule's idempotency key, or nil unless every row of the table has such a key.
func (x *binder) certainKey(in *rule) *event.Column {
	i := findColumn(x.table, in.idempotencyKey.column)
	if i < 0 || x.table.Columns[i].Nullable || in.idempotencyKey.path != nil {
		return nil
	}
	return &x.table.Columns[i]
}

// keyIsEventID reports whether the id of a rule's CloudEvents is the idempotency key instead of the row's id. The key
// is preferred because MySQL can assign an AUTO_INCREMENT value again, and consumers would then drop the second event.
// An id must be text, so a binary key is used only if a filter converts it.
func (x *binder) keyIsEventID(in *rule) bool {
	key := x.certainKey(in)
	return in.cloudEvents.choosesID && key != nil && (!isBinary(key) || !in.idempotencyKey.plain())
}
