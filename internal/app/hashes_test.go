package app

import (
	"encoding/json"
	"maps"
	"slices"
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/readback/audit"
	"outbox-relay/internal/testkit/pinned"
	"outbox-relay/internal/testkit/sandbox"
)

// The literals in this file are what release 0.11.0, built with Go 1.26, stores in its checkpoint. With any other
// result, an upgrade looks like a change of rules, and a relay that is upgraded during a stall publishes duplicates.
// That is intended only for the rule with the preset cloudevents, whose records have changed since.

func loadEveryRuleSetting(t *testing.T) *config.Config {
	t.Helper()
	cfg, err := config.Load(config.Options{File: "testdata/every-rule-setting.yaml"})
	sandbox.Require(t, err)
	return cfg
}

func TestHashOfTheRoutingIsPinned(t *testing.T) {
	t.Parallel()
	cfg := loadEveryRuleSetting(t)
	pinned.JSON(t, routingFingerprint(cfg), `"dcd748c199959160d205ad98925e183a"`)

	cfg.Tables = slices.Delete(cfg.Tables, 1, 2) // the rule with the preset cloudevents
	pinned.JSON(t, routingFingerprint(cfg), `"ab31158bf7d38f11b06d001f677c88d2"`)
}

func TestHashesOfTheAuditArePinned(t *testing.T) {
	t.Parallel()
	const stored = `{
		"shop.%_outbox":{"route":"5f76923c6822", "content":"5eff26d80981", "matches":["7ebba0e76eab"]},
		"shop.events_%":{"route":"e1381566c97f", "content":"ea41e549f088", "matches":["7ebba0e76eab"]},
		"shop.plain":{"route":"c9a40c7acdd7", "content":"96d8a9650171", "matches":["33a29186172b"]}
	}`
	var want map[string]audit.Fingerprint
	sandbox.Require(t, json.Unmarshal([]byte(stored), &want))
	if got := auditFingerprints(loadEveryRuleSetting(t)); !maps.Equal(got, want) {
		t.Errorf("the hashes are %v, want %v", got, want)
	}
}

const storedRules = `[
	{"table":"shop.plain", "settings":{"AfterPublish":{"Action":"mark", "Columns":{"Attempts":"tries",
	"LastError":"error", "PublishedAt":"sent_at", "Status":"state"}, "Values":{"Failed":"BAD", "Pending":"NEW",
	"Published":"SENT"}}, "Headers":[{"Name":"id", "Value":"{id}"}, {"Name":"note",
	"Value":"\u003c\u0026\u003e \u2028 订单 🫩"}], "Key":"{id}", "NullKey":"allow", "OnUpdate":"ignore",
	"Otherwise":"ignore", "Partition":"shard", "Poison":{"ParkKeys":true, "Policy":"dead_letter",
	"Topic":"pinned.dead"}, "Preset":"none", "Schema":{"Format":"protobuf", "Message":"Order",
	"Subject":"orders-value", "Version":"3"}, "TimeZone":"Europe/Berlin", "Timestamp":"created_at",
	"Tombstone":true, "Topic":"{kind}", "Value":"{payload}", "When":{"kind":["a",
	"\u003c\u0026\u003e \u2028 订单 🫩"]}, "WhenNot":{"state":["draft"]}}}, {"table":"shop.events_%",
	"settings":{"CloudEvents":{"DataContentType":"application/json", "DataSchema":"urn:order",
	"Extensions":[{"Name":"tenant", "Value":"{tenant}"}], "ID":"{uuid}", "Mode":"structured", "Source":"/shop",
	"Subject":"{order_id}", "Type":"{kind}"}, "Columns":{"aggregate_id":"order_id"}, "NullKey":"poison",
	"Otherwise":"poison", "PartitionKey":"{tenant}", "Poison":{"Policy":"halt", "Topic":"outbox.dead-letter"},
	"Preset":"cloudevents"}}, {"table":"shop.%_outbox",
	"settings":{"Debezium":{"Additional":["type:header:eventType"], "AdditionalMissing":"ignore",
	"BigintUnsigned":"precise", "Binary":"hex", "DecimalHandling":"string", "ExpandJSON":true,
	"HeaderConverter":"string", "ID":"uuid", "JSONNull":"optional_bytes", "JSONText":"mysql", "Key":"order_id",
	"KeyConverter":"json", "Payload":"body", "Route":"kind", "TimePrecision":"connect", "Timestamp":"created_at",
	"TombstoneOnEmpty":true, "TopicPrefix":"shop", "TopicRegex":"(?\u003ckind\u003e.*)",
	"TopicReplacement":"events.${kind}", "TraceColumn":"trace", "ValueConverter":"json-with-schema"},
	"NullKey":"poison", "Otherwise":"poison", "Poison":{"Policy":"halt", "Topic":"outbox.dead-letter"},
	"Preset":"debezium"}}
]`

// revisedRule is today's form of the rule with the preset cloudevents.
const revisedRule = `{"table":"shop.events_%", "settings":{"CloudEvents":{"DataContentType":"application/json",
	"DataSchema":"urn:order", "Extensions":[{"Name":"tenant", "Value":"{tenant}"}], "ID":"{uuid}", "Mode":"structured",
	"Source":"/shop", "Subject":"{order_id}", "Type":"{kind}"}, "Columns":{"aggregate_id":"order_id"},
	"Headers":[{"Name":"*", "Value":"{headers of a later release}"}], "NullKey":"poison", "Otherwise":"poison",
	"PartitionKey":"{tenant}", "Poison":{"Policy":"halt", "Topic":"outbox.dead-letter"}, "Preset":"cloudevents",
	"Revised":{"CloudEvents":{"DataContentType":"application/json", "DataSchema":"urn:order",
	"Extensions":[{"Name":"tenant", "Value":"{tenant}"}], "ID":"{uuid}", "Mode":"structured", "Source":"/shop",
	"Subject":"{order_id}", "Type":"{kind}"}, "Columns":{"aggregate_id":"order_id"}, "NullKey":"poison",
	"Otherwise":"poison", "PartitionKey":"{tenant}", "Poison":{"Policy":"halt", "Topic":"outbox.dead-letter"},
	"Preset":"cloudevents"}, "Topic":"outbox.event.{aggregate_type|topic}"}}`

func TestStoredRulesArePinned(t *testing.T) {
	t.Parallel()
	var released []json.RawMessage
	sandbox.Require(t, json.Unmarshal([]byte(storedRules), &released))
	want := "[" + string(released[0]) + "," + revisedRule + "," + string(released[2]) + "]"

	cfg := loadEveryRuleSetting(t)
	rules := inspect.RuleHistory(cfg).Rules
	pinned.JSON(t, rules, want)

	cfg.Tables = setup.RestoredRules(rules)
	pinned.JSON(t, inspect.RuleHistory(cfg).Rules, want)
}
