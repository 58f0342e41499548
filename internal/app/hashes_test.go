package app

import (
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/testkit/pinned"
	"outbox-relay/internal/testkit/sandbox"
)

// The literals in this file are what release 0.11.0, built with Go 1.26, stores in its checkpoint. With any other
// result, an upgrade looks like a change of rules, and a relay that is upgraded during a stall publishes duplicates.

func loadEveryRuleSetting(t *testing.T) *config.Config {
	t.Helper()
	cfg, err := config.Load(config.Options{File: "testdata/every-rule-setting.yaml"})
	sandbox.Require(t, err)
	return cfg
}

func TestHashOfTheRoutingIsPinned(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, routingFingerprint(loadEveryRuleSetting(t)), `"18bebb8b502f2a928e9bce7964970f74"`)
}

func TestHashesOfTheAuditArePinned(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, auditFingerprints(loadEveryRuleSetting(t)), `{
		"shop.%_outbox":{"route":"5f76923c6822", "content":"5eff26d80981", "matches":["7ebba0e76eab"]},
		"shop.events_%":{"route":"a66172834f8a", "content":"d338a9de3a25", "matches":["7ebba0e76eab"]},
		"shop.plain":{"route":"c9a40c7acdd7", "content":"96d8a9650171", "matches":["33a29186172b"]}
	}`)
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

func TestStoredRulesArePinned(t *testing.T) {
	t.Parallel()
	cfg := loadEveryRuleSetting(t)
	rules := inspect.RuleHistory(cfg).Rules
	pinned.JSON(t, rules, storedRules)

	cfg.Tables = setup.RestoredRules(rules)
	pinned.JSON(t, inspect.RuleHistory(cfg).Rules, storedRules)
}
