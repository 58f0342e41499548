package app

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"

	"outbox-relay/config"
	"outbox-relay/internal/kafka/schemaregistry"
	"outbox-relay/relay"
	"outbox-relay/relay/preflight"
	"outbox-relay/router"
)

// Encoder returns a new encoder for the rules that have a schema, or nil if none has. It opens nothing.
func Encoder(cfg *config.Config) relay.Encoder {
	if !slices.ContainsFunc(cfg.Tables, hasSchema) {
		return nil
	}
	return schemaEncoder(cfg)
}

func hasSchema(t config.Table) bool { return t.Schema.Format != "" }

func registryClient(cfg *config.Config) *schemaregistry.Client {
	r := cfg.SchemaRegistry
	r.TLS.Mode = cmp.Or(r.TLS.Mode, config.TLSVerifyIdentity)
	return &schemaregistry.Client{URL: r.URL, User: r.User, Password: r.Password.Read, TLS: r.TLS.Config}
}

func schemaEncoder(cfg *config.Config) *schemaregistry.Encoder {
	var rules []schemaregistry.Rule
	for _, t := range cfg.Tables {
		version, _ := strconv.Atoi(t.Schema.Version) // 0 for latest
		rules = append(rules, schemaregistry.Rule{
			Format: schemaregistry.Format(t.Schema.Format), Version: version, Message: t.Schema.Message,
		})
	}
	return schemaregistry.NewEncoder(registryClient(cfg), rules)
}

// redriveEncoder frames dead letters, whose rule may have moved in the configuration since they were written.
type redriveEncoder struct {
	cfg     *config.Config
	encoder *schemaregistry.Encoder
}

func (e redriveEncoder) Encode(ctx context.Context, rec *router.Record) error {
	table, _ := router.ParseTableName(rec.Table) // a damaged name matches no rule
	var candidates []int32
	for i, t := range e.cfg.Tables {
		if hasSchema(t) && (router.TableName{Schema: t.Table.Schema, Name: t.Table.Table}).Covers(table, true) {
			candidates = append(candidates, int32(i))
		}
	}
	switch {
	case len(candidates) == 1:
		rec.Rule = candidates[0]
	case !slices.Contains(candidates, rec.Rule):
		return schemaregistry.Mismatch(rec, "the rule that had this schema is no longer in the configuration", nil)
	}
	return e.encoder.Encode(ctx, rec)
}

// checkRegistry returns the findings of check on the registry and on each rule's subject.
func checkRegistry(ctx context.Context, cfg *config.Config) (items []preflight.Item) {
	rules, err := router.New(routes(cfg))
	if err != nil || !slices.ContainsFunc(cfg.Tables, hasSchema) { // loading the configuration reports bad rules
		return nil
	}
	add := func(state preflight.State, name, format string, args ...any) {
		detail := fmt.Sprintf(format, args...)
		items = append(items, preflight.Item{Area: "schema registry", Name: name, State: state, Detail: detail})
	}
	if err := registryClient(cfg).Ping(ctx); err != nil {
		add(preflight.Failed, "connection", "%v", err)
		items[0].Effect = preflight.Outage
		return items
	}
	add(preflight.OK, "connection", "%s", cfg.SchemaRegistry.URL)
	encoder := schemaEncoder(cfg)
	for _, use := range rules.Topics() {
		if !hasSchema(cfg.Tables[use.Rule]) {
			continue
		}
		name := fmt.Sprintf("tables[%d].schema", use.Rule)
		settings := cfg.Tables[use.Rule].Schema
		if settings.Format == string(schemaregistry.AvroBinary) && cmp.Or(settings.Version, "latest") == "latest" {
			add(preflight.Warning, name, "bytes that an older version wrote would get the latest version's id, and be "+
				"misread; set schema.version to the version that the application writes")
		}
		if use.Subject == "" {
			add(preflight.Warning, name, "its subject depends on the row; a row whose subject is missing stalls the relay")
		} else if s, err := encoder.Load(ctx, use.Rule, use.Subject); err != nil {
			add(preflight.Failed, name, "%v", err)
		} else {
			add(preflight.OK, name, "subject %q, version %d, id %d", use.Subject, s.Version, s.ID)
			if settings.Message == "" && len(s.Messages) > 1 {
				add(preflight.Warning, name, "values are labeled as %s, the first of %d messages; set schema.message",
					s.Messages[0], len(s.Messages))
			}
		}
	}
	return items
}
