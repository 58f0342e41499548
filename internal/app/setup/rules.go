package setup

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"sync"
	"uuid"

	"outbox-relay/config"
	"outbox-relay/internal/poison"
	"outbox-relay/router"
	"outbox-relay/router/debezium"
)

// Routes returns the rules and the topics that they may not use.
func Routes(cfg *config.Config) router.Options {
	o := router.Options{Rules: Rules(cfg), Reserved: map[string]string{}}
	for _, topic := range DeadLetterTopics(cfg) {
		o.Reserved[topic] = "dead letters"
	}
	if cfg.Checkpoint.Store == config.StoreKafka {
		o.Reserved[cfg.Checkpoint.Topic] = "checkpoints"
	}
	return o
}

// Rules converts the configured tables to router rules.
func Rules(cfg *config.Config) []router.Rule {
	var rules []router.Rule
	for _, t := range cfg.Tables {
		r := router.Rule{
			Table: t.Table.String(), Preset: t.Preset, Topic: t.Topic, Key: t.Key, Value: t.Value, Timestamp: t.Timestamp,
			TimeZone:  t.TimeZone,
			Partition: t.Partition, When: t.When, Otherwise: t.Otherwise, Tombstone: t.Tombstone, NullKey: t.NullKey,
			Poison: t.Poison.Policy, WhenNot: t.WhenNot, Columns: t.Columns, PartitionKey: t.PartitionKey,
			Revision: revisionOf(t),
		}
		if t.Schema.Format != "" {
			r.Subject = cmp.Or(t.Schema.Subject, "{@topic}-value")
		}
		if t.Preset == config.PresetCloudEvents {
			r.CloudEvents = cloudEventsOf(t.CloudEvents, cfg.Name)
		}
		if t.Preset == config.PresetDebezium {
			r.Debezium = debeziumOf(t.Debezium)
		}
		for _, h := range t.Headers {
			r.Headers = append(r.Headers, router.HeaderRule{Name: h.Name, Value: h.Value})
		}
		rules = append(rules, r)
	}
	return rules
}

func cloudEventsOf(e config.CloudEvents, name string) *router.CloudEvents {
	out := &router.CloudEvents{
		Mode: e.Mode, ID: e.ID, Source: e.Source, SourcePrefix: "/" + url.PathEscape(name) + "/", Type: e.Type,
		Subject: e.Subject, DataSchema: e.DataSchema, DataContentType: e.DataContentType,
	}
	for _, x := range e.Extensions {
		out.Extensions = append(out.Extensions, router.HeaderRule{Name: x.Name, Value: x.Value})
	}
	return out
}

func debeziumOf(d config.Debezium) *debezium.Options {
	return &debezium.Options{
		ID: d.ID, Key: d.Key, Payload: d.Payload, Timestamp: d.Timestamp, RouteBy: d.Route, TopicRegex: d.TopicRegex,
		TopicReplacement: d.TopicReplacement,
		Additional:       d.Additional, AdditionalMissing: d.AdditionalMissing, ExpandJSON: d.ExpandJSON,
		JSONNull:         d.JSONNull,
		TombstoneOnEmpty: d.TombstoneOnEmpty,
		KeyConverter:     d.KeyConverter, ValueConverter: d.ValueConverter, HeaderConverter: d.HeaderConverter,
		NoContextHeaders: !d.ContextHeaders, TopicPrefix: d.TopicPrefix, RunID: runID(),
		Binary: d.Binary, UnsignedBigint: d.BigintUnsigned, JSONText: d.JSONText, NoPositionHeader: !d.PositionHeader,
		TimePrecision: d.TimePrecision, DecimalHandling: d.DecimalHandling, TraceColumn: d.TraceColumn,
	}
}

// runID is the value of Debezium's run id header: one version 7 UUID per process.
var runID = sync.OnceValue(func() string { return uuid.NewV7().String() })

// RuleFaults compiles the rules and returns the errors in their templates, and those of the tracing settings.
func RuleFaults(cfg *config.Config) []config.Fault {
	out := tracingFaults(cfg)
	for _, one := range cfg.Each() {
		var faults router.Faults
		if _, err := router.New(Routes(one)); len(one.Tables) == 0 || !errors.As(err, &faults) {
			continue
		}
		for _, f := range faults {
			fault := one.Fault(fmt.Sprintf("tables[%d].%s", f.Rule, f.Field), f.Text, "")
			if !slices.Contains(out, fault) { // sources may share the rule
				out = append(out, fault)
			}
		}
	}
	return out
}

// PoisonPolicies returns the poison policies of all rules.
func PoisonPolicies(cfg *config.Config) poison.Policies {
	actions := map[string]poison.Action{
		config.PolicyHalt: poison.Halt, config.PolicySkip: poison.Skip, config.PolicyDeadLetter: poison.DeadLetter,
	}
	all := poison.Policies{Default: poison.Policy{Action: actions[cfg.Poison.Policy], Topic: cfg.Poison.Topic}}
	for _, t := range cfg.Tables {
		all.ByRule = append(all.ByRule, poison.Policy{Action: actions[t.Poison.Policy], Topic: t.Poison.Topic})
	}
	return all
}

// PoisonOfRule returns the poison settings of the rule with that index, or the global ones if there is no such rule.
func PoisonOfRule(cfg *config.Config, rule int) config.Poison {
	if rule >= 0 && rule < len(cfg.Tables) {
		return cfg.Tables[rule].Poison
	}
	return cfg.Poison
}
