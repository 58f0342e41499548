package check

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/schemaregistry"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/tracing"
	"outbox-relay/router"
)

// checkRegistry returns the findings of check on the registry and on each rule's subject.
func checkRegistry(ctx context.Context, cfg *config.Config) (items []preflight.Item) {
	rules, err := router.New(setup.Routes(cfg))
	if err != nil || !slices.ContainsFunc(cfg.Tables, setup.HasSchema) { // loading the configuration reports bad rules
		return nil
	}
	if err := setup.RegistryClient(cfg).Ping(ctx); err != nil {
		down := areaRegistry.item(checks.New(checks.Failed, "connection", "", err.Error()))
		down.Effect = preflight.Outage
		return []preflight.Item{down}
	}
	items = append(items, areaRegistry.item(checks.New(checks.OK, "connection", "", cfg.SchemaRegistry.URL)))
	encoder := setup.SchemaEncoder(cfg)
	for _, use := range rules.Topics() {
		if !setup.HasSchema(cfg.Tables[use.Rule]) {
			continue
		}
		add := func(state checks.State, format string, args ...any) {
			item := areaRegistry.item(checks.New(state, checks.Schema, "", fmt.Sprintf(format, args...)))
			item.Name = fmt.Sprintf("tables[%d].schema", use.Rule) // not in the id, because a rule can move
			items = append(items, item)
		}
		settings := cfg.Tables[use.Rule].Schema
		if settings.Format == string(schemaregistry.AvroBinary) && cmp.Or(settings.Version, "latest") == "latest" {
			add(checks.Warning, "values that were written with an older schema version would be labeled with the latest "+
				"version's id, and consumers would misread them; set schema.version to the version that the application writes")
		}
		if use.Subject == "" {
			add(checks.Warning, "the subject depends on the row, so it cannot be checked in advance; a row whose subject "+
				"is not registered stalls the relay")
		} else if s, err := encoder.Load(ctx, use.Rule, use.Subject); err != nil {
			add(checks.Failed, "%v", err)
		} else {
			add(checks.OK, "subject %q, version %d, id %d", use.Subject, s.Version, s.ID)
			if settings.Message == "" && len(s.Messages) > 1 {
				add(checks.Warning, "values are labeled as %s, the first of %d messages; set schema.message",
					s.Messages[0], len(s.Messages))
			}
		}
	}
	return items
}

// checkTracing reports a receiver that does not work as a warning, because rows are published without it.
func checkTracing(ctx context.Context, cfg *config.Config) []preflight.Item {
	settings, err := tracing.Resolve(cfg.Tracing)
	if settings == nil || err != nil { // loading the configuration reports the error
		return nil
	}
	item := preflight.Item{Area: "tracing", Name: "receiver", State: preflight.OK, Detail: settings.URL}
	if err := settings.Check(ctx); err != nil {
		item.State, item.Detail = preflight.Warning, "spans would be lost: "+err.Error()
		item.Remedy = "use the receiver's OTLP/HTTP port, usually 4318, and check the OTEL_EXPORTER_OTLP_ variables"
	}
	return []preflight.Item{item}
}
