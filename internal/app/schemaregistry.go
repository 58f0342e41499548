package app

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"

	"outbox-relay/config"
	"outbox-relay/internal/kafka/schemaregistry"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/support/authtoken"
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
	c := &schemaregistry.Client{
		URL: r.URL, User: r.User, Password: r.Password.Read, Bearer: r.Auth == "bearer", TLS: r.TLS.Config,
	}
	if r.OAuth.TokenURL != "" {
		s := config.SASL{User: r.User, Password: r.Password, OAuth: r.OAuth}
		settings := fmt.Sprintf("%q", []any{s.OAuth, s.User, s.Password.Value, s.Password.File, s.Password.Command})
		tokens := sharedSource(settings, authtoken.NewOAuth(s))
		c.Password, c.OnRefused = tokens.Token, tokens.Refused
	}
	return c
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
	if err := registryClient(cfg).Ping(ctx); err != nil {
		down := areaRegistry.item(checks.New(checks.Failed, "connection", "", err.Error()))
		down.Effect = preflight.Outage
		return []preflight.Item{down}
	}
	items = append(items, areaRegistry.item(checks.New(checks.OK, "connection", "", cfg.SchemaRegistry.URL)))
	encoder := schemaEncoder(cfg)
	for _, use := range rules.Topics() {
		if !hasSchema(cfg.Tables[use.Rule]) {
			continue
		}
		add := func(state checks.State, format string, args ...any) {
			item := areaRegistry.item(checks.New(state, checks.Schema, "", fmt.Sprintf(format, args...)))
			item.Name = fmt.Sprintf("tables[%d].schema", use.Rule) // not in the id, because a rule can move
			items = append(items, item)
		}
		settings := cfg.Tables[use.Rule].Schema
		if settings.Format == string(schemaregistry.AvroBinary) && cmp.Or(settings.Version, "latest") == "latest" {
			add(checks.Warning, "bytes that an older version wrote would get the latest version's id, and be "+
				"misread; set schema.version to the version that the application writes")
		}
		if use.Subject == "" {
			add(checks.Warning, "its subject depends on the row; a row whose subject is missing stalls the relay")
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
