package setup

import (
	"cmp"
	"encoding/json"
	"maps"
	"regexp"
	"slices"

	"outbox-relay/config"
	"outbox-relay/internal/support/stable"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// This file converts rules to and from their form in the rule history, which is the JSON of a config.Table.
//
// The same rule published other records up to release 0.11.0. The presets outbox and cloudevents had fewer headers and
// no filter in their topic, and the filter topic dropped letters. A rule that this concerns is therefore stored in the
// member Revised. That makes an upgrade a change of rules, and a stored rule without the member is translated into one
// that still builds the earlier records.

// revisedMember is the member of a stored rule that has the rule in today's meaning.
const revisedMember = "Revised"

// topicFilter matches the filter topic in the JSON of a rule. Its group is the character after the filter.
var topicFilter = regexp.MustCompile(`\| *topic *([|}"])`)

// revisionOf returns router.Rule.Revision, which is 0 for a rule that means the same in every release.
func revisionOf(t config.Table) int {
	if hasOptionalHeaders(t) || topicFilter.Match(stable.JSON(t)) {
		return 1
	}
	return 0
}

func hasOptionalHeaders(t config.Table) bool {
	return t.Preset != config.PresetNone && t.Preset != config.PresetDebezium
}

// WithoutOptionalHeaders returns a rule without the headers that its preset adds for some tables.
func WithoutOptionalHeaders(t config.Table) config.Table {
	if hasOptionalHeaders(t) {
		columns := map[string]string{}
		maps.Copy(columns, t.Columns)
		columns[router.HeadersColumn], columns[router.RowIDHeader] = router.Omitted, router.Omitted
		t.Columns = columns
	}
	return t
}

// StoredRules returns what decides the records of each rule and how its table is read.
func StoredRules(cfg *config.Config) (rules rulehistory.Rules) {
	for _, t := range cfg.Tables {
		settings := settingsOf(t)
		if revisionOf(t) > 0 {
			settings = settingsOf(forRollback(t))
			settings[revisedMember] = settingsOf(t)
		}
		rules = append(rules, rulehistory.Rule{Table: NameOf(t.Table), Settings: stable.JSON(settings)})
	}
	return rules
}

func settingsOf(t config.Table) map[string]any {
	settings := stable.Members(t)
	for _, key := range []string{"Table", "From", "Snapshot"} {
		delete(settings, key)
	}
	marks, _ := settings["AfterPublish"].(map[string]any)
	maps.DeleteFunc(marks, func(key string, _ any) bool { return key != "Action" && key != "Columns" && key != "Values" })
	dropEmpty(settings)
	return settings
}

// dropEmpty removes the members with zero values, so that a new setting does not look like a change.
func dropEmpty(object map[string]any) {
	maps.DeleteFunc(object, func(_ string, member any) bool {
		switch member := member.(type) {
		case map[string]any:
			dropEmpty(member)
			return len(member) == 0
		case []any:
			return len(member) == 0
		case bool:
			return !member
		}
		return member == nil || member == ""
	})
}

// forRollback returns the rule by which release 0.11.0 judges the records of t after a rollback. That release cannot
// build the optional headers, and would report the records as different. So the rule gets a header from a column that
// no table has, which makes the release compare only the topic, the key, the id and the value.
func forRollback(t config.Table) config.Table {
	if !hasOptionalHeaders(t) {
		return t
	}

	t.Topic = cmp.Or(t.Topic, presetTopic(t, "|topic"))
	t.Headers = append(slices.Clip(t.Headers), config.Header{Name: "*", Value: "{headers of a later release}"})
	t.Columns = maps.Clone(t.Columns)
	delete(t.Columns, router.HeadersColumn)
	delete(t.Columns, router.RowIDHeader)
	if t.Preset == config.PresetCloudEvents && t.CloudEvents.ID == "" {
		t.CloudEvents.ID = "{idempotency_key}"
	}
	return t
}

// presetTopic spells out the topic of the presets outbox and cloudevents, with some filters.
func presetTopic(t config.Table, filters string) string {
	return "outbox.event.{" + cmp.Or(t.Columns["aggregate_type"], "aggregate_type") + filters + "}"
}

// RestoredRules reverses StoredRules. It returns nil if a rule cannot be read.
func RestoredRules(rules rulehistory.Rules) (tables []config.Table) {
	for _, rule := range rules {
		settings := revisedSettings(rule)
		isEarlier := settings == nil
		if isEarlier {
			settings = topicFilter.ReplaceAll(rule.Settings, []byte("|replace:/[^A-Za-z0-9._-]+/./$1"))
		}

		var t config.Table
		if json.Unmarshal(settings, &t) != nil || t.Table.UnmarshalText([]byte(rule.Table)) != nil {
			return nil
		}
		if isEarlier && hasOptionalHeaders(t) {
			t = WithoutOptionalHeaders(t)
			t.Topic = cmp.Or(t.Topic, presetTopic(t, ""))
		}
		tables = append(tables, t)
	}
	return tables
}

// revisedSettings returns the member Revised of a stored rule, or nil.
func revisedSettings(rule rulehistory.Rule) json.RawMessage {
	var members map[string]json.RawMessage
	_ = json.Unmarshal(rule.Settings, &members) // RestoredRules reports damaged settings
	return members[revisedMember]
}

// UpgradeChanges reports whether stored rules would publish other records in this release than they did in the release
// that stored them.
func UpgradeChanges(rules rulehistory.Rules) bool {
	return slices.ContainsFunc(rules, func(rule rulehistory.Rule) bool {
		var t config.Table
		return revisedSettings(rule) == nil && json.Unmarshal(rule.Settings, &t) == nil && revisionOf(t) > 0
	})
}
